"""An agent whose HTTP API answers commands, without a process or a socket."""

from io import BytesIO

from tests.agent.local_agent import LocalAgent
from tests.api.http.asking import Asking, settings
from tests.cli.invoking import Outcome, invoke
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.net.http_client.agent_settings import ClientSettings


class ServedAgent:
    """
    An agent with a state of its own.

    @ivar asking: its HTTP API, to look from outside at what a command did.
    """

    def __init__(self) -> None:
        self.local = LocalAgent()
        self.asking = Asking()
        self.asking.served = self.local.served
        self.asking.api = APIDispatcher(self.local.served.door, settings(), ROUTES)

    def stop(self) -> None:
        """Stop the checks."""
        self.local.running.stop_all()

    def run(self, *words: str, stdin: bytes = b"") -> Outcome:
        """Run C{txconsul WORDS...} against it."""
        return invoke(*words, agent=self, stdin=stdin)

    def connect(self, settings: ClientSettings) -> APIClient:
        """A client of this agent."""
        return APIClient(settings, self._exchange)

    def _exchange(self, request: APIRequest) -> APIResponse:
        body = request.body or b""
        data = body if isinstance(body, bytes) else b"".join(body)
        found = self.asking.ask(request.method, request.target, data)
        lines = (line.partition(b":") for line in found.head.split(b"\r\n") if line)
        headers = {name.decode("latin-1").lower(): value.strip().decode("latin-1") for name, _, value in lines}
        whole = found.body if isinstance(found.body, bytes) else b"".join(found.body)
        return APIResponse(found.status, headers, BytesIO(whole))
