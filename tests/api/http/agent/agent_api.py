"""An HTTP API for an agent's own services and checks."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from tests.api.http.asking import Asking, settings
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.net.http_server.response import HTTPResponse


class AgentTestCase(SynchronousTestCase):
    """A test case with an API around an agent."""

    def setUp(self) -> None:
        """An agent without services."""
        self.agent = LocalAgent()
        self.addCleanup(self.agent.running.stop_all)
        self.asking = Asking()
        self.asking.served = self.agent.served
        self.asking.api = APIDispatcher(self.agent.served.door, settings(), ROUTES)

    def put(self, path: str, body: Any = None, status: int = 200) -> str:
        """Tell the agent something. @return: its answer."""
        data = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        answer = self.asking.ask("PUT", f"/v1/agent/{path}", data)
        assert isinstance(answer.body, bytes)
        self.assertEqual(answer.status, status, answer.body)
        return answer.body.decode()

    def get(self, path: str, status: int = 200) -> HTTPResponse:
        """Ask the agent something."""
        answer = self.asking.ask("GET", f"/v1/agent/{path}")
        self.assertEqual(answer.status, status, answer.body)
        return answer
