"""
The customizations of Envoy: values that can run code in a proxy, remove its intentions, or reach its environment, files
or secrets. New and changed ones need C{mesh:write}. Keeping or removing them does not.

They are extensions, the C{envoy_..._json} settings, the file of access logs, addresses from the environment, and the
headers and log formats that have other variables than harmless ones.

Source: Consul's changelog, 2.0.4, for the first two.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from txconsul.api.methods.mesh.central_config import merge_service
from txconsul.api.methods.unapplied_writes import proposed_services
from txconsul.connect.envoy_variables import is_harmless, is_harmless_json
from txconsul.door.authorizer import Authorizer
from txconsul.records.catalog.services import AccessLogsConfig, EnvoyExtension, NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.router import ServiceRouteDestination, ServiceRouterConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.splitter import ServiceSplit, ServiceSplitterConfigEntry
from txconsul.records.weak_decode import unwrap_block

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

#: The name of a setting, what it applies to, and its value.
_Setting = tuple[str, object, object]


class Customizations(NamedTuple):
    """The customizations in a registration or a config entry."""

    extensions: Sequence[EnvoyExtension] = ()
    settings: Sequence[_Setting] = ()


def is_json_setting(name: str) -> bool:
    """Whether a key of C{Config} has Envoy's JSON. Readers ignore its letter case and its underscores."""
    letters = name.casefold().replace("_", "")
    return letters.startswith("envoy") and letters.endswith(("json", "jsontpl"))


def _is_customization(name: str, value: object) -> bool:
    """Whether an item of C{Config} has Envoy's JSON, or is an address in a variable of the environment."""
    text = unwrap_block(value)
    if isinstance(text, str) and text.startswith("$") and not text.startswith("${HOST_IP}"):
        letters = name.casefold()
        if letters.startswith("envoy") and letters.endswith(("addr", "url")):
            return True
    return value not in (None, "") and is_json_setting(name)


def _config_settings(config: Mapping[str, object] | None, owner: object) -> list[_Setting]:
    return [(name, owner, value) for name, value in (config or {}).items() if _is_customization(name, value)]


def _harmless_logs(logs: AccessLogsConfig) -> AccessLogsConfig:
    """The settings without a file and without other formats than harmless ones."""
    return replace(
        logs,
        path="",
        json_format=logs.json_format if is_harmless_json(logs.json_format) else "",
        text_format=logs.text_format if is_harmless(logs.text_format) else "",
    )


def _log_settings(logs: AccessLogsConfig) -> list[_Setting]:
    """Return the logs' customizations. Disabled logs count too, since C{proxy-defaults} can enable them."""
    if not (logs.path or logs.json_format or logs.text_format):
        return []
    harmless = _harmless_logs(logs)
    return [
        (f"AccessLogs.{name}", None, getattr(logs, field))
        for name, field in (("Path", "path"), ("JSONFormat", "json_format"), ("TextFormat", "text_format"))
        if getattr(logs, field) != getattr(harmless, field)
    ]


def of_service(service: NodeService) -> Customizations:
    """Those of a proxy and of its upstreams."""
    proxy = service.proxy
    settings = _config_settings(proxy.config, None) + _log_settings(proxy.access_logs)
    for upstream in proxy.upstreams or ():
        settings += _config_settings(upstream.config, (upstream.destination_peer, upstream.destination_name))
    return Customizations(proxy.envoy_extensions or (), settings)


def of_entry(entry: ConfigEntry | None) -> Customizations:
    """Return the customizations in an entry that a service's token can write. Other kinds need C{mesh:write}."""
    if isinstance(entry, ServiceRouterConfigEntry):
        return _of_headers(entry.name, [route.destination for route in entry.routes or () if route.destination])
    if isinstance(entry, ServiceSplitterConfigEntry):
        return _of_headers(entry.name, entry.splits or ())
    if not isinstance(entry, ServiceConfigEntry):
        return Customizations()
    settings = []
    if entry.upstream_config is not None:
        for upstream in filter(None, (entry.upstream_config.defaults, *(entry.upstream_config.overrides or ()))):
            config = {
                "EnvoyListenerJSON": upstream.envoy_listener_json,
                "EnvoyClusterJSON": upstream.envoy_cluster_json,
            }
            settings += _config_settings(config, (upstream.peer, upstream.name))
    return Customizations(entry.envoy_extensions or (), settings)


def _of_headers(service: str, destinations: Iterable[ServiceRouteDestination | ServiceSplit]) -> Customizations:
    """Return the headers with unsafe variables, each with its target service, since that service gets the value."""
    settings: list[_Setting] = []
    for to in destinations:
        for field, changes in (("RequestHeaders", to.request_headers), ("ResponseHeaders", to.response_headers)):
            for headers in (changes.add, changes.set) if changes else ():
                settings += [
                    (f"the variables of the header {name} in {field}", (to.service or service, to.service_subset), text)
                    for name, text in (headers or {}).items()
                    if not is_harmless(text)
                ]
    return Customizations((), settings)


def without_customizations(service: NodeService) -> NodeService:
    """Return a copy of the service without its Envoy customizations."""

    def others(config: Mapping[str, object] | None) -> dict[str, object] | None:
        return {name: value for name, value in (config or {}).items() if not _is_customization(name, value)} or None

    proxy = service.proxy
    upstreams = tuple([replace(upstream, config=others(upstream.config)) for upstream in proxy.upstreams or ()])
    proxy = replace(
        proxy,
        access_logs=_harmless_logs(proxy.access_logs),
        config=others(proxy.config),
        upstreams=upstreams or None,
        envoy_extensions=None,
    )
    return replace(service, proxy=proxy)


def _without_version_constraints(service: NodeService) -> NodeService:
    """The service as Consul's agents and earlier releases merge it."""
    extensions = [replace(one, consul_version="", envoy_version="") for one in service.proxy.envoy_extensions or ()]
    return replace(service, proxy=replace(service.proxy, envoy_extensions=tuple(extensions) or None))


def require_in_catalog(
    store: Store, leader: LeaderContext, authorizer: Authorizer, node: str, service: NodeService
) -> None:
    """Like L{require_for_changes}. The stored service counts, and what an agent merges from config entries."""
    if any(of_service(service)):
        merged = merge_service(without_customizations(service), store.config_entries.get)
        proposed = proposed_services(leader.unapplied() or (), node.lower(), service.id.lower())
        for stored in (store.catalog.service(node, service.id), *proposed):
            require_for_service(authorizer, service, [stored, merged, _without_version_constraints(merged)])


def require_for_service(authorizer: Authorizer, service: NodeService, earlier: Iterable[NodeService | None]) -> None:
    """
    Like L{require_for_changes}, for a registration.

    @param earlier: its versions that need no permission. They count only if they are proxies for the same service.
    """
    new = of_service(service)
    if any(new):
        same = [one for one in earlier if one is not None and _identity(one) == _identity(service)]
        require_for_changes(authorizer, new, [of_service(one) for one in same])


def _identity(service: NodeService) -> tuple[str, str]:
    return service.kind, service.proxy.destination_service_name if service.kind == "connect-proxy" else service.service


def require_for_changes(authorizer: Authorizer, new: Customizations, earlier: Sequence[Customizations]) -> None:
    """@raise PermissionDenied: something is in none of the earlier versions, and the token lacks C{mesh:write}."""
    if not authorizer.may("write", "mesh") and (changed := first_change(new, earlier)):
        authorizer.require_write_to(f"set or change {changed:.100}", "mesh")


def first_change(new: Customizations, earlier: Sequence[Customizations]) -> str:
    """Return the name of a customization that is in none of the earlier versions; empty if there is none."""
    # As text, so that the search does not grow with the square of their number.
    known = {repr(setting) for old in earlier for setting in old.settings}
    changed = [setting[0] for setting in new.settings if repr(setting) not in known]
    if new.extensions and not any(_are_among(new.extensions, old.extensions) for old in earlier):
        changed.append("EnvoyExtensions")
    return changed[0] if changed else ""


def _are_among(extensions: Sequence[EnvoyExtension], earlier: Sequence[EnvoyExtension]) -> bool:
    """Whether all are there, in this order."""
    remaining = iter(earlier)
    return all(extension in remaining for extension in extensions)
