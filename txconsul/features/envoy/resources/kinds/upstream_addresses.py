"""
The IP addresses at which an application reaches the upstreams of its transparent proxy.

Registrations are written by many, so two upstreams may claim one address. Envoy would reject such a listener, so each
address gets one owner here.

Source: Consul's documentation of transparent proxy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

from txconsul.basics.steps import Steps
from txconsul.connect.gateway_instances import host_and_port
from txconsul.features.envoy.resources.builders.upstreams import ResolvedUpstream
from txconsul.features.envoy.resources.kinds.original_destination import canonical_ip
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.mesh.virtual_ip import virtual_forms

#: The tagged address that the servers add. A terminating gateway has one for each service, with a colon and its name.
_SERVERS_TAG = "consul-virtual"
#: The tagged address with the ClusterIP of a Kubernetes service.
_KUBERNETES_TAG = "virtual"
_TERMINATING = "terminating-gateway"
_ADDRESSES_PER_STEP = 500


class ImplicitUpstream(Record, frozen=True):
    """
    An upstream that is reached by its addresses, not at a port of its own.

    @ivar instances: those of the service with its name, wherever its discovery chain leads.
    """

    resolved: ResolvedUpstream
    instances: Sequence[CheckServiceNode] = ()


class Rank(IntEnum):
    """Why an address is claimed. The lowest wins."""

    ASSIGNED = 0  # by the servers, automatically or manually
    ONCE_ASSIGNED = 1  # an instance shows it; it may have been released since
    TAGGED = 2  # by a registration
    INSTANCE = 3  # an instance has it, and is dialed directly


class Owner(NamedTuple):
    """
    Where the connections to an address go.

    @ivar name: of an upstream; if C{is_direct}, of the service to whose instance they go as they are.
    """

    is_direct: bool
    name: str


class Claim(NamedTuple):
    """
    A claim to an address. Of two, the lower one wins.

    @ivar order: within a rank. A tagged address stays with its first service. That of an instance goes to the latest
        registration, since an earlier instance is gone.
    """

    rank: Rank
    order: int
    owner: Owner


def claims_of(upstream: ImplicitUpstream, dual_stack: bool) -> Steps[dict[str, Claim]]:
    """The best claim of an upstream to each of its addresses."""
    claims: dict[str, Claim] = {}
    for count, (text, claim) in enumerate(_each_claim(upstream, dual_stack), 1):
        if (address := canonical_ip(text)) and (address not in claims or claim < claims[address]):
            claims[address] = claim
        if not count % _ADDRESSES_PER_STEP:
            yield
    return claims


def _each_claim(upstream: ImplicitUpstream, dual_stack: bool) -> Iterator[tuple[str, Claim]]:
    resolved = upstream.resolved
    chain, owner = resolved.routing.chain, Owner(False, resolved.routing.name)
    automatic = [form for host in chain.auto_virtual_ips or () for form in virtual_forms(host, dual_stack=dual_stack)]
    for address in (*automatic, *(chain.manual_virtual_ips or ())):
        yield address, Claim(Rank.ASSIGNED, 0, owner)
    is_imported = bool(resolved.upstream.destination_peer)  # then it has no compiled chain with its address
    instance_claim = Claim(Rank.ASSIGNED if is_imported else Rank.ONCE_ASSIGNED, 0, owner)
    for instance in upstream.instances:
        assert instance.service is not None
        service = instance.service
        tag = f"{_SERVERS_TAG}:{chain.service_name}" if service.kind == _TERMINATING else _SERVERS_TAG
        for address in virtual_forms(_tagged(service, tag), dual_stack=dual_stack):
            yield address, instance_claim
        if service.kind != _TERMINATING:
            yield _tagged(service, _KUBERNETES_TAG), Claim(Rank.TAGGED, service.create_index, owner)
    if not is_imported:
        yield from _direct_claims(upstream)


def _tagged(service: NodeService, tag: str) -> str:
    tagged = (service.tagged_addresses or {}).get(tag)
    return "" if tagged is None else tagged.address


def _direct_claims(upstream: ImplicitUpstream) -> Iterator[tuple[str, Claim]]:
    """Yield a claim for the address of each instance in this datacenter that has C{DialedDirectly} set."""
    resolved = upstream.resolved
    chain = resolved.routing.chain
    targets = [
        (id, target)
        for id, target in (chain.targets or {}).items()
        if not target.peer and target.datacenter == chain.datacenter
    ]
    by_entries = {target.service for _, target in targets if target.transparent_proxy.dialed_directly}
    others = [(t.service, resolved.targets[id].instances.nodes) for id, t in targets if t.service != chain.service_name]
    for name, instances in ((chain.service_name, upstream.instances), *others):
        owner, is_direct = Owner(True, name), name in by_entries
        for instance in instances:
            assert instance.service is not None
            service = instance.service
            counts = service.kind != _TERMINATING and (is_direct or service.proxy.transparent_proxy.dialed_directly)
            host = host_and_port(instance, use_wan=False)[0] if counts else ""
            yield host, Claim(Rank.INSTANCE, -service.modify_index, owner)


def assign_addresses(out: Output, all_claims: Sequence[dict[str, Claim]]) -> Steps[dict[Owner, list[str]]]:
    """Give each address to its best claim, and log the others. Return the addresses by their owners."""
    best: dict[str, Claim] = {}
    losers: list[tuple[str, Claim]] = []
    for count, (address, claim) in enumerate((item for claims in all_claims for item in claims.items()), 1):
        present = best.setdefault(address, claim)
        if present is not claim:
            best[address], loser = sorted((present, claim))
            losers.append((address, loser))
        if not count % _ADDRESSES_PER_STEP:
            yield
    for count, (address, loser) in enumerate(losers, 1):
        winner = best[address].owner
        if winner.name != loser.owner.name:
            out.problem(f"the address {address} of {loser.owner.name} is left out: it leads to {winner.name}")
        if not count % _ADDRESSES_PER_STEP:
            yield
    addresses: dict[Owner, list[str]] = {}
    for count, (address, claim) in enumerate(best.items(), 1):
        addresses.setdefault(claim.owner, []).append(address)
        if not count % _ADDRESSES_PER_STEP:
            yield
    return addresses
