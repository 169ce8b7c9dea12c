"""An agent and a clock for C{txconsul exec}."""

import json
from base64 import b64encode
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qs, urlsplit

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import answer
from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.cli.commands import exec
from txconsul.language.duration import SECOND, parse_duration
from txconsul.net.http_client.agent_settings import ClientSettings

DIRECTORY = "_rexec/s-1/"


def use_clock(test: SynchronousTestCase) -> Clock:
    """Give the command a clock that advances only while it or an L{ExecAgent} waits."""
    clock = Clock()
    test.patch(exec, "time", SimpleNamespace(monotonic=clock.seconds, sleep=clock.advance, clock=clock))
    return clock


class ExecAgent:
    """
    An agent whose pool runs commands: what they write is given beforehand, in steps.

    @ivar steps: the keys that appear between two questions, or the seconds after which a response has no new key.
    """

    def __init__(self, *steps: dict[str, bytes] | float) -> None:
        self.steps = [*steps]
        self.keys: dict[str, bytes] = {}
        self.asked: list[tuple[str, str]] = []
        self.bodies: dict[str, Any] = {}
        self.acquired = True
        self.servers: list[Any] = [{"Node": {"Node": "far"}}]

    def connect(self, settings: ClientSettings) -> APIClient:
        """See C{FakeAgent}."""
        return APIClient(settings, self.exchange)

    def exchange(self, request: APIRequest) -> APIResponse:
        url = urlsplit(request.target)
        path, query = url.path.removeprefix("/v1"), parse_qs(url.query, keep_blank_values=True)
        body = request.body or b""
        self.asked.append((request.method, path))
        assert isinstance(body, bytes)
        self.bodies[path] = (query, body)
        if path.startswith("/kv/"):
            return self._kv(request.method, path.removeprefix("/kv/"), query)
        said: Any = {
            "/agent/self": {"Config": {"NodeName": "n1", "Datacenter": "dc1"}},
            "/session/create": {"ID": "s-1"},
            "/event/fire/_rexec": {"ID": "e-1"},
            "/health/service/consul": self.servers,
        }.get(path, True)
        return answer(json.dumps(said))

    def _kv(self, method: str, key: str, query: dict[str, list[str]]) -> APIResponse:
        if method == "PUT":
            self.keys[key] = b"{}"
        if method != "GET":
            return answer("true" if self.acquired else "false")
        if "keys" in query:
            step = self.steps.pop(0) if self.steps else parse_duration(query["wait"][0]) / SECOND
            if isinstance(step, dict):
                self.keys |= {DIRECTORY + name: value for name, value in step.items()}
            else:
                exec.time.clock.advance(step)
            return answer(json.dumps(sorted(name for name in self.keys if name.startswith(key))), X_Consul_Index="7")
        return answer(json.dumps([{"Key": key, "Value": b64encode(self.keys[key]).decode()}]))
