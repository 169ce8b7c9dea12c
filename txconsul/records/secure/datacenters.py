"""What the datacenters of a secured cluster send to each other, and the request to forget one."""

from __future__ import annotations

from txconsul.records.query import WriteRequest
from txconsul.records.secure.cluster import (
    ForgottenDatacenter,
    KnownDatacenter,
    PublicAuthority,
    RecordWithSecrets,
    ServerAddresses,
)
from txconsul.records.secure.gossip import RingRotation


class DatacenterReport(RecordWithSecrets, frozen=True):
    """
    What a server says about its datacenter, in the request and in the response of an exchange.

    @ivar servers: all of them, with their addresses in the WAN as far as these are known.
    @ivar datacenters: the others that it knows.
    @ivar is_primary: only then it has C{wan_keys}, C{wan_rotation} and C{replication_token}.
    @ivar is_leader: only a leader stores the caller's report. C{leader} is its node name; empty without one.
    """

    authority: PublicAuthority = PublicAuthority()
    datacenters: tuple[KnownDatacenter, ...] = ()
    forgotten: tuple[ForgottenDatacenter, ...] = ()
    is_leader: bool = False
    is_primary: bool = False
    leader: str = ""
    replication_token: str = ""
    servers: tuple[ServerAddresses, ...] = ()
    wan_keys: tuple[str, ...] = ()
    wan_rotation: RingRotation = RingRotation()


class ForgetDatacenterRequest(WriteRequest, frozen=True):
    """Ends the trust in a datacenter."""

    name: str = ""
