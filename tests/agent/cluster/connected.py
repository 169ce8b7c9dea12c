"""Run commands with agents in memory."""

from typing import Any

from tests.cli.invoking import answer
from txconsul.cli.api_client import APIClient, APIRequest
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.testing import MemoryAgent


class Connected:
    """Lets commands ask an agent in memory."""

    def __init__(self, agent: MemoryAgent) -> None:
        self.agent = agent

    def connect(self, settings: ClientSettings) -> APIClient:
        """Return a client of the agent."""
        return APIClient(settings, self._exchange)

    def _exchange(self, request: APIRequest) -> Any:
        response = self.agent.ask(request.method, request.target, request.body or b"", request.headers)
        return answer(response.text, response.status, **response.headers)
