"""The rotation of a secured cluster's gossip keys. Consul has no such records."""

from __future__ import annotations

from txconsul.records.base import Record
from txconsul.records.operator.keyring import KeyringResponse
from txconsul.records.query import WriteRequest

#: The phases of a rotation in one pool.
INSTALL, USE, REMOVE, DONE = "install", "use", "remove", "done"


class RingRotation(Record, frozen=True):
    """
    What is stored about the rotation of one pool's keys.

    @ivar number: of the last rotation of all datacenters that has begun in this pool.
    @ivar target: the key that will be the only one, base64; empty as soon as it is.
    """

    number: int = 0
    target: str = ""

    def __repr__(self) -> str:
        return f"<RingRotation {self.number}>"


class ChangeKeysRequest(WriteRequest, frozen=True):
    """
    @ivar operation: C{install}, C{use} or C{remove}.
    @ivar key: base64.
    """

    operation: str = ""
    key: str = ""


class ChangedKeys(Record, frozen=True):
    """The results of a L{ChangeKeysRequest}, one for each pool."""

    responses: tuple[KeyringResponse, ...] = ()


class KeyRotationRequest(WriteRequest, frozen=True):
    """
    Begin a rotation, or read its progress.

    @ivar local_only: only in this datacenter.
    """

    local_only: bool = False


class PoolRotation(Record, frozen=True):
    """
    The progress of a rotation in one pool. The lists have only the first names.

    @ivar rotation: see L{RingRotation.number}.
    @ivar members: how many are alive. Of these, C{confirmed} have the present keys, and C{unconfirmed} are the others.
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
    """The progress of a rotation. The primary datacenter reports the WAN pool."""

    pools: tuple[PoolRotation, ...] = ()
