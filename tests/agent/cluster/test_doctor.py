"""C{txconsul operator doctor} in whole clusters: each test injects a fault, which is named with its figure."""

import json
import re
from pathlib import Path
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.cli.invoking import Outcome, invoke
from tests.net.tls.issued import CA, SERVER, authority, certificate_pem, key_pem
from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"


@slow
class DoctorTests(SynchronousTestCase):
    """Three servers and a client agent."""

    def start(self, **configuration: Any) -> MemoryCluster:
        """Start the cluster, and let it settle."""
        cluster = MemoryCluster(3, 1, configuration=configuration).start()
        self.addCleanup(cluster.stop)
        cluster.advance(60)
        return cluster

    def examine(self, agent: MemoryAgent, *flags: str) -> Outcome:
        """Run the command with an agent."""
        return invoke("operator", "doctor", *flags, agent=Connected(agent))

    def assertFinds(self, agent: MemoryAgent, *expected: tuple[str, str]) -> None:
        """Exactly these kinds of trouble are found, and each cause contains its text."""
        found = agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or []
        self.assertEqual([one["Problem"] for one in found], [problem for problem, _ in expected], found)
        for one, (_, text) in zip(found, expected, strict=True):
            self.assertIn(text, one["Cause"])
        outcome = self.examine(agent)
        self.assertEqual((outcome.status, outcome.err), (2, ""))

    def test_healthy(self) -> None:
        """A healthy cluster gets no complaint, whichever agent is asked."""
        cluster = self.start()
        for agent in cluster.agents.values():
            outcome = self.examine(agent)
            self.assertEqual(outcome.status, 0, outcome)
            self.assertIn(b"Nothing is wrong. Examined: " + agent.name.encode(), outcome.out)
            for server in cluster.servers:
                self.assertIn(server.name.encode(), outcome.out)
            self.assertIn(b"Checked:\n- quorum, leader and 3 servers\n- gossip status of client agents\n", outcome.out)
            self.assertIn(b"Not checked:\n- backups: the leader has no snapshot_agent", outcome.out)

    def test_slowDisk(self) -> None:
        """The doctor names a server whose disk syncs take 400 ms, and shows the duration."""
        cluster = self.start()
        slow = next(server for server in cluster.servers if not server.leads)
        slow.disk.sync_seconds = lambda: 0.4
        for number in range(20):
            cluster["server1"].ask("PUT", "/v1/kv/a", str(number))
            cluster.advance(1)
        self.assertFinds(cluster["client1"], ("slow-disk", f"The disk of {slow.name} is slow"))
        took = re.search(rb"(\d+) ms or more", self.examine(cluster["client1"]).out)
        assert took is not None
        self.assertGreaterEqual(int(took[1]), 400)

    def test_fullDisk(self) -> None:
        """The doctor names a server whose disk is full."""
        cluster = self.start()
        full = next(server for server in cluster.servers if not server.leads)
        full.disk.full = True
        cluster["server1"].ask("PUT", "/v1/kv/a", "1")
        cluster.advance(5)
        self.assertFinds(cluster["client1"], ("full-disk", f"The disk of {full.name} is full"))

    def test_lostQuorum(self) -> None:
        """
        With two of three servers down, the doctor reports the lost quorum at the last server and at a client agent.
        """
        cluster = self.start()
        cluster["server2"].kill()
        cluster["server3"].kill(silent=True)
        cluster.advance(60)
        for agent in (cluster["server1"], cluster["client1"]):
            self.assertFinds(agent, ("lost-quorum", "1 of 3 voting servers answer, and 2 are needed"))
        self.assertIn(b"server2 (10.0.0.2:8300)", self.examine(cluster["server1"]).out)

    def test_serverDown(self) -> None:
        """The doctor reports one failed server of three, with its address, while autopilot does not remove it."""
        cluster = self.start(autopilot={"cleanup_dead_servers": False})
        cluster["server3"].kill()
        cluster.advance(60)
        self.assertFinds(cluster["client1"], ("server-down", "Server server3 (10.0.0.3:8300) has failed"))

    def test_justKilled(self) -> None:
        """A server that was just killed gives only the finding C{server-down}, even before gossip has noticed."""
        cluster = self.start()
        killed = next(server for server in cluster.servers if not server.leads)
        killed.kill()
        self.assertFinds(cluster["client1"], ("server-down", f"Server {killed.name} ({killed.address}:8300) does not"))

    def test_clockSkew(self) -> None:
        """The doctor names a server whose clock is 900 seconds ahead."""
        cluster = self.start()
        cluster["server2"].wall_offset = 900.0
        self.assertFinds(cluster["client1"], ("clock-skew", "The clock of server2 is 900.0 s ahead of that of"))

    def test_blockedUDP(self) -> None:
        """The doctor reports UDP that is blocked between two servers, until the block is removed."""
        cluster = self.start()
        cluster.wire.block("server1", "server2", "UDP", 8301)
        cluster.advance(120)
        found = cluster["server1"].ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertEqual({one["Problem"] for one in found}, {"blocked-udp"})
        self.assertIn("UDP is blocked between server1 and server2", found[0]["Cause"])
        cluster.mend()
        cluster.advance(30)
        self.assertEqual(self.examine(cluster["server1"]).status, 0)

    def test_closedPort(self) -> None:
        """
        The doctor names both servers, the port and its purpose when a firewall drops TCP connections from one server to
        another.
        """
        for port, purpose in ((8300, "server RPC"), (8301, "gossip")):
            cluster = self.start()
            cluster.wire.block("server1", "server2", "TCP", port)
            text = f"server1 cannot connect to server2 at TCP 10.0.0.2:{port} ({purpose}): no response within 2 s"
            self.assertFinds(cluster["client1"], ("closed-port", text))

    def test_certificates(self) -> None:
        """
        The doctor reports the certificates for other agents and for HTTPS five hours before they expire, but not twenty
        hours before.
        """
        files = {}
        for name, data in (
            ("ca_file", certificate_pem(CA[0])),
            ("cert_file", certificate_pem(SERVER[0])),
            ("key_file", key_pem(SERVER[1])),
        ):
            files[name] = self.mktemp()
            Path(files[name]).parent.mkdir(parents=True, exist_ok=True)
            Path(files[name]).write_bytes(data)
        cluster = self.start(
            ports={"https": 8501, "serf_wan": -1},
            tls={"defaults": files, "internal_rpc": {"verify_incoming": True, "verify_outgoing": True}},
        )
        end = SERVER[0].not_valid_after_utc.timestamp()

        def let(seconds: float) -> None:
            """Set all clocks to so many seconds before the end."""
            cluster.advance(SHARED_SECONDS)
            for agent in cluster.agents.values():
                agent.wall_offset = end - seconds - BEGAN_UTC - cluster.clock.now

        let(20 * 3600)
        cluster.advance(5)  # the client agent withdraws its report that the certificates are not yet valid
        self.assertEqual(self.examine(cluster["client1"]).status, 0)
        let(5.5 * 3600)
        found = cluster["client1"].ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertEqual({one["Problem"] for one in found}, {"expiring-certificate"})
        causes = {one["Cause"] for one in found}
        for purpose in ("certificate for other agents", "HTTPS certificate"):
            self.assertIn(f"The {purpose} of client1, server1, server2, server3 expires in 5 hours.", causes)

    def test_listenerAuthorities(self) -> None:
        """
        The doctor reports the expired CA certificates of HTTPS and gRPC, and says that their clients cannot connect.
        """
        folder, tls = Path(self.mktemp()), {}
        folder.mkdir(parents=True)
        for name in ("https", "grpc"):
            issuer = authority(f"{name}-authority")
            certificate, key = authority("localhost", issuer)
            files = {"ca_file": certificate_pem(issuer[0]), "cert_file": certificate_pem(certificate)}
            files["key_file"] = key_pem(key)
            for setting, data in files.items():
                (folder / f"{name}-{setting}").write_bytes(data)
            tls[name] = {setting: str(folder / f"{name}-{setting}") for setting in files}
        ports = {"https": 8501, "grpc_tls": 8503, "serf_wan": -1}
        with MemoryCluster(configuration={"ports": ports, "tls": tls}) as cluster:
            server = cluster["server1"]
            server.wall_offset = certificate.not_valid_after_utc.timestamp() + 7200 - BEGAN_UTC
            text = " ".join(self.examine(server).out.decode().split())
        for protocol in ("HTTPS", "gRPC"):
            self.assertIn(f"The certificate of the {protocol} authority at server1 expired 2 hours ago.", text)
            self.assertIn(f"Without it, {protocol} clients cannot connect", text)

    def test_oddName(self) -> None:
        """
        The doctor replaces control characters in a member's name, and quotes the name in the command that it suggests.
        """
        cluster = self.start()
        odd = cluster.add(server=False)
        odd.configuration["node_name"] = "a; echo b\x1b[2J"
        odd.start()
        cluster.advance(5)
        odd.kill()
        cluster.advance(60)
        out = self.examine(cluster["client1"]).out.decode()
        self.assertIn("force-leave 'a; echo b?[2J'\n", out)
        self.assertNotIn("\x1b", out)
        self.assertRegex(out, r"Since [-0-9]+ [:0-9]+ UTC, for \d+s\.")

    def test_meshAuthority(self) -> None:
        """The doctor reports the service mesh's root certificate as expired once the clocks are ten years ahead."""
        cluster = self.start(connect={"enabled": True})
        self.assertEqual(self.examine(cluster["client1"]).status, 0)
        for agent in cluster.agents.values():
            agent.wall_offset = 3660 * 86400.0
        cluster.advance(SHARED_SECONDS)
        text = "The root certificate of the service mesh expired "
        self.assertFinds(cluster["client1"], ("expiring-certificate", text))

    def test_missingPermission(self) -> None:
        """
        The doctor reports an agent that may not register its node. The command also says if its own token lacks
        C{operator:read} or does not exist.
        """
        cluster = self.start(acl={"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT}})
        outcome = self.examine(cluster["client1"], f"-token={ROOT}")
        self.assertEqual(outcome.status, 2)
        text = " ".join(outcome.out.decode().split())
        self.assertIn("client1 may not write node=client1 to the catalog: Permission denied", text)
        self.assertIn("lacks permission 'node:write'", text)
        outcome = self.examine(cluster["client1"])
        self.assertEqual(outcome.status, 2)
        self.assertIn(b"lacks the permission operator:read", outcome.out)
        outcome = self.examine(cluster["client1"], "-token=44444444-2222-3333-4444-555555555555")
        self.assertEqual(outcome.status, 2)
        self.assertIn(b"The token of this command does not exist", outcome.out)
        self.assertEqual(cluster["server1"].ask("GET", "/v1/txconsul/requests").status, 403)

    def test_requests(self) -> None:
        """
        C{/v1/txconsul/requests} counts the requests and blocking queries of an endpoint for the given seconds, and then
        stops counting. Invalid durations are refused, and C{top -once} prints a table.
        """
        cluster = self.start()
        server = cluster["server1"]
        server.ask("PUT", "/v1/kv/a", "1")
        index = server.ask("GET", "/v1/kv/a").index
        watch = server.request("GET", f"/v1/kv/a?index={index}")
        cluster.advance(1)
        counting = server.request("GET", "/v1/txconsul/requests?seconds=2")
        cluster.advance(0.5)
        for _ in range(3):
            server.ask("GET", "/v1/kv/a?raw")
        counts = json.loads(cluster.result(counting).text)
        self.assertEqual(counts["Seconds"], 2)
        (row,) = counts["Requests"]
        self.assertEqual((row["Endpoint"], row["Requests"], row["Blocking"]), ("GET /v1/kv/", 3, 1))
        self.assertGreater(row["CPUTime"], 0)
        assert server.agent is not None
        http = server.agent.listeners._http
        assert http is not None
        self.assertIs(http.application, server.agent._serving.api)
        watch.addErrback(lambda reason: reason.trap(CancelledError))
        watch.cancel()
        for bad in ("0", "61", "x", "1.5", "-1"):
            self.assertEqual(server.ask("GET", f"/v1/txconsul/requests?seconds={bad}").status, 400)
        outcome = invoke("top", "-once", agent=Connected(server))
        self.assertEqual(outcome.status, 0, outcome)
        self.assertIn(b"Endpoint", outcome.out)
