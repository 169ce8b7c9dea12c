"""Today's responses, compared with those of a release."""

import difflib
import json
from typing import Any

from tests.released.agents import PORTS, PlainServer

#: The responses that may differ, each with its reason. By path: a part of the JSON as it was, and as it is.
EXCEPTIONS = {
    # The hash is the one that Consul makes of the same service.
    "/v1/agent/service/api-1": ('"ContentHash": "2f84cdc852096235"', '"ContentHash": "45c1da304e0dc4a3"'),
    # Consul names the kind only in the rows that it writes when a service is registered.
    "/v1/catalog/gateway-services/way-in": (', "ServiceKind": "service"', ""),
}


def _is_own_coordinate(value: object) -> bool:
    return isinstance(value, dict) and "Coord" in value and value["Node"] == "kept"


def _comparable(value: object) -> Any:
    """Return a value with names for the server's ports, and without what a running server writes about itself."""
    if isinstance(value, dict):
        is_own = any(value.get(key) in ("consul", "serfHealth") for key in ("Service", "ServiceName", "CheckID"))
        changing = ("ModifyIndex", "Output") if is_own else ("LastIndex",) if "Voter" in value else ()
        return {key: _comparable(one) for key, one in value.items() if key not in changing}
    if isinstance(value, list):
        return [_comparable(one) for one in value if not _is_own_coordinate(one)]
    for name, number in PORTS.items():
        if value in (number, str(number)):
            return f"<{name}>"
        if isinstance(value, str):
            value = value.replace(f":{number}", f":<{name}>")
    return value


def with_response(server: PlainServer, request: dict[str, Any]) -> dict[str, Any]:
    """Send a request, and return it with today's response."""
    response = server.ask(request["method"], request["path"], request.get("body"))
    try:
        body = response.json()
    except ValueError:
        body = response.body.decode("utf-8", "replace")
    return {**request, "status": response.status, "answer": _comparable(body)}


def differences(server: PlainServer, requests: list[dict[str, Any]]) -> list[str]:
    """Send the requests, and return the lines of a diff for the responses that have changed without an exception."""
    lines: list[str] = []
    for recorded in _comparable(requests):
        path, today = recorded["path"], with_response(server, recorded)
        excepted = json.loads(json.dumps(recorded, sort_keys=True).replace(*EXCEPTIONS.get(path, ("", ""))))
        if today not in (recorded, excepted):
            old, new = (json.dumps(one, indent=1, sort_keys=True).splitlines() for one in (recorded, today))
            lines += difflib.unified_diff(old, new, f"{path} was", "is", lineterm="", n=1)
    return lines
