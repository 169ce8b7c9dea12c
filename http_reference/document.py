"""Makes the OpenAPI document."""

import inspect
import re
from types import NoneType
from typing import Any, Union, get_args, get_origin

from twisted.internet.defer import Deferred

from http_reference.operations import OPERATIONS, READ, TEXT, Media, Omissible, Usage
from http_reference.parameters import PARAMETERS
from http_reference.permissions import PERMISSION_NOTES
from http_reference.schemas import JSON, Schemas
from txconsul import __version__
from txconsul.api.http.actions import Action
from txconsul.api.http.agent.readiness import readiness_routes
from txconsul.api.http.route_definition import render_id, render_nothing, render_true
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.api.ui.files import web_routes
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import Rows
from txconsul.door.method_registry import METHODS, AgentResponse, Read, Rule
from txconsul.door.read_responses import ReadResponse

ROUTES = {
    route.path.decode(): route for route in (*web_routes("/", "", ""), *ROUTES_WITH_ACL, *readiness_routes(Deferred))
}

#: The last argument of these leads to the value, as in C{T | Deferred[T]} or C{tuple[int, T]}.
_WRAPPERS = (Union, tuple, Steps, Rows, Deferred, ReadResponse, AgentResponse)
_RENDERED = {render_nothing: None, render_true: bool, render_id: {"ID": str}}
#: The headers of responses, with the parameter that each belongs to.
_HEADERS = [
    ("index", "X-Consul-Index", int, "The value of `index` for the next blocking query."),
    ("stale", "X-Consul-LastContact", int, "Milliseconds since the server heard from the leader."),
    ("stale", "X-Consul-KnownLeader", bool, "Whether the server knows a leader."),
    ("cached", "X-Cache", str, "`HIT` or `MISS`."),
    ("cached", "Age", int, "Seconds for which a cached result may have been out of date."),
    ("kept", "X-Consul-Kept", bool, "Whether the agent has stored the keys for an outage."),
    ("kept", "Age", int, "Only in an outage: seconds for which the kept keys may have been out of date."),
]


def action_of(verb: str, path: str) -> Action:
    """Return the action for a path of the document. @raise KeyError: there is none."""
    methods = ROUTES[path.partition("{")[0]].methods
    return methods.get(verb.upper()) or methods["*"]


def _declared(action: Action) -> JSON:
    """Return the arguments from which C{reads}, C{calls} or a similar function made an action, such as C{method}."""
    return dict(inspect.getclosurevars(action.serve).nonlocals) if inspect.isfunction(action.serve) else {}


def _result(action: Action) -> object:
    """Return the type of an action's response, from its way to render or else from its method's annotation."""
    if action.render in _RENDERED:
        return _RENDERED[action.render]
    method = _declared(action)["method"]
    # The annotations of its arguments have names that only mypy imports.
    hint: Any = eval(method.__annotations__["return"], method.__globals__)
    while get_origin(hint) in _WRAPPERS and get_args(hint)[-1] is not NoneType:
        hint = get_args(hint)[-1]
    return hint


def _read_options(action: Action, path: str) -> list[str]:
    """Return the parameters of a GET that follow from the declarations of its route and method."""
    declared, names = _declared(action), []
    if "method" in declared:
        method = METHODS[declared["method"].name]
        if isinstance(method, Read):
            names += READ.split()
            names += ["max_stale"]
            names += ["leader"] * path.startswith(("/v1/catalog/", "/v1/health/"))
        elif method.rule is Rule.READ and action.prepare and method.group.feature != "peering":
            names += ["stale", "consistent"]
    return [*names, "cached"] if declared.get("cached") else names


def _parameter(key: str) -> JSON:
    schema, description = PARAMETERS[key.rstrip("!")]
    name = key.rstrip("!").partition(":")[0]
    return {"name": name, "in": "query", "required": key.endswith("!"), "description": description, "schema": schema}


def _content(schemas: Schemas, body: object) -> JSON:
    if body is None:
        return {}
    forms = body if isinstance(body, tuple) else (body,)
    content = {}
    if hints := tuple(form for form in forms if not isinstance(form, Media)):
        content["application/json"] = {"schema": schemas.of(hints if len(hints) > 1 else hints[0])}
    for form in forms:
        if isinstance(form, Media):
            binary = {} if form.type.startswith("text/") else {"format": "binary"}
            content[form.type] = {"schema": {"type": "string", **binary}}
    return {"content": content}


def _operation(schemas: Schemas, usage: Usage, verb: str, path: str) -> JSON:
    action = action_of(verb, path)
    query = dict.fromkeys([*usage.query.split(), *(_read_options(action, path) if verb == "get" else ())])
    in_path = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in re.findall(r"\{(\w+)\}", path)
    ]
    content = _content(schemas, _result(action) if usage.returns is ... else usage.returns)
    headers = {name: {"$ref": f"#/components/headers/{name}"} for key, name, _, _ in _HEADERS if key in query}
    words = re.findall(r"\w+", path.removeprefix("/v1").replace("{", "by/")) or ["root"]
    operation = {
        "operationId": verb + "".join(map(str.capitalize, words)),
        "description": usage.description,
        "x-blocking": "wait" in query,
        "parameters": [*in_path, *map(_parameter, query)],
        "responses": {
            "200": {"description": "Success.", "headers": headers, **content},
            **{str(status): {"description": text, **content} for status, text in usage.statuses.items()},
            "default": {"description": "An error, with its cause as text.", **_content(schemas, TEXT)},
        },
    }
    if note := PERMISSION_NOTES.get(usage.request):
        operation["x-permission-note"] = note
    if isinstance(usage.body, Omissible):
        operation["requestBody"] = {"required": False, **_content(schemas, usage.body.body)}
    elif usage.body is not None:
        operation["requestBody"] = {"required": True, **_content(schemas, usage.body)}
    return operation


def make_document() -> JSON:
    """Return the OpenAPI document of all routes."""
    schemas = Schemas()
    paths: JSON = {}
    for title, usages in OPERATIONS.items():
        for usage in usages:
            verb, path = usage.request.lower().split()
            path = path if path.startswith("/") else f"/v1/{path}"
            try:
                paths.setdefault(path, {})[verb] = {"tags": [title], **_operation(schemas, usage, verb, path)}
            except Exception as error:
                error.add_note(f"See {usage.request!r} in http_reference/operations.py")
                raise
    return {
        "openapi": "3.1.0",
        "info": {"title": "txconsul", "version": __version__, "license": {"name": "MIT", "identifier": "MIT"}},
        "servers": [{"url": "http://127.0.0.1:8500"}],
        "security": [{"token": []}, {"bearer": []}, {}],
        "tags": [{"name": title} for title in OPERATIONS],
        "paths": paths,
        "components": {
            "headers": {name: {"description": text, "schema": schemas.of(hint)} for _, name, hint, text in _HEADERS},
            "schemas": dict(sorted(schemas.named.items())),
            "securitySchemes": {
                "token": {"type": "apiKey", "in": "header", "name": "X-Consul-Token"},
                "bearer": {"type": "http", "scheme": "bearer"},
            },
        },
    }
