"""Vault becomes the certificate authority, and is left again, while requests flow."""

import os
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread

from tests import long_search
from tests.interop.dev_vault import dev_vault, unique
from tests.mesh.harness import Address, MeshTestCase, Service, examples


@contextmanager
def flowing(upstream: Address) -> Iterator[Counter[object]]:
    """Send requests, each on a new connection. The counter has their statuses and errors."""
    outcomes: Counter[object] = Counter()
    stop = Event()

    def send() -> None:
        while not stop.wait(0.01):
            try:
                outcomes[upstream.get("/").status] += 1
            except OSError as error:
                outcomes[repr(error)] += 1

    thread = Thread(target=send)
    thread.start()
    try:
        yield outcomes
    finally:
        stop.set()
        thread.join()


@long_search
class VaultTests(MeshTestCase):
    """The examples of docs/mesh/certificates.md."""

    def renew(self, service: Service) -> None:
        """Wait until its Envoy has only a certificate of the active root. The request cuts the agent's delay short."""

        def has_new_certificate() -> bool:
            agent = service.cluster.agent
            leaf = agent.call("GET", f"/v1/agent/connect/ca/leaf/{service.id}", token=service.token)
            signer = next(root for root in agent.call("GET", "/v1/connect/ca/roots")["Roots"] if root["Active"])
            loaded = service.envoy.admin.get("/certs").json()["certificates"]
            serials = {int(one["serial_number"], 16) for entry in loaded for one in entry["cert_chain"]}
            is_new = signer["IntermediateCerts"][0] in leaf["CertPEM"]
            return is_new and int(leaf["SerialNumber"].replace(":", ""), 16) in serials

        self.assertEventually(has_new_certificate, True)

    def test_switches(self) -> None:
        """
        No request between two sidecars fails while the CA changes to Vault and back to the built-in one, even while
        only one sidecar has its new certificate. Afterwards, the datacenter's CA is gone from Vault.
        """
        vault, prefix = dev_vault(), unique("mesh")
        set_up = examples("certificates.md", "Set up").replace("mesh-", f"{prefix}-")
        (leaving,) = (
            examples("certificates.md", "Leave Vault, or change the root").replace("mesh-", f"{prefix}-").files()
        )
        set_up = set_up.replace("https://vault.example.com:8200", vault.tls_url)
        set_up = set_up.replace("/etc/consul.d/vault-ca.pem", vault.files["ca_file"])
        _, policy, settings = set_up.files()
        (self.directory / f"{prefix}-ca.hcl").write_text(policy)
        _, write_policy, create_token, _, (set_config, shown) = set_up.commands()

        def run(words: list[str]) -> str:
            environment = {**os.environ, **vault.environment}
            return subprocess.run(
                words, cwd=self.directory, env=environment, capture_output=True, text=True, check=True
            ).stdout

        run(write_policy[0])
        (self.directory / "vault.json").write_text(settings.replace("TOKEN", run(create_token[0])))
        cluster = self.new_cluster()
        cluster.allow("web", "db")
        # No request may fail because an Envoy gets no CPU for some seconds.
        limits = dict.fromkeys(("local_connect_timeout_ms", "handshake_timeout_ms"), 60_000)
        cluster.write(Kind="proxy-defaults", Name="global", Config=limits)
        cluster.write(Kind="service-resolver", Name="db", ConnectTimeout="60s")
        db, web = cluster.service("db", "http"), cluster.service("web", upstreams=["db"])
        self.assertEventually(lambda: web.upstreams["db"].get("/").status, 200)
        with flowing(web.upstreams["db"]) as outcomes:

            def renew_all(*services: Service) -> None:
                for service in services:
                    self.renew(service)
                    enough = outcomes.total() + 10
                    self.assertEventually(lambda enough=enough: outcomes.total() >= enough, True)

            outcome = cluster.agent.command(*set_config[1:-1], str(self.directory / set_config[-1]))
            self.assertEqual((outcome.out.decode(), outcome.err), (shown, ""))
            renew_all(db, web)
            vault.call("PUT", f"sys/policies/acl/{prefix}-ca", policy=policy + leaving)
            cluster.agent.call("PUT", "/v1/connect/ca/configuration", {"Provider": "consul"})
            renew_all(web, db)
        self.assertEqual(set(outcomes), {200}, outcomes)
        self.assertEqual(vault.status("GET", f"{prefix}-dc1/ca/pem"), 404)
