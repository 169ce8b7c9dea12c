"""Maintenance mode: a critical check with a reserved ID."""

from __future__ import annotations

from txconsul.records.health import CRITICAL, HealthCheck

_NODE_ID = "_node_maintenance"
_SERVICE_PREFIX = "_service_maintenance:"
_NO_REASON = "Maintenance mode is enabled for this {}, but no reason was provided. This is a default message."


def maintenance_id(service_id: str) -> str:
    """Return the ID of the check for a service; for the node if C{service_id} is empty."""
    return f"{_SERVICE_PREFIX}{service_id}" if service_id else _NODE_ID


def is_maintenance_id(check_id: str) -> bool:
    """Return whether an ID is that of the maintenance mode of the node, or of any service."""
    return check_id == _NODE_ID or check_id.startswith(_SERVICE_PREFIX)


def maintenance_check(node: str, service_id: str, reason: str) -> HealthCheck:
    """Return the check for a service; for the node if C{service_id} is empty."""
    subject = "service" if service_id else "node"
    return HealthCheck(
        node=node,
        check_id=maintenance_id(service_id),
        name=f"{subject.title()} Maintenance Mode",
        notes=reason or _NO_REASON.format(subject),
        service_id=service_id,
        status=CRITICAL,
        type="maintenance",
    )
