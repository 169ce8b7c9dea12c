"""Vault, which keeps its data, its lock and its service in our cluster, and whose secrets engine makes tokens here."""

import json
import signal
from typing import Any

from tests import long_search
from tests.interop.discovering import needs
from tests.real.cluster import PATIENT, Cluster, ClusterAgent
from tests.real.process import Answer, Process, ProcessTestCase, fetch, own_address, until

CONFIGURATION = """
storage "consul" {{
  address          = "{agent}"
  consistency_mode = "strong"
}}
service_registration "consul" {{
  address = "{agent}"
}}
listener "tcp" {{
  address     = "{host}:{port}"
  tls_disable = true
}}
api_addr      = "http://{host}:{port}"
cluster_addr  = "https://{host}:{cluster_port}"
disable_mlock = true
"""
#: Statuses of C{sys/health}.
_ACTIVE, _STANDBY = 200, 429
#: In base64, almost as much as fits into a transaction.
LARGE = "x" * 380_000


class Vault:
    """
    A Vault server.

    @ivar host: its address.
    @ivar token: what requests carry.
    """

    def __init__(self, process: Process, host: str, port: int, token: str = "") -> None:
        self.process = process
        self.host = host
        self.token = token
        self._port = port

    def ask(self, method: str, path: str, **document: Any) -> Answer:
        """Send a request of its HTTP API."""
        body = json.dumps(document) if document else None
        return fetch(self.host, self._port, method, f"/v1/{path}", body, headers={"X-Vault-Token": self.token})

    def gives(self, status: int, method: str, path: str, **document: Any) -> Any:
        """Send a request until it has this status. @return: what was answered, decoded."""
        answer = until(
            lambda: found if (found := self.ask(method, path, **document)).status == status else None,
            lambda: f"{path} has not the status {status}:\n" + "\n".join(self.process.lines[-20:]),
        )
        return answer.json() if answer.body else None


@long_search
class VaultStorageTests(ProcessTestCase):
    """Two Vault servers, whose storage is a cluster of ours."""

    def setUp(self) -> None:
        needs("vault")
        super().setUp()
        self.cluster = Cluster(self.directory, clients=1, **PATIENT)
        self.addCleanup(self.cluster.stop)
        self.cluster.start()
        self.cluster.wait()

    def start(self, name: str) -> Vault:
        """Start a Vault server."""
        (host, port), agent = own_address(), f"{self.agent.host}:8500"
        file = self.directory / f"{name}.hcl"
        file.write_text(CONFIGURATION.format(agent=agent, host=host, port=port, cluster_port=own_address()[1]))
        return Vault(self.run_program("vault", "server", f"-config={file}"), host, port)

    @property
    def agent(self) -> ClusterAgent:
        """The agent that they use."""
        return self.cluster.agents[-1]

    def active(self) -> list[str]:
        """Addresses of the active server, in the catalog."""
        answer = self.agent.ask("GET", "/v1/health/service/vault?passing&tag=active")
        return [one["Service"]["Address"] for one in answer.json()]

    def test_takeover(self) -> None:
        """
        Secrets survive a killed leader of ours. When the active server is suspended and loses its lock, the standby
        takes over. The former one then steps down.
        """
        first, second = self.start("first"), self.start("second")
        keys = first.gives(200, "PUT", "sys/init", secret_shares=1, secret_threshold=1)
        first.token = second.token = keys["root_token"]
        for server, status in (first, _ACTIVE), (second, _STANDBY):
            server.gives(200, "PUT", "sys/unseal", key=keys["keys"][0])
            server.gives(status, "GET", "sys/health")
        self.comes(self.active, [first.host])
        first.gives(204, "POST", "sys/mounts/kept", type="kv")
        first.gives(204, "POST", "kept/large", value=LARGE)

        self.cluster.wait_for_leader().kill()
        first.gives(204, "POST", "kept/later", value="1")

        first.process.signal(signal.SIGSTOP)
        (lock,) = self.agent.ask("GET", "/v1/kv/vault/core/lock").json()
        self.agent.ask("PUT", f"/v1/kv/vault/core/lock?release={lock['Session']}&flags={lock['Flags']}")
        second.gives(_ACTIVE, "GET", "sys/health")
        for name, value in ("large", LARGE), ("later", "1"):
            self.assertEqual(second.gives(200, "GET", f"kept/{name}")["data"]["value"], value)
        first.process.signal(signal.SIGCONT)
        first.gives(_STANDBY, "GET", "sys/health")
        self.comes(self.active, [second.host])


@long_search
class VaultTokensTests(ProcessTestCase):
    """A Vault server that makes tokens of ours."""

    def setUp(self) -> None:
        needs("vault")
        super().setUp()
        host, port = own_address()
        self.address = f"{host}:{port}"
        self.started(
            addresses={"http": f"{host} unix://{self.socket_path}"},
            ports={"http": port},
            acl={"enabled": True, "default_policy": "deny"},
        )
        host, port = own_address()
        arguments = (f"-dev-listen-address={host}:{port}", "-dev-root-token-id=root", "-dev-no-store-token")
        self.vault = Vault(self.run_program("vault", "server", "-dev", *arguments), host, port, "root")

    def token(self, role: str) -> tuple[str, dict[str, str]]:
        """Let Vault make a token. @return: the ID of its lease, and the header with it."""
        made = self.vault.gives(200, "GET", f"consul/creds/{role}")
        return made["lease_id"], {"X-Consul-Token": made["data"]["token"]}

    def test_tokens(self) -> None:
        """Vault bootstraps access control. Its tokens have the policies of their role until their lease is revoked."""
        self.vault.gives(204, "POST", "sys/mounts/consul", type="consul")
        self.vault.gives(204, "POST", "consul/config/access", address=self.address)
        self.vault.gives(204, "POST", "consul/roles/operator", consul_policies=["global-management"])
        policy = {"Name": "app", "Rules": 'key_prefix "app/" { policy = "write" }'}
        written = self.ask("PUT", "/v1/acl/policy", json.dumps(policy), headers=self.token("operator")[1])
        self.assertEqual(written.status, 200, written.body)

        self.vault.gives(204, "POST", "consul/roles/app", consul_policies=["app"], service_identities=["web:dc1"])
        lease, token = self.token("app")

        def statuses() -> list[int]:
            web = json.dumps({"Name": "web"})
            return [
                self.ask("PUT", path, body, headers=token).status
                for path, body in (("/v1/kv/app/a", "1"), ("/v1/kv/b", "1"), ("/v1/agent/service/register", web))
            ]

        self.assertEqual(statuses(), [200, 403, 200])
        self.vault.gives(204, "PUT", "sys/leases/revoke", lease_id=lease, sync=True)
        self.assertEqual(statuses(), [403, 403, 403])
