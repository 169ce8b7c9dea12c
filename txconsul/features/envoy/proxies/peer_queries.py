"""The queries of proxies about cluster peers. A result is empty while it is unknown, and if peering is disabled."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.api.methods import peering
from txconsul.api.methods.catalog import reads
from txconsul.connect.ca.certificate_parsing import UNREADABLE
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import TxconsulError
from txconsul.features.envoy.proxies.queries import WAIT_SECONDS, Queries
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.peering import (
    DELETING,
    Peering,
    PeeringQuery,
    PeeringTrustBundle,
    PeerTrust,
    TrustBundleListByServiceRequest,
)
from txconsul.records.query import ReadRequest

_log = Logger("txconsul.agent")


def peers_of_service(queries: Queries, name: str, kind: str = "") -> Sequence[PeerTrust]:
    """The peers that can reach a service; all peers for the kind C{mesh-gateway}."""
    request = TrustBundleListByServiceRequest(datacenter=queries.datacenter, service_name=name, kind=kind)
    return _read(queries, f"the peers of {name}", peering.trust_bundles_of_service, request, _trusts)


def peer_trust(queries: Queries, peer: str) -> PeerTrust:
    """The trust domain and the roots of one peer."""
    request = PeeringQuery(datacenter=queries.datacenter, name=peer)
    known = _read(queries, f"the roots of the peer {peer}", peering.trust_bundle, request, lambda one: _trusts([one]))
    return known[0] if known else PeerTrust()


def dialed_peers(queries: Queries) -> Sequence[tuple[str, tuple[str, ...]]]:
    """The server names and addresses of the peers that this cluster calls, also to withdraw its exports."""
    request = PeeringQuery(datacenter=queries.datacenter, with_withdrawals=True)
    return _read(queries, "the addresses of the peers", peering.list_, request, _addresses)


def imported_instances(queries: Queries, name: str, peer: str) -> Sequence[CheckServiceNode]:
    """The gateways through which a peer's service is reached."""
    request = ServiceSpecificRequest(datacenter=queries.datacenter, service_name=name, peer_name=peer, connect=True)
    return queries.read(f"the instances of {name} of the peer {peer}", reads.health_service_nodes, request) or ()


def _trusts(bundles: Sequence[PeeringTrustBundle | None]) -> list[PeerTrust]:
    return [
        PeerTrust(name=bundle.peer_name, trust_domain=bundle.trust_domain, root_pems=_readable_roots(bundle))
        for bundle in bundles
        if bundle is not None
    ]


def _readable_roots(bundle: PeeringTrustBundle) -> tuple[str, ...]:
    """Return a peer's roots without malformed ones, for which Envoy would reject the roots of this cluster too."""
    roots = []
    for pem in bundle.root_pems:
        try:
            certificates = x509.load_pem_x509_certificates(pem.encode())
        except UNREADABLE:
            _log.warn("A malformed root certificate of a peer is ignored peer={peer}", peer=bundle.peer_name)
        else:  # without other PEM blocks, which Envoy would parse too
            roots.append(b"".join(one.public_bytes(Encoding.PEM) for one in certificates).decode())
    return tuple(roots)


def _addresses(peerings: list[Peering]) -> list[tuple[str, tuple[str, ...]]]:
    """The deleted ones first, then the oldest. One that is being deleted has no server name any more."""
    by_age = sorted(peerings, key=lambda one: (one.state != DELETING, one.modify_index))
    return [(one.peer_server_name, one.addresses) for one in by_age if one.dials]


def _read[Request: ReadRequest, T, Item](
    queries: Queries,
    name: str,
    method: Method[Request, ReadResponse[T]],
    request: Request,
    convert: Callable[[T], list[Item]],
) -> Sequence[Item]:
    send, clock, is_disabled = queries.blocking(method, request), queries.sources.clock, False

    async def query(index: int) -> ReadResponse[list[Item]]:
        nonlocal is_disabled
        if is_disabled:
            await deferLater(clock, WAIT_SECONDS)
        is_disabled = False
        try:
            response = await send(index)
        except TxconsulError as error:
            if peering.PeeringDisabled.text not in str(error):
                raise
            is_disabled = True
            return ReadResponse(0, [])
        return response.with_value(convert(response.value))

    return queries.result(name, query, request) or ()
