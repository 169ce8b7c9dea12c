"""
A datacenter of ours whose primary is a real Consul server, which stops responding, is lost, or loses its disk.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
import os
import shutil
import signal
from collections.abc import Callable
from itertools import count
from typing import Any

from cryptography import x509

from tests.interop.consul.beside_consul import BesideConsul
from tests.real.process import COMMAND, Answer, until

_ROOT = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"
_TOKENS = {"initial_management": _ROOT, "agent": _ROOT, "replication": _ROOT, "default": _ROOT}
_ACL = {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": _TOKENS}
_SUSPECTED = "A server does not respond"


class ConsulPrimaryTestCase(BesideConsul):
    """Their C{dc2} is the primary. It has a token and a config entry, which our C{dc1} has copied."""

    ours = {"acl": _ACL, "primary_datacenter": "dc2"}
    theirs = {**ours, "server": True, "bootstrap": True, "datacenter": "dc2", "performance": {"raft_multiplier": 1}}

    def setUp(self) -> None:
        super().setUp()
        self.numbers = count()
        self.accessor = self.succeed(self.ask_them, "PUT", "acl/token", {})["AccessorID"]
        self.write_entry(self.ask_them, "web")
        self.until(self.has_copies)
        self.new_leaf(self.ask)

    def succeed(self, ask: Callable[..., Answer], method: str, path: str, body: object = None) -> Any:
        """Repeat a request until it succeeds, and return its JSON."""
        responses: list[Answer] = []

        def succeeds() -> bool:
            responses.append(ask(method, f"/v1/{path}", None if body is None else json.dumps(body)))
            return responses[-1].status == 200

        until(succeeds, lambda: f"{method} {path}: {responses[-1:]}\n{self.our_process.output}")
        return responses[-1].json()

    def write_entry(self, ask: Callable[..., Answer], name: str) -> None:
        """Write the defaults of a service."""
        self.succeed(ask, "PUT", "config", {"Kind": "service-defaults", "Name": name})

    def has_copies(self) -> bool:
        """Whether our server has the token and the config entry."""
        tokens, entry = self.ask("GET", "/v1/acl/tokens"), self.ask("GET", "/v1/config/service-defaults/web")
        return entry.status == 200 and self.accessor.encode() in tokens.body

    def new_leaf(self, ask: Callable[..., Answer]) -> list[x509.Certificate]:
        """The certificate of another service, with its intermediates."""
        leaf = self.succeed(ask, "GET", f"agent/connect/ca/leaf/service{next(self.numbers)}")
        return x509.load_pem_x509_certificates(leaf["CertPEM"].encode())


class SilentConsulTests(ConsulPrimaryTestCase):
    """Our pings tell a silent Consul server from one that has nothing to say."""

    def test_stopped(self) -> None:
        """
        While the Consul server of another datacenter is suspended, calls to it fail with that datacenter's name, and
        local calls work. Calls to it succeed again once it resumes.
        """
        self.their_process.signal(signal.SIGSTOP)
        # Its other threads go on serving until one of them has handled the signal.
        os.waitid(os.P_PID, self.their_process.popen.pid, os.WSTOPPED | os.WNOWAIT)
        response = self.ask("GET", "/v1/catalog/nodes?dc=dc2")
        self.assertEqual(response.status, 500)
        self.assertIn(b'no server currently reachable: datacenter "dc2"', response.body)
        self.our_process.wait_for(_SUSPECTED)
        self.put("local", "value")
        self.new_leaf(self.ask)
        self.their_process.signal(signal.SIGCONT)
        self.assertEqual(self.succeed(self.ask, "GET", "catalog/nodes?dc=dc2")[0]["Node"], "theirs")

    def test_idle(self) -> None:
        """
        A blocking query to another datacenter waits its full eight seconds, and that server is not suspected of having
        failed.
        """
        self.succeed(self.ask, "PUT", "kv/key?dc=dc2", 1)
        index = self.ask("GET", "/v1/kv/key?dc=dc2").index
        response = self.ask("GET", f"/v1/kv/key?dc=dc2&index={index}&wait=8s")
        self.assertEqual((response.status, response.index), (200, index))
        self.assertNotIn(_SUSPECTED, self.our_process.output)


class LostConsulTests(ConsulPrimaryTestCase):
    """Our datacenter replaces theirs as the primary."""

    def test_promotion(self) -> None:
        """
        Our promoted datacenter keeps the trust domain, the old root and the copies, and signs with a new root. Consul
        can follow it.
        """
        before = self.succeed(self.ask, "GET", "connect/ca/roots")
        self.their_process.kill()
        self.stopped(self.our_process)
        self.start_ours(primary_datacenter="dc1")
        self.new_leaf(self.ask)
        self.until(lambda: self.succeed(self.ask, "GET", "connect/ca/roots")["ActiveRootID"] != before["ActiveRootID"])
        after = self.succeed(self.ask, "GET", "connect/ca/roots")
        roots = {root["ID"]: x509.load_pem_x509_certificate(root["RootCert"].encode()) for root in after["Roots"]}
        self.assertEqual(after["TrustDomain"], before["TrustDomain"])
        self.assertEqual(set(roots), {before["ActiveRootID"], after["ActiveRootID"]})
        new_root = roots[after["ActiveRootID"]]
        self.new_leaf(self.ask)[0].verify_directly_issued_by(new_root)
        self.assertTrue(self.has_copies())
        accessor = self.succeed(self.ask, "PUT", "acl/token", {})["AccessorID"]

        self.start_theirs(primary_datacenter="dc1")
        self.until(lambda: accessor.encode() in self.ask_them("GET", "/v1/acl/tokens").body)
        self.until(lambda: any(one.issuer == new_root.subject for one in self.new_leaf(self.ask_them)))


class WipedConsulTests(ConsulPrimaryTestCase):
    """Their server returns with an empty disk, and accepts the same replication token."""

    def is_paused(self) -> bool:
        """Whether our replication is paused."""
        return bool(self.succeed(self.ask, "GET", "acl/replication").get("Paused"))

    def wipe(self) -> None:
        """Start their server as a new cluster with another config entry, and see that replication pauses."""
        self.their_process.kill()
        shutil.rmtree(self.directory / "theirs")
        self.start_theirs()
        self.write_entry(self.ask_them, "of-the-empty-cluster")
        self.until(self.is_paused)
        self.assertTrue(self.has_copies())

    def test_confirmed(self) -> None:
        """After an operator's confirmation, the new cluster's data replaces the copies."""
        self.wipe()
        words = f"operator datacenter confirm-primary -yes -token {_ROOT} -http-addr unix://{self.socket_path}"
        command = self.run_program(*COMMAND, *words.split())
        self.assertEqual(command.wait(), 0, command.output)
        self.succeed(self.ask, "GET", "config/service-defaults/of-the-empty-cluster")
        self.until(lambda: not self.has_copies())

    def test_restored(self) -> None:
        """
        After the primary datacenter is wiped, our secondary keeps its CA root. When the primary's snapshot is restored,
        replication resumes, and the earlier copies are still there.
        """
        snapshot = self.ask_them("GET", "/v1/snapshot").body
        roots = self.succeed(self.ask, "GET", "connect/ca/roots")
        self.wipe()
        self.assertEqual(self.succeed(self.ask, "GET", "connect/ca/roots")["ActiveRootID"], roots["ActiveRootID"])

        self.assertEqual(self.ask_them("PUT", "/v1/snapshot", snapshot).status, 200)
        self.write_entry(self.ask_them, "later")
        self.until(lambda: not self.is_paused())
        self.succeed(self.ask, "GET", "config/service-defaults/later")
        entries = self.succeed(self.ask, "GET", "config/service-defaults")
        self.assertEqual({entry["Name"] for entry in entries}, {"web", "later"})
        self.assertTrue(self.has_copies())
