"""Run commands without a process or a socket."""

import typing
from collections.abc import Callable
from dataclasses import dataclass, field
from io import BytesIO

from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.cli.dispatch import dispatch
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed


def answer(body: bytes | str = b"", status: int = 200, **headers: str) -> APIResponse:
    """An agent's answer. Header names have underscores for dashes."""
    data = body.encode() if isinstance(body, str) else body
    if status == 404:
        headers = {"X_Consul_Default_Acl_Policy": "allow", **headers}
    return APIResponse(
        status, {name.lower().replace("_", "-"): value for name, value in headers.items()}, BytesIO(data)
    )


class Agent(typing.Protocol):
    """An agent that commands can connect to."""

    def connect(self, settings: ClientSettings) -> APIClient: ...


@dataclass
class Outcome:
    """A command's exit status and output."""

    status: int
    out: bytes
    err: str


@dataclass
class FakeAgent:
    """
    Answers requests by their method and target, and keeps them.

    @ivar answers: C{"GET /v1/kv/a"} to an answer, or to a function of the request, or to an exception.
    @ivar settings: those that the last command spoke with.
    """

    answers: dict[str, APIResponse | Exception | Callable[[APIRequest], APIResponse]] = field(default_factory=dict)
    requests: list[APIRequest] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)
    settings: ClientSettings | None = None

    def connect(self, settings: ClientSettings) -> APIClient:
        self.settings = settings
        return APIClient(settings, self._exchange)

    def _exchange(self, request: APIRequest) -> APIResponse:
        self.requests.append(request)
        body = request.body or b""
        self.bodies.append(body if isinstance(body, bytes) else b"".join(body))
        found = self.answers.get(f"{request.method} {request.target}")
        if found is None:
            raise TransportFailed(f"no answer prepared for {request.method} {request.target}")
        if isinstance(found, Exception):
            raise found
        return found if isinstance(found, APIResponse) else found(request)


def invoke(
    *words: str, agent: Agent | None = None, stdin: bytes = b"", environment: dict[str, str] | None = None
) -> Outcome:
    """Run the command line C{txconsul WORDS...}."""
    out, err = BytesIO(), BytesIO()
    status = dispatch(words, environment or {}, BytesIO(stdin), out, err, (agent or FakeAgent()).connect)
    return Outcome(status, out.getvalue(), err.getvalue().decode("utf-8", "replace"))
