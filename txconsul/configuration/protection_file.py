"""The file C{protection} of the data directory: what was in effect at earlier starts."""

from __future__ import annotations

import msgspec

#: The values of C{raft}: the server has had Raft data as the only server, or with others.
ALONE, IN_GROUP = "alone", "group"


class ProtectionRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """
    The content of the file. Only an operator's confirmation takes something out of C{settings}.

    @ivar secured_key: in a secured cluster, the fingerprint of the agent's key, which never changes.
    @ivar settings: the names of the protections that were on.
    @ivar authorities: the fingerprints of the trusted CAs, by their section of the configuration.
    @ivar initial_management: a hash of the last value of that token.
    @ivar raft: empty if there never was Raft data.
    @ivar voters: how many its group had. Releases up to 0.5.0 do not record this.
    @ivar founded_anew: the server has lost its Raft data, and has then founded a cluster.
    @ivar copied_from_group: C{migrate copy} has made the directory from that of one of several servers.
    @ivar transports: by link, the name of the last transport that was given, unless that was the default.
    """

    secured_key: str = ""
    settings: tuple[str, ...] = ()
    authorities: dict[str, tuple[str, ...]] = {}
    initial_management: str = ""
    raft: str = ""
    voters: int = 0
    founded_anew: bool = False
    copied_from_group: bool = False
    transports: dict[str, str] = {}


def decode_record(data: bytes | None) -> ProtectionRecord | None:
    """Return the record in the content of the file; None if the file is missing or damaged."""
    try:
        return msgspec.json.decode(data or b"", type=ProtectionRecord)
    except msgspec.MsgspecError, UnicodeError, RecursionError:
        return None
