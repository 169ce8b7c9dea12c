"""The kinds of gateways for services, and the services that their config entries name."""

from __future__ import annotations

from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry, BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry

INGRESS, TERMINATING = IngressGatewayConfigEntry.KIND, TerminatingGatewayConfigEntry.KIND
API = APIGatewayConfigEntry.KIND
#: The kinds of gateways for clients outside the mesh, each with the kind of the entries that name their services.
ROUTE_KINDS = {INGRESS: INGRESS, API: BoundAPIGatewayConfigEntry.KIND}
#: The wildcard for all services.
ANY = "*"


def linked_services(entry: ConfigEntry) -> tuple[tuple[str, str], ...]:
    """The gateway's kind and the name, in lower case, of each service in its entry, including L{ANY}."""
    if isinstance(entry, TerminatingGatewayConfigEntry):
        names = [service.name for service in entry.services or ()]
    elif isinstance(entry, IngressGatewayConfigEntry):
        names = [service.name for listener in entry.listeners or () for service in listener.services or ()]
    else:
        return ()
    return tuple(dict.fromkeys([(entry.KIND, name.lower()) for name in names]))


def routed_services(entry: ConfigEntry) -> tuple[str, ...]:
    """The names, in lower case, of the services that the routes of an API gateway lead to."""
    services = entry.services if isinstance(entry, BoundAPIGatewayConfigEntry) else None
    return tuple(dict.fromkeys([name.lower() for name in services or ()]))
