"""What an agent needs to request a leaf certificate: its subject, a key, and the agent's clocks."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address
from random import Random
from typing import NamedTuple

from twisted.internet.interfaces import IReactorTime

from txconsul.connect.ca import signing
from txconsul.connect.ca.leaf_renewal import outage_spread
from txconsul.connect.ca.spiffe import AgentID, GatewayID, ServiceID, SpiffeID
from txconsul.storage.disk_thread import Worker


class SigningContext(NamedTuple):
    """
    What is needed to request certificates.

    @ivar worker: creates keys and signing requests in a thread.
    @ivar entropy: returns this many random bytes.
    @ivar now: returns the wall clock time, in seconds since 1970.
    @ivar agents: returns the number of agents in the datacenter, as far as it is known.
    """

    worker: Worker
    entropy: Callable[[int], bytes]
    rng: Random
    now: Callable[[], float]
    clock: IReactorTime
    agents: Callable[[], int] = int

    def spread(self) -> float:
        """Return random seconds to add to a pause, so that agents do not ask together when the servers return."""
        seconds = outage_spread(self.agents())
        return seconds and self.rng.random() * seconds


class Subject(NamedTuple):
    """
    The subject of a certificate: a service, a mesh gateway, or else the agent of C{node}.

    @ivar names: additional DNS names; C{addresses}: additional IP addresses.
    @ivar token: for the request.
    """

    service: str = ""
    node: str = ""
    names: tuple[str, ...] = ()
    addresses: tuple[IPv4Address | IPv6Address, ...] = ()
    token: str = ""
    is_mesh_gateway: bool = False

    def id(self, trust: str, datacenter: str) -> SpiffeID:
        """Return its SPIFFE ID in a trust domain."""
        if self.service:
            return ServiceID(trust, datacenter, self.service)
        if self.is_mesh_gateway:
            return GatewayID(trust, datacenter)
        return AgentID(trust, datacenter, self.node)


def key_and_request(id: SpiffeID, subject: Subject, entropy: Callable[[int], bytes]) -> tuple[str, str]:
    """
    Create a private key.

    @return: the signing request for it, and the key, both as PEM.
    """
    key, pem = signing.new_key("ec", 256, entropy)
    return signing.new_request(id, key, subject.names, subject.addresses), pem
