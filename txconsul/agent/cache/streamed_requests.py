"""Decide which subscription can serve a request for the health of a service."""

from __future__ import annotations

from txconsul.records.catalog.requests import ServiceSpecificRequest


def may_stream(request: ServiceSpecificRequest) -> bool:
    """Return whether a subscription can serve a request. Subscriptions have no coordinates and no config entries."""
    return not (
        request.options.require_consistent
        or request.options.must_revalidate
        or request.source.node
        or request.ingress
        or request.merge_central_config
        or not request.service_name
    )


def subscription_key(
    request: ServiceSpecificRequest, datacenter: str, token: str
) -> tuple[ServiceSpecificRequest, str]:
    """Return the key of the subscription that serves a request."""
    all_instances = ServiceSpecificRequest(
        datacenter=datacenter, service_name=request.service_name, peer_name=request.peer_name, connect=request.connect
    )
    return all_instances, token
