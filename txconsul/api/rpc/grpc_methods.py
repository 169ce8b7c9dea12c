"""
The methods that Consul's agents call by gRPC: cluster peerings and exported services.

Source: Consul's C{PeeringService} and C{ConfigEntryService}. The metadata of a response is in its headers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import maybeDeferred

from txconsul.api.methods import peering as peering_methods
from txconsul.api.methods.mesh import config_entries
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.interfaces import ICaller
from txconsul.language.duration import BadDuration, format_duration, parse_duration
from txconsul.net.grpc.server import Serve, ServerCall
from txconsul.net.grpc.unary import UnaryResponse
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.peering import coder
from txconsul.records.codec.protobuf import Coder, declare_messages, writer
from txconsul.records.config_entry.exported_services import ResolvedExportedService
from txconsul.records.peering import (
    Peering,
    PeeringEstablishRequest,
    PeeringGenerateTokenRequest,
    PeeringQuery,
    PeeringTrustBundle,
    TrustBundleListByServiceRequest,
)
from txconsul.records.query import FromAddress, QueryOptions

MESSAGES = declare_messages(
    "asked",
    """
PeeringQuery: 1 Name, 1000 WithWithdrawals bool
PeeringGenerateTokenRequest: 1 PeerName, 2 Partition, 5 Meta map, 6 ServerExternalAddresses *
PeeringEstablishRequest: 1 PeerName, 2 PeeringToken, 3 Partition, 4 Meta map
TrustBundleListByServiceRequest: 1 ServiceName, 4 Kind
TransferLeaderRequest: 1 ID
DCSpecificRequest
Text: 1 Text
Encoded: 1 Items bytes*
Bundles: 2 Items bytes*
Resolved: 1 Services ResolvedExportedService*
ResolvedExportedService: 1 Service, 3 Consumers Consumers
Consumers: 1 Peers *
""",
)


class _Row(NamedTuple):
    """
    The method that serves one gRPC call.

    @ivar write: encodes the response.
    """

    method: Method[Any, object]
    request: type[Record]
    write: Callable[[Any], bytes]


def _message(name: str, **fields: object) -> bytes:
    return MESSAGES[name](**fields).SerializeToString()


def _encode_peerings(peerings: list[Peering]) -> bytes:
    """Encode peerings. The responses of C{PeeringRead} and C{PeeringList} have the same encoding."""
    return _message("Encoded", Items=[coder(Peering).encode(peering) for peering in peerings])


def _encode_bundles(bundles: list[PeeringTrustBundle]) -> bytes:
    """Encode trust bundles, for C{TrustBundleRead} and C{TrustBundleListByService}."""
    return _message("Bundles", Items=[coder(PeeringTrustBundle).encode(bundle) for bundle in bundles])


_write_exported = writer(MESSAGES["ResolvedExportedService"], ResolvedExportedService)

PEERING_SERVICE = "/hashicorp.consul.internal.peering.PeeringService/"
CONFIG_ENTRY_SERVICE = "/hashicorp.consul.internal.configentry.ConfigEntryService/"
_ROWS = {
    f"{PEERING_SERVICE}PeeringList": _Row(peering_methods.list_, PeeringQuery, _encode_peerings),
    f"{PEERING_SERVICE}PeeringRead": _Row(peering_methods.list_, PeeringQuery, _encode_peerings),
    f"{PEERING_SERVICE}PeeringDelete": _Row(peering_methods.delete, PeeringQuery, lambda _: b""),
    f"{PEERING_SERVICE}GenerateToken": _Row(
        peering_methods.generate_token, PeeringGenerateTokenRequest, lambda token: _message("Text", Text=token)
    ),
    f"{PEERING_SERVICE}Establish": _Row(peering_methods.establish, PeeringEstablishRequest, lambda _: b""),
    f"{PEERING_SERVICE}TrustBundleRead": _Row(
        peering_methods.trust_bundle, PeeringQuery, lambda bundle: _encode_bundles([] if bundle is None else [bundle])
    ),
    f"{PEERING_SERVICE}TrustBundleListByService": _Row(
        peering_methods.trust_bundles_of_service, TrustBundleListByServiceRequest, _encode_bundles
    ),
    f"{CONFIG_ENTRY_SERVICE}GetResolvedExportedServices": _Row(
        config_entries.exported_services,
        DCSpecificRequest,
        lambda services: _message("Resolved", Services=[_write_exported(service) for service in services]),
    ),
}
_READERS = {row.request: Coder(MESSAGES[row.request.__name__], row.request) for row in _ROWS.values()}


class GRPCMethods:
    """
    The gRPC methods for peerings and exported services on one server.

    @param door: handles the requests.
    """

    def __init__(self, door: ICaller) -> None:
        self._door = door

    @property
    def methods(self) -> dict[str, Serve]:
        return {path: partial(self._serve, row) for path, row in _ROWS.items()}

    def _serve(self, row: _Row, body: bytes, stream: ServerCall) -> UnaryResponse:
        try:
            request = _READERS[row.request].decode(body)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        if hasattr(request, "options"):
            request = replace(request, options=_options(stream.metadata))
        context = FromAddress(token=stream.metadata.get("x-consul-token", ""), source="gRPC", address=stream.host)
        response = maybeDeferred(self._door.call, row.method.name, request, context)
        return UnaryResponse(stream, response.addCallback(self._encode_response, row, stream))

    def _encode_response(self, response: object, row: _Row, stream: ServerCall) -> bytes:
        if isinstance(response, ReadResponse):
            stream.headers += _metadata_headers(response)
            response = response.value
        return row.write(response)


def _options(metadata: Mapping[str, str]) -> QueryOptions:
    """Return the query options from the headers."""
    try:
        return QueryOptions(
            min_query_index=int(metadata.get("min-query-index") or 0),
            max_query_time=parse_duration(metadata.get("max-query-time") or "0s"),
            filter=metadata.get("filter", ""),
        )
    except (BadDuration, ValueError) as error:
        raise BadRequest(str(error)) from None


def _metadata_headers(response: ReadResponse) -> tuple[tuple[str, str], ...]:
    """Return the metadata of a response as headers."""
    return (
        ("index", str(response.index)),
        ("knownleader", str(response.known_leader).lower()),
        ("lastcontact", format_duration(int(response.last_contact * 1e9))),
        ("backend", "blocking-query"),
        ("resultsfilteredbyacls", str(response.hidden).lower()),
    )
