"""
The diagnosis as the UI's overview polls it during outages: at a client agent, with TLS, and with access control that
denies by default.
"""

import gc
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from twisted.logger import LogEvent, LogLevel, formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from tests.net.tls.issued import CA, SERVER, certificate_pem, key_pem
from txconsul.agent.server.stores import Stores
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.features.doctor.reports.member_history import FILE_NAME
from txconsul.metrics.jobs import Job
from txconsul.testing import MemoryAgent, MemoryCluster, memory_agent
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
ACL = {
    "enabled": True,
    "default_policy": "deny",
    "enable_token_replication": True,
    "tokens": {"initial_management": ROOT, "agent": ROOT, "replication": ROOT},
}
KEY = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="
PATH = "/v1/txconsul/diagnosis"
#: The longest time for a response, and for a finding to come or go.
RESPONSE_SECONDS, NOTICE_SECONDS = 5.1, 30.0
#: The longest pause between two updates of an agent's coordinates. A failed update is a finding until the next one.
COORDINATES_SECONDS = 30.0

Diagnosis = dict[str, Any]


def problems(diagnosis: Diagnosis) -> list[str]:
    """The kinds of the findings."""
    return [finding["Problem"] for finding in diagnosis["Findings"]]


class OutageTestCase(SynchronousTestCase):
    """A cluster, and the tools to watch it."""

    def start(self, servers: int = 3, clients: int = 1, datacenters: Sequence[str] = ("dc1",), **more: Any) -> None:
        """Start the cluster, and let it settle."""
        folder = Path(self.mktemp())
        folder.mkdir(parents=True)
        files = {"ca_file": certificate_pem(CA[0]), "cert_file": certificate_pem(SERVER[0])}
        files["key_file"] = key_pem(SERVER[1])
        for name, data in files.items():
            (folder / name).write_bytes(data)
        tls = {name: str(folder / name) for name in files} | {"verify_incoming": True, "verify_outgoing": True}
        configuration = {"acl": ACL, "tls": {"internal_rpc": tls}, "primary_datacenter": "dc1", **more}
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration)
        self.addCleanup(self.cluster.stop)
        for agent in self.cluster.agents.values():
            agent.wall_offset = SERVER[0].not_valid_before_utc.timestamp() - BEGAN_UTC
        self.cluster.start().advance(15)
        self.client = self.cluster["client1"]

    @property
    def leader(self) -> MemoryAgent:
        """That of dc1."""
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    @property
    def followers(self) -> list[MemoryAgent]:
        """The other servers that run."""
        return [server for server in self.cluster.servers if server.is_up and not server.leads]

    def put(self, path: str, body: Any = b"", agent: MemoryAgent | None = None, method: str = "PUT") -> Any:
        """Write with the management token."""
        response = (agent or self.leader).ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.text)
        return response.json() if response.text else None

    def add(self, *, read_replica: bool = False) -> MemoryAgent:
        """Start another server, and let it settle."""
        new = self.cluster.add(read_replica=read_replica)
        new.wall_offset = self.client.wall_offset
        new.start()
        self.cluster.advance(25)
        return new

    def new_token(self, rules: str = 'operator = "read"', **fields: Any) -> str:
        """A token that the client agent has not cached."""
        policy = self.put("acl/policy", {"Name": f"p{self.cluster.clock.now}".replace(".", "-"), "Rules": rules})
        token = self.put("acl/token", {"Policies": [{"ID": policy["ID"]}], **fields})
        self.cluster.advance(1)
        return str(token["SecretID"])

    def status(self, token: str, query: str = "") -> int:
        """The status of a request."""
        return self.client.ask("GET", PATH + query, b"", {"X-Consul-Token": token}).status

    def diagnosis(self, token: str = ROOT, query: str = "", seconds: float = RESPONSE_SECONDS) -> Diagnosis:
        """Ask the client agent, which must respond in time."""
        started = self.cluster.clock.now
        response = self.client.ask("GET", PATH + query, b"", {"X-Consul-Token": token})
        self.assertEqual(response.status, 200, response.text)
        self.assertLess(self.cluster.clock.now - started, seconds)
        diagnosis: Diagnosis = response.json()
        return diagnosis

    def watch(self, seconds: float = NOTICE_SECONDS, token: str = ROOT) -> list[list[str]]:
        """Poll for some time. @return: the problems, once for each change."""
        seen: list[list[str]] = []
        end = self.cluster.clock.now + seconds
        while self.cluster.clock.now < end:
            found = problems(self.diagnosis(token))
            if [found] != seen[-1:]:
                seen.append(found)
            self.cluster.advance(SHARED_SECONDS)
        return seen


@long_search
class ServerTests(OutageTestCase):
    """Servers fail, and come back."""

    def test_summary(self) -> None:
        """A healthy cluster shows its servers and certificates."""
        self.start()
        diagnosis = self.diagnosis()
        summary = diagnosis["Summary"]
        self.assertEqual((problems(diagnosis), diagnosis["Agent"], diagnosis["Limited"]), ([], "client1", False))
        self.assertEqual((summary["Leader"], summary["FailureTolerance"]), (self.leader.name, 1))
        for server, row in zip(self.cluster.servers, summary["Servers"], strict=True):
            self.assertEqual(
                (row["Name"], row["ID"], row["Role"], row["Healthy"]),
                (server.name, server.node_id, "leader" if server.leads else "voter", True),
            )
            self.assertRegex(row["Version"], r"^txconsul \d")
            self.assertLess(row["LastContact"], 2e9)
        self.assertEqual(
            {row["Name"]: len(row["Nodes"]) for row in summary["Certificates"]},
            {
                "certificate for other agents": 4,
                "certificate of the agents' authority": 4,
                "root certificate of the service mesh": 3,
            },
        )

    def test_killedLeader(self) -> None:
        """
        A killed leader is reported without a gap: first as down and then as removed, also after another election, until
        it is back.
        """
        self.start()
        killed = self.leader
        killed.kill()
        seen = self.watch(45)
        self.assertEqual(seen[-1], ["removed-server"])
        self.assertTrue(all({"server-down", "removed-server"} & {*found} for found in seen), seen)
        diagnosis = self.diagnosis()
        (finding,), row = diagnosis["Findings"], diagnosis["Summary"]["Servers"][-1]
        self.assertEqual((finding["Subject"], finding["Severity"]), (killed.name, "critical"))
        self.assertEqual((row["Name"], row["Role"]), (killed.name, "removed"))
        self.assertLess(finding["Since"], row["FailedAt"], "the doctor has seen it before gossip")
        self.assertGreaterEqual(row["RemovedAt"], row["FailedAt"])
        self.leader.ask("POST", "/v1/operator/raft/transfer-leader", b"", {"X-Consul-Token": ROOT})
        self.cluster.advance(5)
        self.assertEqual(self.diagnosis()["Findings"], [finding])
        killed.start()
        self.assertEqual(self.watch()[-1], [])

    def test_forceLeave(self) -> None:
        """
        C{force-leave} ends the finding about a removed server even if gossip has forgotten it, which leaves only
        C{two-voters}. A second C{force-leave} fails.
        """
        self.start()
        killed = self.followers[0]
        killed.kill()
        self.cluster.advance(40)
        self.assertEqual(problems(self.diagnosis()), ["removed-server"])
        for agent in (self.client, self.leader, *self.followers):
            assert agent.agent is not None
            agent.agent.pools.lan.core.members.erase(killed.name)
        self.put(f"agent/force-leave/{killed.name}", agent=self.client)
        self.assertEqual(self.watch(5)[-1], ["two-voters"])
        response = self.client.ask("PUT", f"/v1/agent/force-leave/{killed.name}", b"", {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 500)

    def test_prune(self) -> None:
        """C{force-leave -prune} ends the finding by gossip alone, as from an agent of Consul."""
        self.start()
        killed = self.followers[0]
        killed.kill()
        self.cluster.advance(40)
        self.assertEqual(problems(self.diagnosis()), ["removed-server"])
        assert self.client.agent is not None
        self.cluster.result(self.client.agent.pools.force_leave(killed.name, prune=True))
        self.assertEqual(self.watch(5)[-1], ["two-voters"])

    def test_forceLeaveFirst(self) -> None:
        """A failed server that the operator removes with C{force-leave} is not reported as C{removed-server}."""
        self.start(autopilot={"cleanup_dead_servers": False})
        killed = self.followers[0]
        killed.kill()
        self.assertEqual(self.watch(20), [["server-down"]])
        self.put(f"agent/force-leave/{killed.name}", agent=self.client)
        self.assertEqual(self.watch(10)[-1], ["two-voters"])

    def test_replaced(self) -> None:
        """
        A new server ends the finding about a removed one. When the new server leaves gracefully, only C{two-voters} is
        reported.
        """
        self.start()
        self.followers[0].kill()
        self.cluster.advance(40)
        new = self.cluster.add()
        new.wall_offset = self.client.wall_offset
        new.start()
        self.assertEqual(self.watch()[-2:], [["removed-server"], []])
        self.put("agent/leave", agent=new)
        self.cluster.advance(20)
        self.assertEqual(problems(self.diagnosis()), ["two-voters"])

    def test_successorFirst(self) -> None:
        """
        A failed server is not reported as removed if its replacement was added beforehand. The next server that fails
        is reported.
        """
        self.start()
        old = self.followers
        self.add()
        for server, expected in zip(old, ([], ["removed-server"]), strict=True):
            server.kill()
            self.cluster.advance(40)
            self.assertEqual(problems(self.diagnosis()), expected)

    def test_readReplica(self) -> None:
        """A lost read replica is only a warning. Another one replaces it, but a new voter does not."""
        self.start(1)
        self.add(read_replica=True).kill()
        self.cluster.advance(40)
        (finding,) = self.diagnosis()["Findings"]
        self.assertEqual((finding["Title"][:21], finding["Severity"]), ("Read replica replica1", "warning"))
        self.add()
        self.assertEqual(problems(self.diagnosis()), ["removed-server", "two-voters"])
        self.add(read_replica=True)
        self.assertEqual(problems(self.diagnosis()), ["two-voters"])

    def test_allRestarted(self) -> None:
        """
        The finding about a removed server survives a restart of all other agents, even if one server's file is damaged.
        C{force-leave} deletes the file.
        """
        root = Path(self.mktemp()).absolute()

        def stores(**fields: Any) -> Stores:
            (root / fields["node_id"]).mkdir(parents=True, exist_ok=True)
            return Stores(**{**fields, "serf": str(root / fields["node_id"])})

        self.patch(memory_agent, "Stores", stores)
        self.start()
        killed = self.followers[0]
        killed.kill()
        self.cluster.advance(40)
        (finding,) = self.diagnosis()["Findings"]
        others = [self.leader, *self.followers]
        for agent in (*others, self.client):
            agent.kill()
        (root / others[0].node_id / FILE_NAME).write_text("[{")
        for agent in (*others, self.client):
            agent.start()
        self.cluster.advance(30)
        self.assertEqual(self.diagnosis()["Findings"], [finding])
        self.put(f"agent/force-leave/{killed.name}", agent=self.client)
        self.assertFalse((root / others[1].node_id / FILE_NAME).exists())

    def test_paused(self) -> None:
        """
        If the server that a client agent uses is paused, a token that is not cached still gets a diagnosis, which names
        that server until it resumes.
        """
        self.start()
        token = self.new_token()
        assert self.client.agent is not None
        paused = self.cluster[self.client.agent.routing.router.reader(True).name]
        paused.pause(20)
        first = self.diagnosis(token)
        self.assertIn(("server-down", paused.name), [(one["Problem"], one.get("Subject")) for one in first["Findings"]])
        self.assertNotIn([], self.watch(12, token))
        self.assertEqual(self.watch(40, token)[-1], [])

    def test_cancelledReport(self) -> None:
        """Cancelling an agent's report while it probes a silent server logs no error."""
        self.start()
        self.followers[0].kill(silent=True)
        self.leader.agent.server.context.agent.examiner.report(ALLOW_ALL).cancel()
        self.cluster.advance(5)
        gc.collect()
        self.assertEqual(self.flushLoggedErrors(), [])

    def test_lostQuorum(self) -> None:
        """
        The finding C{lost-quorum} stays throughout an outage of two servers, even for a token that is not cached, and
        ends when they return.
        """
        self.start()
        old, new = self.new_token(), self.new_token()
        self.diagnosis(old)
        killed = [self.leader, self.followers[0]]
        killed[0].kill(silent=True)
        killed[1].kill()
        seen = self.watch(45, old)
        self.assertEqual(seen[seen.index(["lost-quorum"]) :], [["lost-quorum"]])
        diagnosis = self.diagnosis(new)
        self.assertIn("Since", diagnosis["Findings"][0])
        self.assertEqual((diagnosis["Summary"]["Leader"], diagnosis["Summary"]["FailureTolerance"]), ("", 0))
        self.assertIn("backups, replication and cluster peers: there is no leader", diagnosis["NotChecked"])
        for server in killed:
            server.start()
        self.assertEqual(self.watch(45)[-1], [])

    def test_allDown(self) -> None:
        """A cached token still gets the diagnosis. Others learn only that no server responds."""
        self.start()
        old, new = self.new_token(), self.new_token()
        self.diagnosis(old)
        self.cluster.advance(31)
        for server in self.cluster.servers:
            server.kill(silent=True)
        for _ in range(4):
            limited = self.diagnosis(new)
            self.assertEqual((limited["Limited"], problems(limited)), (True, ["no-servers"]))
            self.assertNotRegex(str(limited), r"server\d|client\d|10\.0")
            full = self.diagnosis(old)
            self.assertEqual((full["Limited"], problems(full)), (False, ["no-servers"]))
            self.assertIs(full["Summary"]["FailureTolerance"], None)
            self.cluster.advance(5)
        self.cluster["server1"].start()
        self.cluster.advance(10)
        self.assertEqual(problems(self.diagnosis(new)), ["no-leader"])
        self.assertIn("1 of 3 voting servers answer", self.diagnosis(old)["Findings"][0]["Cause"])
        for server in self.cluster.servers[1:]:
            server.start()
        self.assertEqual(self.watch(NOTICE_SECONDS + COORDINATES_SECONDS, new)[-1], [])

    def test_downPolicyDeny(self) -> None:
        """
        With C{down_policy = "deny"}, a token whose cache entry has expired gets only a limited diagnosis while the
        server is down.
        """
        self.start(1, acl={**ACL, "down_policy": "deny"})
        token = self.new_token()
        self.assertFalse(self.diagnosis(token)["Limited"])
        self.leader.kill()
        self.cluster.advance(31)
        self.assertTrue(self.diagnosis(token)["Limited"])


@slow
class ClientTests(OutageTestCase):
    """Client agents fail."""

    @slow
    def test_paused(self) -> None:
        """A paused client is named to those who may read its node, and only counted for others."""
        self.start(3, 2)
        blind = self.new_token()
        self.cluster["client2"].pause(40)
        self.assertEqual(self.watch(), [[], ["failed-node"]])
        (finding,) = self.diagnosis()["Findings"]
        self.assertEqual((finding["Subject"], finding["Area"], "Since" in finding), ("client2", "nodes", True))
        hidden = self.diagnosis(blind)
        self.assertEqual(problems(hidden), ["failed-node"])
        self.assertNotIn("client2", str(hidden))
        self.assertEqual(self.watch(), [["failed-node"], []])

    def test_left(self) -> None:
        """A client that has left is no finding."""
        self.start(1, 2)
        self.put("agent/leave", agent=self.cluster["client2"])
        self.assertEqual(self.watch(15), [[]])


@slow
class JobTests(OutageTestCase):
    """Jobs of the leader fail, and are repaired."""

    def test_backup(self) -> None:
        """
        While the backup directory is missing, the doctor reports a critical failing job with the error and a stable
        start time. The finding ends when the directory is back.
        """
        folder = Path(self.mktemp()).absolute()
        folder.mkdir(parents=True)
        self.start(snapshot_agent={"snapshot": {"interval": "10s"}, "local_storage": {"path": str(folder)}})
        self.assertIn("backups", self.diagnosis()["Checked"])
        away = folder.rename(folder.with_name("away"))
        self.assertEqual(self.watch(), [[], ["failing-job"]])
        diagnosis = self.diagnosis()
        (finding,) = diagnosis["Findings"]
        self.assertEqual((finding["Area"], finding["Job"], finding["Severity"]), ("backups", "backup", "critical"))
        self.assertIn("No such file or directory", finding["Cause"])
        (job,) = [job for job in diagnosis["Summary"]["Jobs"] if job["Name"] == "backup"]
        self.assertEqual((job["Node"], job["State"]), (self.leader.name, "failing"))
        self.cluster.advance(3)
        self.assertEqual(self.diagnosis()["Findings"][0]["Since"], finding["Since"])
        away.rename(folder)
        self.assertEqual(self.watch(), [["failing-job"], []])

    def test_serviceName(self) -> None:
        """The error of a service's certificate is shown only to those who may read all services."""
        self.start(1)
        blind, job = self.new_token(), Job("leaf_certificates", self.cluster.clock.seconds)
        job.failed('lacks permission service:write on "hush"', lasting=True)
        assert self.client.agent is not None
        self.patch(self.client.agent.job_registry, "_jobs", lambda: [job])
        self.cluster.advance(15)
        self.assertIn("hush", self.diagnosis()["Findings"][0]["Cause"])
        hidden = self.diagnosis(blind)
        self.assertEqual(problems(hidden), ["failing-job"])
        self.assertNotIn("hush", str(hidden))

    def test_peer(self) -> None:
        """
        The doctor reports a failing job while a cluster peer is down or cannot store updates. A token without
        C{peering:read} does not see the peer's name.
        """
        self.start(1, 1, ("dc1", "dc2"), encrypt=KEY, retry_join_wan=[], primary_datacenter="")
        blind, peer = self.new_token('operator = "read" peering = "deny"'), self.cluster["dc2-server1"]
        token = self.put("peering/token", {"PeerName": "hush"}, method="POST")["PeeringToken"]
        self.put("peering/establish", {"PeerName": "one", "PeeringToken": token}, peer, "POST")
        self.assertEqual(self.watch(5), [[]])
        peer.kill()
        self.assertEqual(self.watch(), [[], ["failing-job"]])
        (finding,) = self.diagnosis()["Findings"]
        self.assertEqual((finding["Area"], finding["Subject"]), ("peers", "hush"))
        hidden = self.diagnosis(blind)
        self.assertEqual(problems(hidden), ["failing-job"])
        self.assertNotIn("hush", str(hidden))
        peer.start()
        self.assertEqual(self.watch()[-1], [])
        peer.disk.full = True  # it refuses updates, which is another job
        exported = [{"Name": "web", "Consumers": [{"Peer": "hush"}]}]
        self.put("config", {"Kind": "exported-services", "Name": "default", "Services": exported})
        self.put("agent/service/register", {"Name": "web"})
        self.assertEqual(self.watch()[-1], ["failing-job"])
        self.assertNotIn("hush", str(self.diagnosis(blind)))


class ReplicationTests(OutageTestCase):
    """A secondary datacenter copies keys from the primary."""

    @slow
    def test_sourceDown(self) -> None:
        """
        While the source datacenter is down, the doctor reports it as unreachable, with the failing replications as
        consequences. The finding ends when the source returns.
        """
        self.start(1, 1, ("dc1", "dc2"), encrypt=KEY)
        source, server = self.leader, self.cluster["dc2-server1"]
        self.put("kv/global/a", "1")
        server.kill()
        server.configuration["kv_replication"] = [{"prefix": "global/", "source_datacenter": "dc1"}]
        server.start()
        self.cluster.advance(40)
        self.client = self.cluster["dc2-client1"]
        diagnosis = self.diagnosis()
        self.assertEqual(problems(diagnosis), [])
        self.assertIn("replication of keys", diagnosis["Checked"])
        source.kill()
        self.cluster.advance(NOTICE_SECONDS)
        (cause,) = self.diagnosis()["Findings"]
        self.assertEqual(cause["Datacenters"], ["dc1"])
        (keys,) = [finding for finding in cause["Consequences"] if finding.get("Job") == "kv_replication"]
        self.assertEqual((keys["Area"], keys["Severity"], "Since" in keys), ("replication", "critical", True))
        self.assertIn("Replication of keys (global/ from dc1) is failing at dc2-server1: ", keys["Cause"])
        self.cluster.advance(60)
        (cause,) = self.diagnosis()["Findings"]
        self.assertEqual(cause["Title"], "Datacenter dc1 cannot be reached")
        (others,) = [finding for finding in cause["Consequences"] if finding.get("Job") == "replication"]
        self.assertIn("ACL tokens, config entries", others["Cause"])
        source.start()
        self.cluster.advance(150)
        self.assertEqual(problems(self.diagnosis()), [])


class PollingTests(OutageTestCase):
    """Many requests."""

    @slow
    def test_shared(self) -> None:
        """Requests share an examination, but each has its token checked. Open ports are not tried each time."""
        self.start()
        without = self.new_token('key "a" { policy = "read" }')
        events: list[LogEvent] = []
        globalLogPublisher.addObserver(events.append)
        self.addCleanup(globalLogPublisher.removeObserver, events.append)
        assert self.leader.agent is not None and self.client.agent is not None
        calls = self.leader.agent.delegate.door.asked
        requests = [self.client.request("GET", PATH, b"", {"X-Consul-Token": ROOT}) for _ in range(20)]
        self.assertEqual({self.cluster.result(request).status for request in requests}, {200})
        self.diagnosis()
        self.assertEqual((self.status(without), self.status("")), (403, 403))
        self.assertEqual(calls["Operator.AgentReport"], 1)
        connections: list[str] = []
        network_class = type(self.cluster.client)
        connect = network_class.connect

        def count(network: Any, description: str, factory: Any) -> Any:
            if network is not self.cluster.client and "port=8300" in description:
                connections.append(description)
            return connect(network, description, factory)

        self.patch(network_class, "connect", count)
        self.assertEqual(self.watch(20), [[]])
        self.assertEqual(connections, [])
        self.assertGreater(calls["Operator.AgentReport"], 5)
        self.assertEqual([formatEvent(one) for one in events if one["log_level"] >= LogLevel.warn], [])


class DatacenterTests(OutageTestCase):
    """C{?dc}."""

    @slow
    def test_other(self) -> None:
        """
        A diagnosis with C{?dc=dc2} describes dc2 and needs a token that is valid there. The diagnosis still reports
        failed servers, the lost quorum and finally that no server responds.
        """
        self.start(3, 1, ("dc1", "dc2"), encrypt=KEY)
        self.cluster.advance(20)
        diagnosis = self.diagnosis(query="?dc=dc2")
        self.assertEqual((diagnosis["Datacenter"], problems(diagnosis)), ("dc2", []))
        self.assertEqual(diagnosis["Summary"]["Servers"][0]["Name"], "dc2-server1")
        self.assertEqual(self.status("", "?dc=dc2"), 403)
        self.assertEqual(self.status(self.new_token(Local=True), "?dc=dc2"), 403)
        response = self.client.ask("GET", f"{PATH}?dc=none", b"", {"X-Consul-Token": ROOT})
        self.assertEqual((response.status, response.text), (500, "No path to datacenter"))
        self.cluster["dc2-server1"].kill(silent=True)
        self.cluster["dc2-server2"].kill()
        self.assertIn("dc2-server1", str(self.diagnosis(query="?dc=dc2")["Findings"]))
        self.cluster.advance(15)
        self.assertEqual(problems(self.diagnosis(query="?dc=dc2")), ["lost-quorum"])
        self.cluster["dc2-server3"].kill(silent=True)
        diagnosis = self.diagnosis(query="?dc=dc2", seconds=7)
        self.assertEqual((diagnosis["Limited"], problems(diagnosis)), (True, ["no-servers"]))
