"""The status of background jobs in whole clusters: faults show within seconds, and end with their repair."""

import os
from pathlib import Path
from typing import Any, NoReturn

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.clusters import MemoryClusterTestCase
from txconsul.agent.snapshots.archive_names import ArchiveNames
from txconsul.errors import ConfigurationError
from txconsul.leader import replication
from txconsul.leader.kv import tombstones
from txconsul.leader.peering import stream
from txconsul.metrics import jobs
from txconsul.records.operator.jobs import OK, WAITING, JobStatus
from txconsul.testing import MemoryAgent

#: Seconds within which a fault must show.
SHOWN_SECONDS = 15
MANAGEMENT = "5d6f1c0e-7b52-4c1e-9a3d-0c8e2f4b6a71"


class JobsTestCase(MemoryClusterTestCase):
    def begin(self, *sizes: int, datacenters: tuple[str, ...] = ("dc1",), **configuration: Any) -> None:
        self.start(*sizes, datacenters=datacenters, configuration=configuration, seconds=5)

    def leader(self, datacenter: str = "dc1") -> MemoryAgent:
        leader = self.cluster.leader(datacenter)
        assert leader is not None
        return leader

    def failing(self) -> dict[tuple[str, str, str], str]:
        """The errors of all failing jobs, by agent, name and subject."""
        return {
            (name, *key): job.last_error
            for name, agent in self.cluster.agents.items()
            if agent.is_up and not agent.is_paused
            for key, job in statuses(agent).items()
            if job.is_failing
        }

    def assertFailing(self, names: str) -> None:
        """Exactly the jobs of these kinds are failing."""
        self.assertEqual({name for _, name, _ in self.failing()}, set(names.split()))

    def assertNothingFailsFor(self, seconds: int) -> None:
        for _ in range(seconds):
            self.cluster.advance(1)
            self.assertEqual(self.failing(), {})


@slow
class DatacenterTests(JobsTestCase):
    @slow
    def test_election(self) -> None:
        """No job fails because of an election. Only the leader has the leader's jobs."""
        self.begin(3, 1)
        self.assertNothingFailsFor(35)
        old = self.leader()
        self.assertEqual(statuses(old)["reconcile", ""].state, OK)
        self.assertEqual(statuses(old)["key_expiry", ""].state, WAITING)
        self.assertEqual({job.area for job in statuses(old).values()} & {"backups", "peers", "replication"}, set())
        self.assertEqual(  # each job is two series of each client agent
            {name: job.state for (name, _), job in statuses(self.cluster["client1"]).items()},
            {"anti_entropy": OK, "coordinates_send": OK, "reload": WAITING, "retry_join": OK},
        )
        self.ask(old, "POST", "operator/raft/transfer-leader")
        self.assertNothingFailsFor(5)
        self.assertEqual(
            [server for server in self.cluster.servers if ("reconcile", "") in statuses(server)], [self.leader()]
        )
        self.assertIsNot(self.leader(), old)
        self.leader().kill()
        self.assertNothingFailsFor(60)

    def test_expiry(self) -> None:
        """The jobs C{key_expiry} and C{session_expiry} have the state OK after a key and a session have expired."""
        self.begin(1)
        self.ask(self.leader(), "PUT", "session/create", {"TTL": "10s"})
        self.ask(self.leader(), "PUT", "txconsul/kv/a?ttl=5s", "1")
        self.cluster.advance(21)
        found = statuses(self.leader())
        self.assertEqual([found[name, ""].state for name in ("key_expiry", "session_expiry")], [OK, OK])

    def test_fullDisk(self) -> None:
        """Jobs that write fail while the disk is full, and recover."""
        self.begin(1)
        leader = self.leader()
        leader.disk.full = True
        self.ask(leader, "PUT", "agent/service/register", {"Name": "web"})
        self.cluster.until(lambda: ("server1", "anti_entropy", "") in self.failing(), 30)
        self.assertIn("no space left", self.failing()["server1", "anti_entropy", ""])
        leader.disk.full = False
        self.cluster.until(lambda: not self.failing(), 60)

    @slow
    def test_leaderCannotWrite(self) -> None:
        """Each duty that has something to write fails while the disk is full, and catches up afterwards."""
        self.patch(tombstones, "TTL_SECONDS", 1.0)
        tokens = dict.fromkeys(("initial_management", "default", "agent"), MANAGEMENT)
        self.begin(1, 1, acl={"enabled": True, "tokens": tokens})
        leader = self.leader()
        for method, path, body in (
            ("PUT", "session/create", {"TTL": "10s", "NodeChecks": []}),
            ("PUT", "txconsul/kv/a?ttl=5s", "1"),
            ("PUT", "kv/b", "1"),
            ("DELETE", "kv/b", b""),
            ("PUT", "acl/token", {"ExpirationTTL": "1m"}),
        ):
            self.ask(leader, method, path, body)
        leader.disk.full = True
        self.cluster["client1"].kill()
        self.cluster.advance(100)
        self.assertFailing("coordinates_write key_expiry reconcile session_expiry token_expiry tombstones")
        leader.disk.full = False
        self.cluster.until(lambda: not self.failing(), 90)
        self.assertEqual(self.ask(leader, "GET", "session/list"), [])

    def test_clientWithoutServers(self) -> None:
        """While the server is down, a client agent's jobs that need it are failing. All recover when it returns."""
        self.begin(1, 1)
        client, server = self.cluster["client1"], self.leader()
        self.ask(client, "PUT", "agent/service/register", {"Name": "a", "Port": 1, "Connect": {"SidecarService": {}}})
        server.kill()
        self.cluster.advance(180)
        self.assertFailing("anti_entropy coordinates_send retry_join service_defaults")
        server.start()
        self.cluster.until(lambda: not self.failing(), 60)

    def test_historyAndSink(self) -> None:
        """
        C{kv_history} is failing while its disk is full, and C{metric_sink} while nothing listens at the statsite
        address. The former recovers when the disk has room.
        """
        self.begin(1, kv_events={"enabled": True}, telemetry={"statsite_address": "127.0.0.1:8125"})
        self.leader().events_disk.full = True
        for _ in range(30):
            self.ask(self.leader(), "PUT", "kv/a", str(self.cluster.clock.seconds()))
            self.cluster.advance(1)
        self.assertFailing("kv_history metric_sink")
        self.leader().events_disk.full = False
        self.ask(self.leader(), "PUT", "kv/a", "1")
        self.cluster.advance(2)
        self.assertFailing("metric_sink")

    def test_noAgentToken(self) -> None:
        """An agent without a token cannot write its node or its coordinate, until it gets one."""
        self.begin(1, acl={"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT}})
        self.cluster.advance(65)
        self.assertEqual([name for _, name, _ in self.failing()], ["anti_entropy", "coordinates_send"])
        self.ask(self.leader(), "PUT", f"agent/token/agent?token={MANAGEMENT}", {"Token": MANAGEMENT})
        self.cluster.until(lambda: not self.failing(), 31)

    def test_bootstrapEntry(self) -> None:
        """A refused entry of C{config_entries.bootstrap} is a failure until an operator writes the entry."""
        splitter = {"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}
        self.begin(1, config_entries={"bootstrap": [splitter]})
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn("service-splitter / web", self.failing()["server1", "initialization", "config entries"])
        self.ask(self.leader(), "PUT", "config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.ask(self.leader(), "PUT", "config", splitter)
        self.assertEqual(self.failing(), {})

    def test_raftSnapshot(self) -> None:
        """
        The job C{raft_snapshot} is failing with the reason while the disk is full, and is OK again once there is room.
        """
        self.begin(1, raft_snapshot_threshold=20, raft_snapshot_interval="5s", disable_coordinates=True)
        for _ in range(25):
            self.ask(self.leader(), "PUT", "kv/a", "1")
        self.leader().disk.full = True
        self.cluster.advance(25)
        self.assertIn("no space left", self.failing()["server1", "raft_snapshot", ""])
        self.leader().disk.full = False
        self.cluster.advance(11)
        self.assertEqual(statuses(self.leader())["raft_snapshot", ""].state, OK)

    def test_reload(self) -> None:
        """
        After a failed reload, the job's error does not quote the configuration. A successful reload ends the failure.
        """

        def refuse() -> NoReturn:
            raise ConfigurationError('encrypt = "hunter2" is invalid')

        self.begin(1)
        agent = self.leader().agent
        assert agent is not None
        broken = self.patch(agent.reloading, "_reread", refuse)
        self.assertIn("hunter2", self.leader().ask("PUT", "/v1/agent/reload").text)
        self.cluster.advance(SHOWN_SECONDS)
        self.assertNotIn("hunter2", self.failing()["server1", "reload", ""])
        broken.restore()
        self.ask(self.leader(), "PUT", "agent/reload")
        self.assertEqual(self.failing(), {})

    def test_auditLog(self) -> None:
        """
        The job C{audit_log} is failing while a file is in the place of the sink's directory, and recovers when the
        directory exists.
        """
        folder = Path(self.mktemp()).absolute()
        folder.touch()
        sink = {"type": "file", "path": str(folder / "audit.json")}
        self.begin(1, audit={"enabled": True, "sink": {"file": sink}})
        self.ask(self.leader(), "GET", "status/leader")
        self.cluster.advance(SHOWN_SECONDS)
        self.assertEqual([*self.failing()], [("server1", "audit_log", "file")])
        folder.unlink()
        folder.mkdir()
        self.cluster.until(lambda: not self.failing(), SHOWN_SECONDS)

    def test_retryJoin(self) -> None:
        """The job C{retry_join} for the WAN is failing if no agent responds at the configured address."""
        self.begin(1, retry_join_wan=["10.9.9.9"])
        self.cluster.until(lambda: bool(self.failing()), 60)
        self.assertEqual([*self.failing()], [("server1", "retry_join", "WAN")])


@slow
class BackupTests(JobsTestCase):
    """A snapshot every hour, into a directory that all servers share."""

    def begin_backups(self, servers: int, interval: str = "1h") -> None:
        self.path = os.path.abspath(self.mktemp())
        os.makedirs(self.path)
        self.begin(servers, snapshot_agent={"snapshot": {"interval": interval}, "local_storage": {"path": self.path}})
        (self.first,) = ArchiveNames("dc1").times(dict.fromkeys(os.listdir(self.path), 1))

    def backup(self) -> JobStatus:
        return statuses(self.leader())["backup", self.path]

    def test_failure(self) -> None:
        """A failure shows soon and keeps the time of the last backup. The repair ends it before the next interval."""
        self.begin_backups(1, "60s")
        os.rename(self.path, f"{self.path}.away")
        self.cluster.until(lambda: bool(self.backup().failures), 60)
        self.assertFalse(self.backup().is_failing)
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn("No such file or directory", self.failing()["server1", "backup", self.path])
        self.assertIn(self.backup().last_success - self.first, (0, 1))
        self.assertIn(self.backup().failing_since - self.first, (60, 61))
        os.rename(f"{self.path}.away", self.path)
        self.cluster.advance(SHOWN_SECONDS)
        self.assertEqual((self.backup().state, self.backup().failures), (OK, 0))
        self.assertGreater(self.backup().last_success, self.first + 60)

    def test_newLeader(self) -> None:
        """The next leader reads the time of the last backup from the destination. If it cannot, that is unknown."""
        self.begin_backups(3)
        self.cluster.advance(20)
        self.ask(self.leader(), "POST", "operator/raft/transfer-leader")
        self.cluster.advance(3)
        self.assertEqual((self.backup().state, self.backup().last_success), (OK, self.first))
        os.rename(self.path, f"{self.path}.away")
        self.ask(self.leader(), "POST", "operator/raft/transfer-leader")
        self.cluster.advance(SHOWN_SECONDS)
        self.assertEqual((self.backup().is_failing, self.backup().last_success), (True, 0))


@slow
class PeeringTests(JobsTestCase):
    """The cluster in dc2 dials the one in dc1."""

    def peer(self, servers: int = 1) -> None:
        self.begin(servers, datacenters=("dc1", "dc2"))
        token = self.ask(self.leader(), "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.cluster.advance(30)
        self.assertEqual(statuses(self.leader())["peering", "two"].state, WAITING)
        self.ask(self.leader("dc2"), "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.cluster.advance(2)
        self.assertEqual([self.stream(datacenter).state for datacenter in ("dc1", "dc2")], [OK, OK])

    def stream(self, datacenter: str) -> JobStatus:
        return statuses(self.leader(datacenter))["peering", "two" if datacenter == "dc1" else "one"]

    def assertShowsKill(self, killed: str, other: str) -> None:
        server = self.leader(killed)
        server.kill()
        self.cluster.advance(SHOWN_SECONDS)
        self.assertTrue(self.stream(other).is_failing)
        server.start()
        self.cluster.until(lambda: self.stream(other).state == OK, 60)

    def test_acceptingSideKilled(self) -> None:
        """
        The dialing cluster's peering job is failing while the accepting server is down, and recovers when it returns.
        """
        self.peer()
        self.assertShowsKill("dc1", "dc2")

    def test_dialingSideKilled(self) -> None:
        """
        The accepting cluster's peering job is failing while the dialing server is down, and recovers when it returns.
        """
        self.peer()
        self.assertShowsKill("dc2", "dc1")

    def test_silentPeer(self) -> None:
        """
        The peering job is failing and overdue within 26 seconds after the peer has paused, and recovers when the peer
        resumes.
        """
        self.peer()
        self.leader("dc2").pause(40)
        self.cluster.advance(26)
        self.assertEqual((self.stream("dc1").is_failing, self.stream("dc1").overdue), (True, True))
        self.cluster.until(lambda: self.stream("dc1").state == OK, 30)

    def test_newTokenAdvised(self) -> None:
        """A new token is advised only while none of the peer's addresses responds."""
        self.peer()
        server = self.leader()
        server.kill()
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn("new token", self.stream("dc2").action)
        server.start()
        self.cluster.until(lambda: self.stream("dc2").state == OK, 60)
        self.assertNotIn("new token", self.stream("dc2").action)

    @slow
    def test_peerWithoutLeader(self) -> None:
        """No token is advised while one of the peer's servers responds."""
        self.peer(3)
        leader = self.leader()
        next(server for server in self.cluster.servers if server is not leader).kill()
        leader.kill()
        self.cluster.advance(30)
        self.assertTrue(self.stream("dc2").is_failing)
        self.assertNotIn("new token", self.stream("dc2").action)

    def test_peerNeverCalls(self) -> None:
        """
        A restarted leader reports its peering job as failing, with no last success, if the peer never connects to it.
        """
        self.peer()
        self.leader("dc2").kill()
        server = self.leader()
        server.kill()
        server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.cluster.advance(26)
        self.assertEqual((self.stream("dc1").is_failing, self.stream("dc1").last_success), (True, 0))

    @slow
    def test_elections(self) -> None:
        """A change of the leader on either side is no failure."""
        self.peer(3)
        for datacenter in ("dc1", "dc2"):
            self.ask(self.leader(datacenter), "POST", "operator/raft/transfer-leader")
            self.assertNothingFailsFor(20)
        for datacenter in ("dc1", "dc2"):
            self.leader(datacenter).kill()
            self.assertNothingFailsFor(30)

    def export(self, *names: str) -> None:
        """Let dc1 export these services."""
        services = [{"Name": name, "Consumers": [{"Peer": "two"}]} for name in names]
        self.ask(self.leader(), "PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": services})
        self.cluster.advance(1)

    def register(self, service: str, **fields: Any) -> None:
        self.ask(self.leader(), "PUT", "agent/service/register", {"Name": service, **fields})

    def test_refusedUpdate(self) -> None:
        """Both sides report an update that was not stored. It is sent again, although the service does not change."""
        self.peer()
        self.export("web")
        importer = self.leader("dc2")
        importer.disk.full = True
        self.register("web")
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn("1 to the peer", self.failing()["server1", "peering_updates", "two"])
        self.assertIn("1 from the peer", self.failing()[importer.name, "peering_updates", "one"])
        importer.disk.full = False
        self.cluster.until(lambda: not self.failing(), 40)
        self.assertEqual(len(self.ask(importer, "GET", "health/service/web?peer=one")), 1)

    def test_refusedAndUnexported(self) -> None:
        """The job for an update that the peer could not store disappears when the service is no longer exported."""
        self.peer()
        self.export("web", "db")
        self.leader("dc2").disk.full = True
        self.register("web")
        self.cluster.advance(1)
        self.export("db")
        self.assertNotIn("peering_updates", [name for one in self.cluster.servers for name, _ in statuses(one)])

    def test_tooLarge(self) -> None:
        """
        C{peering_updates} is failing while an exported service is too large for a message, and recovers when the
        service is smaller.
        """
        self.peer()
        self.export("web")
        self.patch(stream, "MESSAGE_BYTES_MAX", 2000)
        self.register("web", Tags=["x" * 2000])
        self.cluster.advance(SHOWN_SECONDS)
        self.assertEqual([*self.failing()], [("server1", "peering_updates", "two")])
        self.register("web")
        self.cluster.advance(1)
        self.assertFailing("")

    def test_deletionFails(self) -> None:
        """
        C{peering_deletion} is failing if the disk fills up right after a peering was marked as deleted, and recovers
        once there is room.
        """
        self.peer()
        leader = self.leader()
        assert leader.agent is not None
        peerings = leader.agent.server.store.peerings
        leader.disk.sync_seconds = lambda: 0.01
        leader.request("DELETE", "/v1/peering/two")
        self.cluster.until(lambda: not any(peering.is_active for peering in peerings.all()))
        leader.disk.full = True
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn(("server1", "peering_deletion", ""), self.failing())
        leader.disk.full = False
        self.cluster.until(lambda: not self.failing(), 40)

    def test_deleted(self) -> None:
        """The job ends with the peering, on both sides."""
        self.peer()
        self.ask(self.leader(), "DELETE", "peering/two")
        self.cluster.advance(2)
        self.assertEqual([name for one in self.cluster.servers for name, _ in statuses(one) if name == "peering"], [])
        self.assertNothingFailsFor(30)


@slow
class ReplicationTests(JobsTestCase):
    def test_noReplicationToken(self) -> None:
        """
        In a secondary datacenter without a replication token, a failing job says that C{acl.tokens.replication} is not
        set.
        """
        acl = {"enabled": True, "tokens": {"initial_management": MANAGEMENT}}
        self.begin(1, datacenters=("dc1", "dc2"), primary_datacenter="dc1", acl=acl)
        self.cluster.advance(SHOWN_SECONDS)
        self.assertIn("acl.tokens.replication is not set", self.failing().values())

    def test_longQueries(self) -> None:
        """A primary datacenter that lets queries wait for an hour does not make replication overdue."""
        self.patch(replication, "WAIT_SECONDS", 20)
        self.patch(jobs, "KINDS", {**jobs.KINDS, "replication": jobs.KINDS["replication"]._replace(time_limit=60)})
        times = {"default_query_time": "1h", "max_query_time": "1h"}
        self.begin(1, datacenters=("dc1", "dc2"), primary_datacenter="dc1", **times)
        self.assertNothingFailsFor(70)

    def test_primaryKilled(self) -> None:
        """All that a secondary datacenter gets from the primary fails while that is down."""
        self.begin(1, datacenters=("dc1", "dc2"), primary_datacenter="dc1")
        primary, secondary = self.leader(), self.leader("dc2")
        self.assertNothingFailsFor(30)
        primary.kill()
        self.ask(secondary, "PUT", "agent/service/register", {"Kind": "mesh-gateway", "Name": "gateway", "Port": 8443})
        self.cluster.advance(40)
        self.assertEqual(
            [*self.failing()],
            [
                (secondary.name, "federation_state", ""),
                (secondary.name, "replication", "config entries"),
                (secondary.name, "replication", "federation states"),
                (secondary.name, "secondary_ca", ""),
            ],
        )
        primary.start()
        self.cluster.until(lambda: not self.failing(), 120)
