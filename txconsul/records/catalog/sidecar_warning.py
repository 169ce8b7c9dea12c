"""Finds a sidecar whose health does not follow that of its service. The HTTP API and the configuration both warn."""

from __future__ import annotations

from txconsul.language.go.quote import quote
from txconsul.records.catalog.services import CheckType, ServiceDefinition

#: How the warning begins.
NO_ALIAS = "A sidecar's own checks replace the default ones, so it still gets calls while its service fails."


def sidecar_warning(definition: ServiceDefinition) -> str:
    """Return a warning if a service's sidecar has checks, and none is an alias of the service; else an empty text."""
    sidecar = None if definition.connect is None else definition.connect.sidecar_service
    if sidecar is None or (not sidecar.checks and sidecar.check == CheckType()):
        return ""
    id = definition.id or definition.name
    if any(check.alias_service.lower() == id.lower() for check in (sidecar.check, *(sidecar.checks or ()))):
        return ""
    return f"{NO_ALIAS} Give the sidecar a check with alias_service = {quote(id)}."
