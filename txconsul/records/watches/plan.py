"""
Converts a watch's parameters, from flags or a configuration file, into the request to send.

Source: Consul's documentation "Watches", its types and their parameters.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from txconsul.errors import TxconsulError
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.records.codec.apipath import api_path, key_path
from txconsul.records.watches import result_fields
from txconsul.records.watches.result_fields import Shape

Params = Mapping[str, str | tuple[str, ...]]

#: Types whose data belongs to one agent, or is secret.
AGENT_TYPES = ("connect_", "agent_")
_STATES = ("any", "passing", "warning", "critical")
#: The default timeout of an HTTP handler, in seconds.
HANDLER_SECONDS = 10.0


class BadWatch(TxconsulError):
    """The parameters of a watch are invalid; the message has the reason."""


@dataclass(frozen=True)
class HTTPHandler:
    """
    A handler that sends an HTTP request.

    @ivar timeout: seconds.
    @ivar verify: whether to verify the certificate.
    """

    url: str
    method: str = "POST"
    headers: tuple[tuple[str, tuple[str, ...]], ...] = ()
    timeout: float = HANDLER_SECONDS
    verify: bool = True


@dataclass(frozen=True)
class Plan:
    """
    One watch.

    @ivar path: the escaped path for GET requests to an agent, with C{params}.
    @ivar shape: converts the JSON of the response to the data for handlers.
    @ivar absent: whether status 404 is a valid response, with the data C{null}.
    @ivar by_hash: whether changes are detected by the content hash, not by an index.
    @ivar single: whether the data is the first element of the response, a list.
    @ivar http: the handler, if it is an HTTP request.
    """

    type: str
    path: str
    params: Params
    shape: Shape
    absent: bool = False
    by_hash: bool = False
    single: bool = False
    datacenter: str = ""
    token: str = ""
    http: HTTPHandler | None = None

    @property
    def is_events(self) -> bool:
        """Whether the response is a list of events, of which only the new ones are passed to handlers."""
        return self.type == "event"


class _Parameters:
    """Takes parameters one by one, so that unknown ones can be reported."""

    def __init__(self, values: Mapping[str, object]) -> None:
        self._remaining = dict(values)

    def string(self, name: str) -> str:
        return self._take(name, "", "a string")

    def boolean(self, name: str) -> bool:
        return self._take(name, False, "a boolean")

    def strings(self, name: str) -> tuple[str, ...]:
        strings = self._remaining.pop(name, ())
        if isinstance(strings, str):
            return (strings,)
        if not isinstance(strings, list | tuple):
            raise BadWatch(f"Expecting {name} to be a string or []string")
        for place, item in enumerate(strings):
            if not isinstance(item, str):
                raise BadWatch(f"Index {place} of {name} expected to be string")
        return tuple(strings)

    def raw(self, name: str) -> object:
        return self._remaining.pop(name, None)

    def _take[T](self, name: str, default: T, what: str) -> T:
        value = self._remaining.pop(name, default)
        if not isinstance(value, type(default)):
            raise BadWatch(f"Expecting {name} to be {what}")
        return value

    def finish(self) -> None:
        if self._remaining:
            raise BadWatch(f"Invalid parameters: [{' '.join(sorted(self._remaining))}]")


def parse(values: Mapping[str, object]) -> Plan:
    """
    Create the plan of a watch.

    @param values: such as C{{"type": "key", "key": "a"}}, without the parameters that only the agent's configuration
        has (C{args}, C{handler}).
    @raise BadWatch: they are invalid.
    """
    parameters = _Parameters(values)
    datacenter, token, type = (parameters.string(name) for name in ("datacenter", "token", "type"))
    if not type:
        raise BadWatch("Watch type must be specified")
    is_http = parameters.string("handler_type") == "http"
    http = _http_handler(parameters.raw("http_handler_config")) if is_http else None
    if type not in _TYPES:
        raise BadWatch(f"Unsupported watch type: {type}")
    plan = _TYPES[type](parameters)
    parameters.finish()
    return replace(plan, datacenter=datacenter, token=token, http=http)


# ---- types ----


def _stale_params(parameters: _Parameters) -> dict[str, str]:
    return {"stale": ""} if parameters.boolean("stale") else {}


def _filter_params(parameters: _Parameters) -> dict[str, str]:
    params = _stale_params(parameters)
    expression = parameters.string("filter")
    return {**params, "filter": expression} if expression else params


def _plan_key(parameters: _Parameters) -> Plan:
    params, key = _stale_params(parameters), parameters.string("key")
    if not key:
        raise BadWatch("Must specify a single key to watch")
    path = key_path(key.removeprefix("/"))
    return Plan("key", path, params, result_fields.KEY, absent=True, single=True)


def _plan_key_prefix(parameters: _Parameters) -> Plan:
    params, prefix = _stale_params(parameters), parameters.string("prefix")
    if not prefix:
        raise BadWatch("Must specify a single prefix to watch")
    path = key_path(prefix.removeprefix("/"))
    return Plan("keyprefix", path, {**params, "recurse": ""}, result_fields.KEYS, absent=True)


def _plan_services(parameters: _Parameters) -> Plan:
    return Plan("services", "/v1/catalog/services", _filter_params(parameters), result_fields.AS_IS)


def _plan_nodes(parameters: _Parameters) -> Plan:
    return Plan("nodes", "/v1/catalog/nodes", _filter_params(parameters), result_fields.NODES)


def _plan_service(parameters: _Parameters) -> Plan:
    params: dict[str, str | tuple[str, ...]] = dict(_filter_params(parameters))
    service = parameters.string("service")
    if not service:
        raise BadWatch("Must specify a single service to watch")
    tags = parameters.strings("tag")
    if tags:
        params["tag"] = tags
    if parameters.boolean("passingonly"):
        params["passing"] = "1"
    return Plan("service", api_path("/v1/health/service", service), params, result_fields.SERVICE)


def _plan_checks(parameters: _Parameters) -> Plan:
    params = _filter_params(parameters)
    service, state = parameters.string("service"), parameters.string("state")
    if service and state:
        raise BadWatch("Cannot specify service and state")
    if state and state not in _STATES:
        raise BadWatch(f"Unsupported state: {state}")
    path = api_path("/v1/health/checks", service) if service else api_path("/v1/health/state", state or "any")
    return Plan("checks", path, params, result_fields.CHECKS)


def _plan_event(parameters: _Parameters) -> Plan:
    name = parameters.string("name")
    return Plan("event", "/v1/event/list", {"name": name} if name else {}, result_fields.EVENTS)


def _plan_roots(parameters: _Parameters) -> Plan:
    return Plan("connect_roots", "/v1/agent/connect/ca/roots", {}, result_fields.ROOTS)


def _plan_leaf(parameters: _Parameters) -> Plan:
    path = api_path("/v1/agent/connect/ca/leaf", parameters.string("service"))
    return Plan("connect_leaf", path, {}, result_fields.LEAF)


def _plan_agent_service(parameters: _Parameters) -> Plan:
    path = api_path("/v1/agent/service", parameters.string("service_id"))
    return Plan("agent_service", path, {}, result_fields.AGENT_SERVICE, by_hash=True)


_TYPES: dict[str, Callable[[_Parameters], Plan]] = {
    "key": _plan_key,
    "keyprefix": _plan_key_prefix,
    "services": _plan_services,
    "nodes": _plan_nodes,
    "service": _plan_service,
    "checks": _plan_checks,
    "event": _plan_event,
    "connect_roots": _plan_roots,
    "connect_leaf": _plan_leaf,
    "agent_service": _plan_agent_service,
}


# ---- HTTP handlers ----


def _http_handler(value: object) -> HTTPHandler:
    if value is None:
        raise BadWatch("Handler type 'http' requires 'http_handler_config' to be set")
    try:
        return _handler_of(_unwrap_block(value))
    except BadWatch as error:
        raise BadWatch(f"Failed to parse 'http_handler_config': {error}") from None


def _unwrap_block(value: object) -> object:
    """HCL reads a block as a list with one object."""
    return value[0] if isinstance(value, list | tuple) and len(value) == 1 else value


def _handler_of(value: object) -> HTTPHandler:
    if not isinstance(value, Mapping):
        raise BadWatch("expected a map")
    # unknown keys are ignored, as in Consul
    parameters = _Parameters({str(name).lower(): item for name, item in value.items()})
    url, method, timeout_text = (parameters.string(name) for name in ("path", "method", "timeout"))
    verify, headers = not parameters.boolean("tls_skip_verify"), _unwrap_block(parameters.raw("header"))
    if headers is not None and not isinstance(headers, Mapping):
        raise BadWatch("'header' expected a map")
    header_values = _Parameters(headers or {})
    header_pairs = tuple((str(name), header_values.strings(name)) for name in headers or ())
    if not url:
        raise BadWatch("Requires 'path' to be set")
    try:
        timeout = parse_duration(timeout_text) / SECOND if timeout_text else HANDLER_SECONDS
    except BadDuration as error:
        raise BadWatch(f"Failed to parse timeout: {error}") from None
    return HTTPHandler(url, method or "POST", header_pairs, timeout, verify)
