"""
Encode and decode RPC request bodies.

Source: docs/internals/wire/rpc.md, section 6.
"""

from __future__ import annotations

from functools import partial

from txconsul.api.rpc.bodies import RequestForm
from txconsul.records import consul_rpc_bodies as wire
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.usage import OperatorUsageRequest
from txconsul.records.copying import FieldsOf, copier
from txconsul.records.mesh.federation import FederationStateOf, FederationStateQuery
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest
from txconsul.records.mesh.intentions import IntentionMatchEntry, IntentionQueryMatch, IntentionQueryRequest
from txconsul.records.mesh.virtual_ip import AssignServiceManualVIPsRequest

_service_body = copier(
    wire.ServiceSpecificBody,
    FieldsOf(ServiceSpecificRequest, without="must_be_passing exclude_critical intention_policy"),
    given="health_filter_type service_tags tag_filter",
)
_service_request = copier(
    ServiceSpecificRequest,
    FieldsOf(wire.ServiceSpecificBody, without="health_filter_type sameness_group service_tag tag_filter"),
    given="must_be_passing exclude_critical service_tags",
)


def _service_to_wire(request: ServiceSpecificRequest) -> wire.ServiceSpecificBody:
    health_filter = (
        wire.ONLY_PASSING
        if request.must_be_passing
        else wire.EXCLUDE_CRITICAL
        if request.exclude_critical
        else wire.INCLUDE_ALL
    )
    tags = request.service_tags
    return _service_body(request, health_filter_type=health_filter, service_tags=tags or None, tag_filter=bool(tags))


def _service_from_wire(body: wire.ServiceSpecificBody) -> ServiceSpecificRequest:
    tags: tuple[str, ...] = ()
    if body.tag_filter:
        tags = (body.service_tag,) if body.service_tag else body.service_tags or ()
    kind = body.health_filter_type
    passing, not_critical = kind == wire.ONLY_PASSING, kind == wire.EXCLUDE_CRITICAL
    return _service_request(body, must_be_passing=passing, exclude_critical=not_critical, service_tags=tags)


def _destination_to_wire(request: ServiceSpecificRequest) -> IntentionQueryRequest:
    entry = IntentionMatchEntry(name=request.service_name)
    return IntentionQueryRequest(
        datacenter=request.datacenter,
        match=IntentionQueryMatch(entries=(entry,), type="destination"),
        options=request.options,
    )


def _destination_from_wire(body: IntentionQueryRequest) -> ServiceSpecificRequest:
    entries = body.match.entries if body.match is not None else ()
    name = entries[0].name if entries else ""
    return ServiceSpecificRequest(datacenter=body.datacenter, service_name=name, options=body.options)


def _copy_as(record: type[Record], other: Record) -> Record:
    """Create a record of one class from the fields that it shares with another record."""
    return record(**{name: getattr(other, name) for name in record.__struct_fields__ if hasattr(other, name)})


def _same_fields(body: type[Record], request: type[Record]) -> RequestForm:
    return RequestForm(body, partial(_copy_as, body), partial(_copy_as, request))


def _state_to_wire(request: FederationStateOf) -> FederationStateQuery:
    return FederationStateQuery(datacenter=request.name, target_datacenter=request.datacenter, options=request.options)


def _state_from_wire(body: FederationStateQuery) -> FederationStateOf:
    return FederationStateOf(datacenter=body.target_datacenter, name=body.datacenter, options=body.options)


#: The requests that are sent as another record. All others are sent as they are.
FORMS = {
    AssignServiceManualVIPsRequest: _same_fields(wire.AssignServiceManualVIPsBody, AssignServiceManualVIPsRequest),
    FederationStateOf: RequestForm(FederationStateQuery, _state_to_wire, _state_from_wire),
    IntentionUpstreamsRequest: _same_fields(wire.ServiceSpecificBody, IntentionUpstreamsRequest),
    OperatorUsageRequest: _same_fields(wire.UsageBody, OperatorUsageRequest),
    ServiceSpecificRequest: RequestForm(
        wire.ServiceSpecificBody, _service_to_wire, _service_from_wire, typed=ServiceSpecificRequest
    ),
}
NOBODY = RequestForm(wire.EmptyBody, lambda request: wire.EmptyBody(), lambda body: DCSpecificRequest())
DATACENTERS = RequestForm(
    wire.DatacentersBody,
    lambda request: wire.DatacentersBody(options=request.options),
    lambda body: DCSpecificRequest(options=body.options),
)
#: Requests for the services that are imported from or exported to a cluster peer.
OF_PEER = _same_fields(wire.ServiceDumpBody, DCSpecificRequest)
#: Intentions about one service.
DESTINATION = RequestForm(IntentionQueryRequest, _destination_to_wire, _destination_from_wire)
