"""
The extension C{property-override}: sets and removes fields of clusters, endpoints, listeners and routes.

Source: Consul's documentation of the extension.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from txconsul.connect.proxies.envoy_protobuf import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    MESSAGES,
    NAMES,
    ROUTE,
    URLS,
    WRAPPERS,
    EnvoyField,
    Message,
    duration,
    encode,
)
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.features.envoy.resources.envoy_json import EnvoyAPI, Place, Undeclared, describe, place_of, read_field
from txconsul.features.envoy.resources.extensions.called_services import CalledServices
from txconsul.features.envoy.resources.resource_changes import HTTP_MANAGER, Extension, config_of, with_config
from txconsul.language.duration import SECOND, parse_duration
from txconsul.records.base import Record
from txconsul.records.config_entry.envoy.fields import RESOURCES
from txconsul.records.config_entry.envoy.property_override import Patch, PropertyOverride

_FAILOVER_MEMBER = re.compile("^failover-target~[0-9]+~(.*?)(~to~.*)?$")
_NOT_REMOVABLE = re.compile(r"^:|^host$|[\0\r\n]", re.IGNORECASE)


class _Patch(Record, frozen=True):
    """
    @ivar names: those of the upstreams and clusters to which it applies; None for all.
    @ivar value: None to remove the field.
    """

    type_url: str
    direction: str
    names: frozenset[str] | None
    path: tuple[str, ...]
    value: object


class Patches(Extension, frozen=True):
    """Patches in their order. They also apply to endpoints within clusters, and to routes within listeners."""

    patches: tuple[_Patch, ...]
    api: EnvoyAPI

    def change_resource(self, type_url: str, direction: str, message: Message) -> Message:
        name = message.get("name") or message.get("cluster_name", "")
        name = name.partition(":")[0] if type_url == LISTENER else _FAILOVER_MEMBER.sub(r"\1", name)
        for patch in self.patches:
            if (patch.type_url, patch.direction) == (type_url, direction) and (
                patch.names is None or name in patch.names
            ):
                message = self.patched(patch, message)
        if type_url == CLUSTER and message.get("load_assignment"):
            return {**message, "load_assignment": self.change_resource(ENDPOINT, direction, message["load_assignment"])}
        return message

    def change_chain(self, direction: str, chain: Message) -> Message:
        manager = config_of(chain, HTTP_MANAGER)
        if manager is None or not manager.get("route_config"):
            return chain
        routes = self.change_resource(ROUTE, direction, manager["route_config"])
        return with_config(chain, {**manager, "route_config": routes})

    def patched(self, patch: _Patch, message: Message) -> Message:
        """Apply one patch. @raise BadSetting: it is invalid."""
        kind = NAMES[patch.type_url]
        return _patched(self.api, kind, place_of(kind), message, patch.path, patch.value)


def property_override(name: str, arguments: PropertyOverride, services: CalledServices, api: EnvoyAPI) -> Extension:
    """Read the arguments, and try each patch, so that either all apply or none."""
    extension = Patches(name=name, patches=tuple([_read(patch, services) for patch in arguments.patches]), api=api)
    for patch in extension.patches:
        message = extension.patched(patch, {})
        encode(NAMES[patch.type_url], message)
        _check_removed_headers(message)
    return extension


def _check_removed_headers(message: Message) -> None:
    """Raise L{BadSetting} for a header for whose removal Envoy would reject the routes, or their listener."""
    for field in ("request_headers_to_remove", "response_headers_to_remove"):
        for header in message.get(field) or ():
            if _NOT_REMOVABLE.search(header):
                raise BadSetting(f"{field}: Envoy cannot remove the header {header!r:.60}")


def _read(patch: Patch, services: CalledServices) -> _Patch:
    chosen = patch.resource_filter
    upstreams = [routing for service in chosen.services for routing in services.upstreams_of(service.name)]
    names = frozenset([name for routing in upstreams for name in (routing.name, *routing.clusters.values())])
    return _Patch(
        type_url=URLS[RESOURCES[chosen.resource_type]],
        direction=chosen.traffic_direction,
        names=names if chosen.services else None,
        path=tuple(patch.path.lstrip("/").split("/")),
        value=patch.value,
    )


def _patched(api: EnvoyAPI, kind: str, place: Place, message: Message, path: Sequence[str], value: object) -> Message:
    """Return the message with one field set or removed. A set field comes last, so that it wins in a oneof."""
    name, *rest = path
    field, encoded = MESSAGES[kind].get(name), message.get(f"#{name}")
    other_fields = {key: item for key, item in message.items() if key not in (name, f"#{name}")}
    if value is None and (not rest or (message.get(name) is None and encoded is None)):
        return other_fields
    try:
        if field is None or encoded is not None:
            raise Undeclared
        return {**other_fields, name: _patched_field(api, field, (*place, name), message.get(name), rest, value)}
    except Undeclared:
        return {**other_fields, f"#{name}": api.patch_field(place, encoded or b"", path, value)}


def _patched_field(
    api: EnvoyAPI, field: EnvoyField, place: Place, present: object, path: list[str], value: object
) -> object:
    is_single = not (field.is_list or field.is_map)
    if is_single and field.type == "Duration":
        return _patched_duration(place, present, path, value)
    if is_single and field.type in MESSAGES:
        if path:
            return _patched(api, field.type, place, present if isinstance(present, dict) else {}, path, value)
        message: Message = {}
        for name, item in _as_map(place, value).items():
            message = _patched(api, field.type, place, message, [name], item)
        return message
    if path and not (field.type in WRAPPERS and path == ["value"]):
        raise BadSetting(f"{describe(place)}: a path cannot lead into it")
    if value is None:
        return None
    return read_field(api, field, place, [value] if field.is_list and not isinstance(value, list) else value)


def _patched_duration(place: Place, present: object, path: list[str], value: object) -> str:
    """In a patch, a duration is a message with seconds and nanos."""
    seconds, nanos = divmod(parsed(parse_duration, str(present)) if path and present else 0, SECOND)
    given = {"/".join(path): value or 0} if path else _as_map(place, value)
    parts = {"seconds": seconds, "nanos": nanos, **given}
    if len(parts) > 2 or not all(type(part) in (int, float) and part >= 0 for part in parts.values()):
        raise BadSetting(f"{describe(place)}: expected seconds and nanos that are not negative")
    return duration(parsed(int, parts["seconds"]) * SECOND + parsed(int, parts["nanos"]))


def _as_map(place: Place, value: object) -> Message:
    if not isinstance(value, dict):
        raise BadSetting(f"{describe(place)}: expected a map")
    return value
