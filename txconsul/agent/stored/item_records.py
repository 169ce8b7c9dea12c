"""What describes a stored item and its cluster, and how an item is made from its file."""

from __future__ import annotations

from dataclasses import dataclass
from hashlib import sha256
from math import inf

import msgspec

from txconsul.agent.stored.files import FileContent


class ClusterMarks(msgspec.Struct, frozen=True):
    """
    What a client agent can learn about its cluster without a token.

    @ivar roots: the IDs of the root certificates of the mesh.
    @ivar servers: the node IDs of the servers.
    """

    roots: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()

    def is_same_cluster(self, other: ClusterMarks) -> bool:
        """
        Return whether two sets of marks describe the same cluster.

        They do if they share a root certificate, since the roots survive a restore on new servers. Without a mesh there
        are no roots, and the marks must share a server.
        """
        if self.roots and other.roots:
            return not set(self.roots).isdisjoint(other.roots)
        return not set(self.servers).isdisjoint(other.servers)


class ContactNote(msgspec.Struct, frozen=True):
    """
    The content of the file that notes the last contact with a server.

    @ivar confirmed: the last confirmations, by L{StoredItem.version}. Release 0.3.0 wrote none.
    @ivar outdated: L{StoredItem.outdated_since} by the names of files, for release 0.3.0.
    """

    cluster: ClusterMarks | None = None
    outdated: dict[str, float] = {}
    confirmed: dict[bytes, float] | None = None


@dataclass(slots=True, eq=False)
class StoredItem:
    """
    A piece of data that a client agent keeps over a restart, such as a certificate or a cached response.

    @ivar owners: the IDs of the services that need it; empty if the agent does.
    @ivar put_at: when it came from a server, by the reactor's clock; minus infinity if it was loaded.
    @ivar outdated_since: the time of day of its last confirmation; None while each contact confirms it.
    @ivar version: differs from that of every other item, and changes with the data.
    """

    kind: str
    key: str
    data: bytes
    owners: frozenset[str]
    put_at: float = -inf
    outdated_since: float | None = None
    version: bytes = b""


def version_of(name: str, time: float, number: int = 0) -> bytes:
    """
    Return an identifier of 8 bytes for the data that the file C{name} gets at C{time}. C{number} tells apart changes
    that have the same time.
    """
    return sha256(f"{name} {time} {number}".encode()).digest()[:8]


def loaded_item(name: str, file: FileContent, note: ContactNote, noted_at: float) -> StoredItem:
    """
    Return the stored item for a file that was read at the agent's start.

    The time at which a server last confirmed the item is taken from the item's file or from the note of the last
    contact with a server, whichever is later.
    """
    version = file.version or version_of(name, file.contact)
    if note.confirmed is not None:
        noted = note.confirmed.get(version, -inf)
    else:  # release 0.3.0 wrote the note, so its items age from that release's last contact
        noted = note.outdated.get(name, noted_at)
    confirmed = max(noted, file.contact if file.confirmed is None else file.confirmed)
    return StoredItem(file.kind, file.key, file.data, frozenset(file.owners), outdated_since=confirmed, version=version)
