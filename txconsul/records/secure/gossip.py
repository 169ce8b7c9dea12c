"""The rotation of a secured cluster's gossip keys. Consul has no such records."""

from __future__ import annotations

from txconsul.records.base import Record
from txconsul.records.operator.keyring import KeyringResponse
from txconsul.records.query import WriteRequest

#: The phases of a rotation in one pool.
INSTALL, USE, REMOVE, DONE = "install", "use", "remove", "done"


class RingRotation(Record, frozen=True):
    """
    The stored state of the rotation of one pool's gossip keys.

    @ivar number: the sequence number of the last cluster-wide rotation that has begun in this pool.
    @ivar target: the new key in base64; empty as soon as it is the pool's only key.
    """

    number: int = 0
    target: str = ""

    def __repr__(self) -> str:
        return f"<RingRotation {self.number}>"


class ChangeKeysRequest(WriteRequest, frozen=True):
    """
    A request to install, use or remove a gossip key in one secured datacenter.

    @ivar operation: C{install}, C{use} or C{remove}.
    @ivar key: the gossip key, in base64.
    """

    operation: str = ""
    key: str = ""


class ChangedKeys(Record, frozen=True):
    """The results of a L{ChangeKeysRequest}, one for each pool."""

    responses: tuple[KeyringResponse, ...] = ()


class KeyRotationRequest(WriteRequest, frozen=True):
    """
    A request to begin a rotation of the gossip keys, or to read its progress.

    @ivar local_only: whether the request concerns only this datacenter.
    """

    local_only: bool = False


class PoolRotation(Record, frozen=True):
    """
    The progress of a rotation of the gossip keys in one pool. Long lists of names are cut off.

    @ivar rotation: the number of the rotation, as in L{RingRotation.number}.
    @ivar members: the number of living members. C{confirmed} counts the members that have the present keys, and
        C{unconfirmed} names the others.
    @ivar absent: agents that are not alive; C{num_absent} is their number.
    @ivar error: why the datacenter did not respond. Then only its name is set.
    """

    wan: bool = False
    datacenter: str = ""
    rotation: int = 0
    phase: str = ""
    members: int = 0
    confirmed: int = 0
    unconfirmed: tuple[str, ...] = ()
    absent: tuple[str, ...] = ()
    num_absent: int = 0
    error: str = ""


class KeyRotation(Record, frozen=True):
    """
    The progress of a rotation of the gossip keys, with an entry for each pool. The entry for the WAN pool comes from
    the primary datacenter.
    """

    pools: tuple[PoolRotation, ...] = ()
