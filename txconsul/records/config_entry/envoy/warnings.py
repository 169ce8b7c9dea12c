"""
Finds the Envoy extensions and arguments in a valid config entry that do not do what their author probably means.

The functions yield as those of L{txconsul.api.methods.mesh.entry_warnings} do. They read the arguments as they are
stored, because Consul's servers may have accepted some that cannot be decoded here. They show no secret values.

Source: Consul's documentation of Envoy extensions; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from txconsul.basics.spelling import nearest
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.language.go.quote import quote
from txconsul.records.base import Record
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy import arguments as records
from txconsul.records.config_entry.envoy.called_headers import header_format, percent_warning
from txconsul.records.config_entry.envoy.extensions import LAMBDA, arguments_record
from txconsul.records.config_entry.envoy.property_override import PatchedService
from txconsul.records.field_declarations import Field, Kind, fields_of
from txconsul.records.weak_decode import fields_by_name, folded, plain_name, unwrap_block

#: The most characters of an unknown name in a warning.
_NAME_CHARACTERS_MAX = 64
_LUA, _WASM = "builtin/lua", "builtin/wasm"
#: The fields of Consul's types that the records here lack, in lower case.
_ONLY_IN_CONSUL: dict[type[Record], tuple[str, ...]] = {
    records.TargetService: ("namespace", "partition"),
    PatchedService: ("namespace", "partition"),
    records.ExtAuthzConfig: ("failuremodeallow",),
    records.Plugin: ("failopen",),
}
#: Both kinds of a called service have the same record. These are the fields that each kind does not use.
_UNUSED = {
    "grpc_service": ("path_prefix", "authorization_request", "authorization_response"),
    "http_service": ("authority", "initial_metadata"),
}
#: Consul's documentation spells these words differently from the other records' fields.
_SPELLINGS = {"GRPC": "Grpc", "HTTP": "Http", "VM": "Vm", "Arn": "ARN", "Sha256": "SHA256"}
_DOUBTFUL_FORMAT = "has a % that begins no known variable, so Envoy may reject the log. Write %% for a %."
_LOCATIONS = ("First", "Last", "BeforeFirstMatch", "AfterFirstMatch", "BeforeLastMatch", "AfterLastMatch")
_LOG_DURATIONS = {
    "buffer_flush_interval": "BufferFlushInterval",
    "base_interval": "BaseInterval",
    "max_interval": "MaxInterval",
}


# ---- protocols ----


def protocol_warnings(extensions: Sequence[EnvoyExtension], protocol: str, *, is_http: bool) -> Iterator[str]:
    """
    Yield a warning for each required script or module that a service with this protocol does not run.

    Outbound filters get none, since the protocols of the upstreams decide about them.
    """
    family = "http" if is_http else "tcp"
    shown = protocol if is_http else family
    running_names, ineffective = set(), []
    for at, extension in enumerate(extensions):
        wanted = _inbound_protocol(extension)
        if wanted == family:
            running_names.add(extension.name)
        elif wanted and extension.required:
            ineffective.append((at, extension.name, wanted))
        yield ""
    for at, name, wanted in ineffective:
        yield (
            ""
            if name in running_names
            else (
                f"EnvoyExtensions[{at}] ({name}) is Required, but does nothing: it is for {wanted}, and the"
                f" service has the protocol {shown}. Set the service's Protocol."
            )
        )


def _inbound_protocol(extension: EnvoyExtension) -> str:
    """Return C{http} or C{tcp} for a script or module at the inbound listener of a sidecar, and else an empty text."""
    if extension.name not in (_LUA, _WASM):
        return ""
    given = _given(records.Lua if extension.name == _LUA else records.Wasm, extension.arguments or {})
    if given.get("proxy_type") == "api-gateway" or given.get("listener", given.get("listener_type")) != "inbound":
        return ""
    return "tcp" if given.get("protocol") == "tcp" else "http"


# ---- arguments ----


def argument_warnings(extensions: Sequence[EnvoyExtension]) -> Iterator[str]:
    """Yield a warning for each argument that is unknown, has no effect, or has a value that Envoy rejects."""
    for at, extension in enumerate(extensions):
        where = f"EnvoyExtensions[{at}] ({extension.name})"
        if extension.name == LAMBDA:
            yield f"{where} is not supported, so its arguments have no effect here."
        if record := arguments_record(extension.name):
            for warning in _record_warnings(record, record, extension.arguments, "", ()):
                yield warning and f"{where}: {warning}"
        yield ""


def _record_warnings(
    root: type[Record], record: type[Record], raw: object, path: str, unused: Sequence[str]
) -> Iterator[str]:
    """
    Yield the warnings about a map of arguments, and about those within it.

    @param root: the record of all arguments of the extension.
    @param path: where the map is, with a dot at the end; empty for the outermost one.
    @param unused: the attributes of the record that have no effect at this place.
    """
    raw = unwrap_block(raw)
    if not isinstance(raw, dict):
        return
    seen = set()
    for key, value in raw.items():
        field = fields_by_name(record).get(folded(key))
        if field is None and plain_name(key) not in _ONLY_IN_CONSUL.get(record, ()):
            name, known = quote(path + key[:_NAME_CHARACTERS_MAX]), _nearest_argument(root, record, key, path, unused)
            yield f"the argument {name} is unknown, and is ignored. The nearest known one is {known}."
        elif field is None or field.attribute in unused:
            yield "" if value in (None, "") else f"{path}{key[:_NAME_CHARACTERS_MAX]} has no effect here."
        elif field.attribute in seen:
            yield f"{path}{_name_of(field)} is given in two spellings, and one is ignored."
        else:
            seen.add(field.attribute)
            yield from _field_warnings(root, field, value, path + _name_of(field))
        yield ""
    if check := _VALUE_CHECKS.get(record):
        yield from (problem and path + problem for problem in check(_given(record, raw)))


def _field_warnings(root: type[Record], field: Field, value: object, path: str) -> Iterator[str]:
    inner = _inner_record(field)
    if inner is not None and field.shape.kind is Kind.LIST:
        for at, element in enumerate(value if isinstance(value, list) else [value] if value else []):
            yield from _record_warnings(root, inner, element or {}, f"{path}[{at}].", ())
            yield ""
    elif inner is not None:
        yield from _record_warnings(root, inner, value, f"{path}.", _UNUSED.get(field.attribute, ()))


def _inner_record(field: Field) -> type[Record] | None:
    """Return the record of a field, or of the elements of its list."""
    shape = field.shape.of if field.shape.kind is Kind.LIST else field.shape
    return shape.of if shape.kind is Kind.RECORD else None


def _given(record: type[Record], raw: Mapping[str, object]) -> dict[str, Any]:
    """Return the values in a map by the attributes of its record."""
    fields = fields_by_name(record)
    return {field.attribute: value for key, value in raw.items() if (field := fields.get(folded(key)))}


def _name_of(field: Field) -> str:
    name = field.wire
    for usual, documented in _SPELLINGS.items():
        name = name.replace(usual, documented)
    return name


def _nearest_argument(root: type[Record], record: type[Record], key: str, path: str, unused: Sequence[str]) -> str:
    """Return a similar name at the same place, or else the same name at another place, or else the least unlike."""
    names = {field.wire.lower(): _name_of(field) for field in fields_of(record) if field.attribute not in unused}
    if similar := nearest(key, names):
        return path + names[similar]
    return next(_paths_to(root, folded(key)), "") or path + names[nearest(key, names, 0)]


def _paths_to(record: type[Record], name: str, unused: Sequence[str] = ()) -> Iterator[str]:
    """Yield the dotted path of each argument with a name, at any depth."""
    for field in fields_of(record):
        if field.attribute in unused:
            continue
        if name in (field.attribute, field.wire.lower()):
            yield _name_of(field)
        if inner := _inner_record(field):
            yield from (
                f"{_name_of(field)}.{rest}" for rest in _paths_to(inner, name, _UNUSED.get(field.attribute, ()))
            )


# ---- values ----


def _request_body_problems(given: Mapping[str, Any]) -> Iterator[str]:
    if any(given.values()) and not given.get("max_request_bytes"):
        yield "MaxRequestBytes is missing, so Envoy rejects the listener."


def _position_problems(given: Mapping[str, Any]) -> Iterator[str]:
    location = given.get("location") or "Last"
    if location not in _LOCATIONS:
        yield f"Location is none of {', '.join(_LOCATIONS)}, so the listener stays closed."
    elif location.endswith("Match") and not given.get("filter_name"):
        yield "FilterName is missing, so the listener stays closed."


def _header_problems(given: Mapping[str, Any]) -> Iterator[str]:
    if not given.get("key"):
        yield "Key is missing, so Envoy rejects the extension."
    elif isinstance(value := given.get("value"), str) and (warning := percent_warning(value)):
        yield f"Value of the header {quote(str(given['key'])[:_NAME_CHARACTERS_MAX])} {warning}"


def _log_problems(given: Mapping[str, Any]) -> Iterator[str]:
    yield from _log_duration_problems(given)
    if _is_doubtful_format(given.get("body")):
        yield f"Body {_DOUBTFUL_FORMAT}"
    blocks = given.get("attributes")
    for block in blocks if isinstance(blocks, list) else [blocks]:
        for key, value in block.items() if isinstance(block, dict) else ():
            is_doubtful = _is_doubtful_format(value)
            yield f"Attributes[{quote(key[:_NAME_CHARACTERS_MAX])}] {_DOUBTFUL_FORMAT}" if is_doubtful else ""
        yield ""


def _is_doubtful_format(value: object) -> bool:
    """Return whether a text has a percent sign that would have to be escaped. In a log, it is sent as it is."""
    return isinstance(value, str) and header_format(value) != value


def _log_duration_problems(given: Mapping[str, Any]) -> Iterator[str]:
    for attribute, name in _LOG_DURATIONS.items():
        if isinstance(text := given.get(attribute), str) and text:
            try:
                parse_duration(text)
            except BadDuration:
                yield f"{name} is no duration such as 5s, so the log cannot be applied."


#: For a record, the function that finds the values with which Envoy fails. Each text begins with an argument's name.
_VALUE_CHECKS: dict[type[Record], Callable[[Mapping[str, Any]], Iterator[str]]] = {
    records.AccessLoggingConfig: _log_problems,
    records.Header: _header_problems,
    records.InsertOptions: _position_problems,
    records.LogBackOff: _log_duration_problems,
    records.RequestBody: _request_body_problems,
}
