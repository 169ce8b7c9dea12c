"""A cluster in memory with a mock of Vault."""

import json
from itertools import count
from typing import Any

from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.providers.vault.chains import verify
from tests.providers.vault.mock_vault import ROOT_TOKEN, MockVault
from txconsul.connect.ca.certificate_parsing import authority_key_id, read_certificate
from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

CONFIGURATION = "/v1/connect/ca/configuration"
VAULT = {"Address": "http://vault:8200", "Token": ROOT_TOKEN, "RootPKIPath": "root", "IntermediatePKIPath": "dc1"}


class VaultCase(SynchronousTestCase):
    """Every test also shows that no secret is in the log or in an error."""

    def start(self, servers: int = 1, clients: int = 0, vault: dict[str, Any] | None = None, **more: Any) -> None:
        """
        Start a cluster.

        @param vault: changes of the settings of a cluster that starts with Vault; None for the built-in CA.
        """
        self.log: list[str] = []
        self.services = (f"/v1/agent/connect/ca/leaf/web{number}" for number in count())
        globalLogPublisher.addObserver(self._record)
        self.addCleanup(globalLogPublisher.removeObserver, self._record)
        self.addCleanup(lambda: self.assertNotRegex("\n".join(self.log), "hvs\\.|a-secret"))
        keys: dict[str, Any] = {"primary_datacenter": "dc1", **more.pop("configuration", {})}
        if vault is not None:
            keys["connect"] = {"ca_provider": "vault", "ca_config": {**VAULT, **vault}}
        self.cluster = MemoryCluster(servers, clients, configuration=keys, **more)
        self.vault = MockVault(self.cluster.wire.host("vault", "10.9.0.1"), self.now)
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.cluster.advance(1)

    def _record(self, event: Any) -> None:
        self.log.append(formatEvent(event))

    def now(self) -> float:
        return BEGAN_UTC + self.cluster.clock.now + self.cluster["server1"].wall_offset

    def skip_hours(self, hours: float) -> None:
        """Set the time of day forward everywhere."""
        for agent in self.cluster.agents.values():
            agent.wall_offset += hours * 3600

    @property
    def leader(self) -> MemoryAgent:
        self.cluster.until(lambda: self.cluster.leader() is not None)
        return self.cluster.leader()

    def done(self, method: str, target: str, body: Any = b"", agent: MemoryAgent | None = None) -> Any:
        response = (agent or self.leader).ask(method, target, body)
        self.assertEqual(response.status, 200, response.text)
        return json.loads(response.body) if response.body else None

    def refused(self, method: str, target: str, body: Any = b"", agent: MemoryAgent | None = None) -> str:
        response = (agent or self.leader).ask(method, target, body)
        self.assertEqual(response.status, 500)
        self.log.append(response.text)
        return response.text

    def configure(self, agent: MemoryAgent | None = None, **changes: Any) -> None:
        self.done("PUT", CONFIGURATION, settings(**changes), agent)

    def root(self, agent: MemoryAgent | None = None) -> Any:
        """The active root."""
        return next(root for root in self.done("GET", "/v1/connect/ca/roots", agent=agent)["Roots"] if root["Active"])

    def assert_signs(self, *old_roots: Any, agent: MemoryAgent | None = None) -> str:
        """A new certificate is signed by the key that the active root names, and is valid under these roots too."""
        pem, active = self.done("GET", next(self.services), agent=agent)["CertPEM"], self.root(agent)
        for root in (active, *old_roots):
            verify(pem, root["RootCert"], self.now())
        self.assertEqual(authority_key_id(read_certificate(pem)), active["SigningKeyID"])
        return pem

    def assert_logged(self, text: str) -> None:
        self.assertIn(text, "\n".join(self.log))


def settings(**changes: Any) -> dict[str, Any]:
    return {"Provider": "vault", "Config": {**VAULT, **changes}}
