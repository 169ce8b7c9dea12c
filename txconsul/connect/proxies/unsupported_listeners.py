"""
Decides which listeners stay closed: if the configuration requires a restriction that is not supported, the listener
must not be open without it.

Source: Consul's documentation of Envoy extensions and of escape hatches.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.connect.proxies.proxy_config import by_lower_name
from txconsul.records.catalog.services import EnvoyExtension

INBOUND, OUTBOUND = "INBOUND", "OUTBOUND"

#: Extensions that can refuse requests or connections.
_FILTERS = frozenset({"builtin/ext-authz", "builtin/lua", "builtin/wasm"})
#: Those that only apply to HTTP requests.
_OF_REQUESTS = frozenset({"builtin/lua"})
#: A custom listener from the user, which may have its own filters and TLS settings.
OWN_LISTENER = "envoy_public_listener_json"
#: Why nothing listens for other machines while the config entries, which may restrict access, are unknown.
DEFAULTS_UNKNOWN = "proxy-defaults and service-defaults are not known yet"
INTENTIONS_UNKNOWN = "the intentions are not known yet, or one of their JWT providers"


def extensions_problem(extensions: Iterable[EnvoyExtension], direction: str, *, is_http: bool) -> str:
    """Why the built-in proxy accepts no connections in one direction; empty if it does."""
    missing = {extension.name for extension in extensions if _is_needed(extension, direction, is_http)}
    return f"extension {', '.join(sorted(missing))} is not supported" if missing else ""


def _is_needed(extension: EnvoyExtension, direction: str, is_http: bool) -> bool:
    """Whether traffic must not pass without this extension."""
    if extension.required:
        return True
    if extension.name not in _FILTERS or (extension.name in _OF_REQUESTS and not is_http):
        return False
    arguments = by_lower_name(extension.arguments)
    given = arguments.get("listenertype") or arguments.get("listener_type") or arguments.get("listener")
    chosen = str(given or INBOUND).upper()
    return chosen == direction or chosen not in (INBOUND, OUTBOUND)
