"""
Encode and decode RPC request bodies.

Source: docs/internals/wire/rpc.md, section 6.
"""

from __future__ import annotations

from functools import partial

from txconsul.records import consul_rpc_bodies as wire
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.usage import OperatorUsageRequest
from txconsul.records.mesh.federation import FederationStateOf, FederationStateQuery
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest
from txconsul.records.mesh.intentions import IntentionMatchEntry, IntentionQueryMatch, IntentionQueryRequest
from txconsul.records.mesh.virtual_ip import AssignServiceManualVIPsRequest
from txconsul.rpc_api.bodies import RequestForm


def _service_to_wire(request: ServiceSpecificRequest) -> wire.ServiceSpecificBody:
    health_filter = (
        wire.ONLY_PASSING
        if request.must_be_passing
        else wire.EXCLUDE_CRITICAL
        if request.exclude_critical
        else wire.INCLUDE_ALL
    )
    return wire.ServiceSpecificBody(
        connect=request.connect,
        datacenter=request.datacenter,
        health_filter_type=health_filter,
        ingress=request.ingress,
        merge_central_config=request.merge_central_config,
        node_meta_filters=request.node_meta_filters,
        peer_name=request.peer_name,
        service_address=request.service_address,
        service_kind=request.service_kind,
        service_name=request.service_name,
        service_tags=request.service_tags or None,
        source=request.source,
        tag_filter=bool(request.service_tags),
        options=request.options,
    )


def _service_from_wire(body: wire.ServiceSpecificBody) -> ServiceSpecificRequest:
    tags: tuple[str, ...] = ()
    if body.tag_filter:
        tags = (body.service_tag,) if body.service_tag else body.service_tags or ()
    return ServiceSpecificRequest(
        connect=body.connect,
        datacenter=body.datacenter,
        exclude_critical=body.health_filter_type == wire.EXCLUDE_CRITICAL,
        ingress=body.ingress,
        merge_central_config=body.merge_central_config,
        must_be_passing=body.health_filter_type == wire.ONLY_PASSING,
        node_meta_filters=body.node_meta_filters,
        peer_name=body.peer_name,
        service_address=body.service_address,
        service_kind=body.service_kind,
        service_name=body.service_name,
        service_tags=tags,
        source=body.source,
        options=body.options,
    )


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
