"""The blocking client's methods for ACLs, config entries, intentions and snapshots, with Consul."""

from typing import Any

from tests.client.administration import ACL, AdministrationMixin
from tests.real.client.agent_case import AgentTestCase, RealConsul
from txconsul.client import BlockingClient


class ConsulAdministrationTests(AdministrationMixin, RealConsul, AgentTestCase):
    """A server that denies everything without a token."""

    def setUp(self) -> None:
        super().setUp()
        self.client = self.client_with("root")

    def configuration(self, **settings: Any) -> Any:
        return super().configuration(acl=ACL, **settings)

    def ask(self, method: str, path: str, *arguments: Any) -> Any:
        return super().ask(method, f"{path}?token=root", *arguments)

    def client_with(self, token: str) -> BlockingClient:
        client = BlockingClient(self.address, token=token, environment={})
        self.addCleanup(client.close)
        return client

    def result(self, value: object) -> object:
        return value
