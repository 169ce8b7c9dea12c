"""
C{raft/peers.json}: recovery after the loss of a majority. The operator writes the new members of the Raft group into
this file of the data directory. It is used at the next start, and deleted.

Source: Consul's documentation of C{peers.json} and C{peers.info}.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
from twisted.logger import Logger

from txconsul.errors import DiskFailed, RequestRefused, TxconsulError
from txconsul.language.text_file_decoding import BadText, decode_text
from txconsul.records.raft.log import Configuration, Server, Suffrage
from txconsul.remedies.data_files import write_peers_file
from txconsul.storage.directory import replace_text, sync_directory
from txconsul.storage.file_system import DiskErrors
from txconsul.system.paths import exists

#: The most bytes of a valid file.
_BYTES_MAX = 1 << 20

INFO_NAME = "peers.info"


class BadPeers(TxconsulError):
    """The file is not valid; the text says which, and why."""


class PeersFileServer(msgspec.Struct, forbid_unknown_fields=True):
    """
    One server in the file.

    @ivar address: C{host:port}.
    """

    id: str
    address: str
    non_voter: bool = False

    def __post_init__(self) -> None:
        """@raise ValueError: the address has no port."""
        if not self.address.rpartition(":")[2].isdigit():
            raise ValueError(f"the address {self.address!r} has no port")


class PeersFile:
    """The file of one data directory."""

    _log = Logger("txconsul.agent")

    def __init__(self, raft: Path) -> None:
        """@param raft: the directory of the log."""
        self.path = raft / "peers.json"

    def is_present(self) -> bool:
        """Return whether the file exists. Raises L{DiskFailed} if that cannot be found out."""
        with DiskErrors(str(self.path)):
            return exists(self.path)

    def configuration(self, latest: Configuration) -> Configuration:
        """
        Read the file, and return the Raft configuration that it defines.

        @param latest: the last configuration that this server knows. Entries with an address only, as in the old
            format, get their IDs from it.
        @raise BadPeers: the file is not valid.
        """
        from txconsul.raft.configuration import check  # client agents do not load Raft

        ids = {server.address: server.id for server in latest.servers}

        def to_raft_server(peer: PeersFileServer | str) -> Server:
            if isinstance(peer, str):
                peer = PeersFileServer(ids[peer], peer)
            return Server(
                suffrage=Suffrage.NONVOTER if peer.non_voter else Suffrage.VOTER, id=peer.id, address=peer.address
            )

        try:
            return check(Configuration(servers=tuple([to_raft_server(peer) for peer in self._read()])))
        except KeyError as error:
            raise BadPeers(f"{self.path}: the id of the server at {error.args[0]} is not known here; add it") from None
        except RequestRefused as error:
            raise BadPeers(f"{self.path}: {error}") from None

    def _read(self) -> list[PeersFileServer | str]:
        with DiskErrors(str(self.path), is_lost=True), self.path.open("rb") as file:
            data = file.read(_BYTES_MAX)
        try:
            return msgspec.json.decode(decode_text(data, str(self.path)), type=list[PeersFileServer | str])
        except BadText as error:
            raise BadPeers(str(error)) from None
        except (msgspec.MsgspecError, ValueError) as error:
            raise BadPeers(f"{self.path}: not a list of servers: {error}") from None

    def write(self, peers: list[PeersFileServer]) -> None:
        """
        Write the file for the next start.

        @raise DiskFull, DiskFailed: it cannot be written.
        """
        content = msgspec.json.format(msgspec.json.encode(peers)).decode()
        with DiskErrors(str(self.path)):
            replace_text(self.path, f"{content}\n")

    def used(self) -> None:
        """
        Delete the file after its use.

        @raise DiskFailed: it cannot be deleted; the operator must do that.
        """
        try:
            self.path.unlink()
            sync_directory(self.path.parent)
        except OSError as error:
            raise DiskFailed(f"{self.path} was used and cannot be deleted; do that by hand: {error.strerror}") from None
        self._log.info("{path} was used, and is deleted", path=str(self.path))


def find_peers_file(raft: Path) -> PeersFile | None:
    """
    The file, if there is one. Beside it, C{peers.info} explains its use.

    @param raft: the directory of the log.
    @raise DiskFull, DiskFailed: C{peers.info} cannot be written.
    """
    info = raft / INFO_NAME
    with DiskErrors(str(info)):
        if not exists(info):
            replace_text(info, write_peers_file())
    peers_file = PeersFile(raft)
    return peers_file if peers_file.is_present() else None
