"""An HTTP API with a door behind it, called without sockets."""

import json
from typing import Any

from twisted.internet.defer import Deferred

from tests.api.methods.serving import Served
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.request_target import ReadDefaults
from txconsul.api.http.route_table import ROUTES
from txconsul.api.http.settings import HTTPSettings
from txconsul.net.http_server.parser import HeaderBlock
from txconsul.net.http_server.request import Head, Request
from txconsul.net.http_server.response import HTTPResponse


def settings(**changes: Any) -> HTTPSettings:
    """The settings of an agent with an empty configuration."""
    given: dict[str, Any] = {
        "node_name": "a",
        "datacenter": "dc1",
        "response_headers": {},
        "blocked": (),
        "write_networks": (),
        "default_policy": "allow",
        "translate_wan_addrs": False,
        "read_defaults": ReadDefaults(),
        "kv_max_value_size": 1000,
        "txn_max_req_len": 2000,
        "always_pretty": False,
        "keep_unprintable": False,
    }
    return HTTPSettings(**{**given, **changes})


class Asking:
    """An API and the door behind it."""

    def __init__(self, **changes: Any) -> None:
        self.served = Served()
        self.api = APIDispatcher(self.served.door, settings(**changes), ROUTES)
        self._heads: dict[str, Head] = {}

    def head(self, method: bytes, target: bytes, lines: dict[bytes, bytes]) -> Head:
        """The same object for the same request, as from a connection."""
        return self._heads.setdefault(repr((method, target, lines)), Head(method, target, HeaderBlock(lines)))

    def raw(self, method: str, target: str, body: bytes = b"", **headers: str) -> Any:
        """Return the response, or a Deferred."""
        lines = {name.replace("_", "-").encode(): value.encode() for name, value in headers.items()}
        head = self.head(method.encode(), target.encode(), lines)
        return self.api(Request(method.encode(), target.encode(), lines, "127.0.0.1:4000", body=body, head=head))

    def ask(self, method: str, target: str, body: bytes = b"", **headers: str) -> HTTPResponse:
        """The answer, which must be there by now."""
        answer = self.raw(method, target, body, **headers)
        if isinstance(answer, Deferred):
            found: list[Any] = []
            answer.addBoth(found.append)
            answer = found[0]
        assert isinstance(answer, HTTPResponse), answer
        return answer

    def get(self, target: str) -> Any:
        """A body, parsed."""
        return json.loads(self.ask("GET", target).body)  # type: ignore[arg-type]
