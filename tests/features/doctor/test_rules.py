"""The rules that judge what agents report, at their limits."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.doctor.rules import diagnose
from txconsul.features.doctor.rules.agents import CLOCK_MAX, SLOW_SYNC
from txconsul.features.doctor.rules.separate_clusters import check_datacenter_names
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.doctor import (
    AUTHORITY,
    LISTENER_AUTHORITY,
    MESH_INTERMEDIATE,
    MESH_ROOT,
    AgentReport,
    CertificateLife,
    ClosedPort,
    Examination,
    FailedClient,
    GroupMember,
    KnownServer,
    LostServer,
    NamedCluster,
    SilentServer,
)
from txconsul.records.operator.jobs import FAILING, OK, RETRYING, WAITING, JobStatus
from txconsul.records.operator.probes import ProbeResult
from txconsul.remedies.membership import merge_clusters

DAY = 86400
GIB = 1 << 30
NAMES = ("s1", "s2", "s3")
VOTERS = tuple([f"10.0.0.{number}:8300" for number in (1, 2, 3)])
HEALTHY = Examination(
    reports=tuple(
        [
            AgentReport(
                node=name,
                address=address,
                time=1000 * DAY * SECOND,
                leader=VOTERS[0],
                voters=VOTERS,
                syncs=16,
                sync_time=SLOW_SYNC,
                disk_free=GIB,
                disk_total=100 * GIB,
                certificates=(CertificateLife(name="HTTPS certificate", begins=700 * DAY, ends=1028 * DAY),),
                unanswered={"s9": 2},
            )
            for name, address in zip(NAMES, VOTERS, strict=True)
        ]
    ),
    clocks={"s1": 0, "s2": CLOCK_MAX, "s3": -CLOCK_MAX},
    servers=tuple([KnownServer(node=name, id=name, address=at) for name, at in zip(NAMES, VOTERS, strict=True)]),
)


class RuleTests(SynchronousTestCase):
    """Three servers that are just healthy, and one fault each."""

    def found(self, **changes: Any) -> list[tuple[str, str]]:
        """The findings after the report of the first server has changed."""
        first, *others = HEALTHY.reports
        return self.judged(replace(HEALTHY, reports=(replace(first, **changes), *others)))

    def judged(self, examination: Examination) -> list[tuple[str, str]]:
        """The findings: problem and cause."""
        found = diagnose(examination, "dc1").findings
        for one in found:
            self.assertTrue(one.action and one.title and one.severity and one.area, one)
            for command in one.commands:
                self.assertIn(command, one.action)
        return [(one.problem, one.cause) for one in found]

    def test_healthy(self) -> None:
        """Reports whose disk, clock and certificate values are just within the limits give no finding."""
        self.assertEqual(self.judged(HEALTHY), [])

    def test_disk(self) -> None:
        """
        A disk is reported as nearly full only if both its free share and its free bytes are small. A disk is reported
        as slow after three slow syncs, but not after two.
        """
        self.assertEqual(
            self.found(disk_free=GIB // 2),
            [("full-disk", "The disk of s1 is nearly full: 512 MiB of 100.0 GiB are free.")],
        )
        self.assertEqual(self.found(disk_free=GIB // 2, disk_total=GIB), [])
        self.assertEqual(self.found(disk_free=0, disk_total=0), [])
        self.assertEqual(self.found(sync_time=SECOND, syncs=2), [])
        ((problem, cause),) = self.found(sync_time=SECOND // 4, syncs=3)
        self.assertEqual(problem, "slow-disk")
        self.assertIn("half of the last 3 syncs of the Raft log took 250 ms or more", cause)

    def test_certificates(self) -> None:
        """The text says how much time is left, or since when the certificate is refused."""
        for days, text in ((1027, "expires in 27 days"), (1001, "expires in 1 day"), (998, "expired 2 days ago")):
            life = CertificateLife(name="HTTPS certificate", begins=0, ends=days * DAY)
            self.assertEqual(
                self.found(certificates=(life,)),
                [("expiring-certificate", f"The HTTPS certificate of s1 {text}.")],
            )

    def test_authorities(self) -> None:
        """The doctor warns 90 days before the end of an authority, and 28 days before that of other certificates."""
        authorities = (MESH_ROOT, AUTHORITY, LISTENER_AUTHORITY.format("gRPC"))
        for name, days in {**dict.fromkeys(authorities, 90), MESH_INTERMEDIATE: 28, "HTTPS certificate": 28}.items():
            lives = [CertificateLife(name=name, begins=0, ends=(1000 + left) * DAY) for left in (days - 1, days + 1)]
            self.assertEqual([len(self.found(certificates=(life,))) for life in lives], [1, 0], name)

    def test_clocks(self) -> None:
        """The server whose clock differs from the median clock is the one reported for clock skew."""
        clocks = {"s1": 0, "s2": -60 * SECOND, "s3": -60 * SECOND}
        self.assertEqual(
            self.judged(replace(HEALTHY, clocks=clocks)),
            [("clock-skew", "The clock of s1 is 60.0 s ahead of that of s2.")],
        )

    def test_ownClock(self) -> None:
        """Certificates do not count as expired only because the asked agent's clock is ahead."""
        first, *others = HEALTHY.reports
        reports = (replace(first, time=first.time + 100 * DAY * SECOND), *others)
        clocks = {"s1": 0, "s2": -100 * DAY * SECOND, "s3": -100 * DAY * SECOND}
        found = self.judged(replace(HEALTHY, reports=reports, clocks=clocks))
        self.assertEqual([problem for problem, _ in found], ["clock-skew"])

    def test_isolated(self) -> None:
        """
        A server that reaches no other datacenter is reported as C{isolated-from-wan}. If it reaches one of two, the
        other is reported as C{failed-datacenter} instead.
        """
        dc2, dc3 = (ProbeResult(name="datacenter", subject=name, state="failed") for name in ("dc2", "dc3"))
        ((problem, cause),) = self.found(probes=(dc2, dc3), failed_datacenters=("dc2",))
        self.assertEqual((problem, "from s1: requests for dc2, dc3" in cause), ("isolated-from-wan", True))
        ((problem, _),) = self.found(probes=(dc2, replace(dc3, state="ok")), failed_datacenters=("dc2",))
        self.assertEqual(problem, "failed-datacenter")

    def test_connections(self) -> None:
        """
        A closed port and unanswered gossip pings are each a finding. Of eight silent members, the text names five and
        counts the rest.
        """
        port = ClosedPort(node="s2", address="10.0.0.2:8300", purpose="server RPC", error="connection refused")
        ((problem, cause),) = self.found(closed=(port,))
        self.assertEqual(problem, "closed-port")
        self.assertIn("s1 cannot connect to s2 at TCP 10.0.0.2:8300", cause)
        ((problem, cause),) = self.found(unanswered={f"n{number}": 3 + number for number in range(8)})
        self.assertEqual(problem, "blocked-udp")
        self.assertIn("n0, n1, n2, n3, n4 and 3 more: the last 3 gossip pings", cause)

    def test_otherTransport(self) -> None:
        """
        Unanswered pings are reported as blocked UDP with the default gossip transport, and as blocked gossip, without a
        word about UDP, with the transport C{tls}.
        """
        for transport, expected in (("twisted", "blocked-udp"), ("tls", "blocked-gossip")):
            ((problem, cause),) = self.found(unanswered={"c1": 3}, lan_transport=transport)
            self.assertEqual((problem, "UDP" in cause), (expected, transport == "twisted"))

    def test_silentServer(self) -> None:
        """A server that does not report is named once, whichever ports are closed."""
        first, second, _ = HEALTHY.reports
        silent = SilentServer(node="s3", address=VOTERS[2], alive=True, error="no answer")
        ports = [
            ClosedPort(node="s3", address=f"10.0.0.3:{port}", purpose=purpose, error="no answer")
            for port, purpose in ((8300, "server RPC"), (8301, "gossip"))
        ]
        for closed, text in (
            (ports, "does not answer s1 at any port: no answer"),
            (ports[:1], "does not answer s1: no answer"),
            ([], "does not answer s1: no answer"),
        ):
            reports = (replace(first, closed=tuple(closed)), replace(second, closed=(*ports,), unanswered={"s3": 9}))
            ((found, cause),) = self.judged(replace(HEALTHY, reports=reports, silent=(silent,)))
            self.assertEqual(found, "server-down")
            self.assertIn(text, cause)

    def test_onlyInGroup(self) -> None:
        """A Raft voter that is not a member of the gossip pool is reported as C{server-down}."""
        ((problem, cause),) = self.judged(replace(HEALTHY, reports=HEALTHY.reports[:2], servers=HEALTHY.servers[:2]))
        self.assertEqual(problem, "server-down")
        self.assertIn("Server 10.0.0.3:8300 is in the Raft group, but not a member", cause)

    def test_dismissed(self) -> None:
        """A removed server is a finding, unless it is also recorded as dismissed."""
        lost = LostServer(node="s4", id="s4", address="10.0.0.4:8300", failed_at=pack_time(1), removed_at=pack_time(2))
        self.assertEqual([problem for problem, _ in self.found(lost_servers=(lost,))], ["removed-server"])
        self.assertEqual(self.found(lost_servers=(lost, replace(lost, dismissed=True))), [])

    def test_lagging(self) -> None:
        """
        A server is reported as lagging, and lowers the failure tolerance, only if it is more than 250 entries behind
        and autopilot calls it unhealthy.
        """
        for unhealthy, index, expected in ((True, 251, ["lagging-server"]), (True, 250, []), (False, 9000, [])):
            group = [GroupMember(id=name, address=at, voter=True) for name, at in zip(NAMES, VOTERS, strict=True)]
            group[2] = replace(group[2], unhealthy=unhealthy)
            first, second, third = HEALTHY.reports
            reports = (replace(first, group=tuple(group), last_index=index), second, replace(third, jobs=()))
            diagnosis = diagnose(replace(HEALTHY, reports=reports), "dc1")
            self.assertEqual([one.problem for one in diagnosis.findings], expected)
            self.assertEqual(diagnosis.summary.failure_tolerance, 0 if expected else 1)

    def test_manyClients(self) -> None:
        """Up to five failed clients have a finding each; more share one."""
        clients = [FailedClient(node=f"c{number}", failed_at=pack_time(0)) for number in range(100)]
        self.assertEqual(len(self.found(failed_clients=tuple(clients[:5]), failed_client_count=5)), 5)
        self.assertEqual(
            self.found(failed_clients=tuple(clients), failed_client_count=5000),
            [("failed-node", "5000 client agents have failed: c0, c1, c10, c11, c12 and 4995 more.")],
        )

    def test_jobs(self) -> None:
        """A job that fails on several agents is one finding. A brief error is none."""
        job = JobStatus(
            name="peering",
            subject="east",
            title="Stream",
            area="peers",
            action="Look.",
            state=FAILING,
            last_success=998 * DAY,
            last_error="rpc error making call: rpc error making call: EOF",
            failing_since=999 * DAY,
        )
        self.assertEqual(self.found(jobs=(replace(job, state=RETRYING),)), [])
        reports = [replace(report, jobs=(job,)) for report in HEALTHY.reports]
        (found,) = diagnose(replace(HEALTHY, reports=tuple(reports)), "dc1").findings
        self.assertEqual(found.cause, "Stream (east) is failing at s1, s2, s3: EOF. Its last success was 2 days ago.")
        self.assertEqual(
            (found.severity, found.area, found.subject, found.since),
            ("critical", "peers", "east", pack_time(999 * DAY * SECOND)),
        )

    def test_explainedJobs(self) -> None:
        """Writes to the catalog that fail for a missing permission, or without a leader, are not a second finding."""
        jobs = (JobStatus(name="anti_entropy", title="Sync", area="catalog", action="Look.", state=FAILING),)
        self.assertEqual([problem for problem, _ in self.found(jobs=jobs)], ["failing-job"])
        self.assertEqual([problem for problem, _ in self.found(jobs=jobs, refused={"a": "b"})], ["missing-permission"])
        silent = [SilentServer(node=NAMES[at], address=VOTERS[at], error="EOF") for at in (1, 2)]
        reports = (replace(HEALTHY.reports[0], leader="", jobs=jobs),)
        found = self.judged(replace(HEALTHY, reports=reports, silent=tuple(silent)))
        self.assertEqual([problem for problem, _ in found], ["lost-quorum"])

    def test_partial(self) -> None:
        """
        A partial report without a time, as from a server of Consul, gives no finding. The expiry of the mesh root in
        such a report is judged by the agent's clock.
        """
        root = CertificateLife(name=MESH_ROOT, begins=0, ends=1010 * DAY)
        consul = AgentReport(node="s2", address=VOTERS[1], leader=VOTERS[1], voters=VOTERS, partial=True)
        self.assertEqual(self.judged(replace(HEALTHY, reports=(HEALTHY.reports[0], consul, HEALTHY.reports[2]))), [])
        reports = (HEALTHY.reports[0], replace(consul, certificates=(root,)), HEALTHY.reports[2])
        found = self.judged(replace(HEALTHY, reports=reports))
        self.assertEqual(found, [("expiring-certificate", f"The {MESH_ROOT} expires in 10 days.")])

    def test_failedReport(self) -> None:
        """A server of txconsul that does not report its state is a finding."""
        first, second, third = HEALTHY.reports
        reports = (first, replace(second, partial=True, error="Permission denied"), third)
        ((problem, cause),) = self.judged(replace(HEALTHY, reports=reports))
        self.assertEqual((problem, cause[-18:]), ("unexamined-server", "Permission denied."))

    def test_undecidedBackup(self) -> None:
        """
        The diagnosis lists backups as checked if their job has succeeded, and as not checked, with the reason, while it
        waits or retries.
        """
        for state, reason in ((OK, None), (WAITING, "no result yet"), (RETRYING, "will be repeated: EOF")):
            job = JobStatus(name="backup", area="backups", state=state, last_error="EOF")
            reports = (replace(HEALTHY.reports[0], jobs=(job,)), *HEALTHY.reports[1:])
            diagnosis = diagnose(replace(HEALTHY, reports=reports), "dc1")
            self.assertEqual("backups" in diagnosis.checked, reason is None)
            if reason is not None:
                self.assertRegex("\n".join(diagnosis.not_checked), f"(?m)^backups: .*{reason}$")

    def test_twoVoters(self) -> None:
        """Two voting servers, as after the loss of one, are a finding. A single server is none."""
        for count, expected in ((1, []), (2, ["two-voters"])):
            reports = [replace(report, voters=VOTERS[:count]) for report in HEALTHY.reports[:count]]
            found = self.judged(replace(HEALTHY, reports=tuple(reports), servers=HEALTHY.servers[:count]))
            self.assertEqual([problem for problem, _ in found], expected)

    def test_noToken(self) -> None:
        """
        The advice for an agent that is denied as anonymous is the command that creates a token. An agent that has a
        token gets different advice.
        """
        for who, action in (
            ("anonymous token", "acl token create -node-identity s1:dc1"),
            ("token with", "Give the agent's"),
        ):
            text = f"Permission denied: {who} lacks permission 'node:write' on \"s1\""
            first, *others = HEALTHY.reports
            reports = (replace(first, refused={"node=s1": text}), *others)
            (found,) = diagnose(replace(HEALTHY, reports=reports), "dc1").findings
            self.assertIn(action, found.action)

    def test_noLeader(self) -> None:
        """
        A server without a leader is reported as C{no-leader} while the voters answer, as C{lost-quorum} when two of
        three do not, and as C{no-cluster} when there are no voters.
        """
        leaderless = [replace(report, leader="") for report in HEALTHY.reports]
        ((problem, _),) = self.judged(replace(HEALTHY, reports=tuple(leaderless)))
        self.assertEqual(problem, "no-leader")
        reports = (HEALTHY.reports[0], replace(HEALTHY.reports[1], leader=""), *HEALTHY.reports[2:])
        ((problem, cause),) = self.judged(replace(HEALTHY, reports=reports))
        self.assertEqual(problem, "no-leader")
        self.assertIn(f"s2 hears nothing from the leader, which is {VOTERS[0]} according to s1.", cause)
        silent = tuple(
            [SilentServer(node=name, address=VOTERS[at], error="EOF") for at, name in ((1, "s2"), (2, "s3"))]
        )
        ((problem, cause),) = self.judged(replace(HEALTHY, reports=(leaderless[0],), silent=silent))
        self.assertEqual(problem, "lost-quorum")
        self.assertIn("No answer from s2 (10.0.0.2:8300), s3 (10.0.0.3:8300)", cause)
        ((problem, _),) = self.judged(Examination(reports=(replace(leaderless[0], voters=()),)))
        self.assertEqual(problem, "no-cluster")

    def test_noServers(self) -> None:
        """
        A client agent that knows no server gets the finding C{no-servers}. If it knows a server that it cannot reach,
        the cause names that server and the error.
        """
        client = AgentReport(node="c1")
        ((problem, cause),) = self.judged(Examination(reports=(client,)))
        self.assertEqual((problem, cause), ("no-servers", "c1 reaches no server, and knows none."))
        silent = (SilentServer(node="s1", address=VOTERS[0], error="connection refused"),)
        ((_, cause),) = self.judged(Examination(reports=(client,), silent=silent))
        self.assertEqual(cause, "c1 reaches no server: s1 (10.0.0.1:8300): connection refused")

    def test_unknownToken(self) -> None:
        """A job that fails for an unknown token is a finding about that token."""
        job = JobStatus(name="anti_entropy", area="catalog", action="Look.", state=FAILING, last_error="ACL not found")
        self.assertEqual([problem for problem, _ in self.found(jobs=(job,))], ["missing-permission"])

    def test_blockedPort(self) -> None:
        """A lost quorum is blamed on a firewall only if gossip gets through, and the error is not one of TLS."""
        rpc = ClosedPort(node="s2", address=VOTERS[1], error="no answer")
        silent = tuple([SilentServer(node=NAMES[at], address=VOTERS[at], error="EOF") for at in (1, 2)])
        for closed, is_blocked in (
            ((rpc,), True),
            ((rpc, replace(rpc, address="10.0.0.2:8301")), False),
            ((replace(rpc, error="tls: bad certificate"),), False),
        ):
            reports = (replace(HEALTHY.reports[0], leader="", closed=closed),)
            text = str(diagnose(replace(HEALTHY, reports=reports, silent=silent), "dc1").findings)
            self.assertEqual("the RPC port is blocked" in text, is_blocked, text)

    def test_withoutGossip(self) -> None:
        """
        A server that gossip calls failed but that still reports gets the finding C{failed-node}, unless it was
        dismissed or removed.
        """
        lost = LostServer(node="s3", id="s3", address=VOTERS[2], failed_at=pack_time(1))
        for server, is_blamed in (
            (lost, True),
            (replace(lost, dismissed=True), False),
            (replace(lost, removed_at=pack_time(2)), False),
        ):
            self.assertEqual("failed-node" in dict(self.found(lost_servers=(server,))), is_blamed, server)

    def test_failedServer(self) -> None:
        """A failed server that does not respond gets only the finding C{server-down}, without further consequences."""
        lost = LostServer(node="s3", id="s3", address=VOTERS[2], failed_at=pack_time(1))
        reports = tuple([replace(report, lost_servers=(lost,)) for report in HEALTHY.reports[:2]])
        silent = SilentServer(node="s3", address=VOTERS[2], error="EOF")
        (found,) = diagnose(replace(HEALTHY, reports=reports, silent=(silent,)), "dc1").findings
        self.assertEqual((found.problem, found.consequences), ("server-down", ()))


class SeparateClustersTests(SynchronousTestCase):
    """Each of three servers leads a cluster of its own."""

    def examination(self, **changes: Any) -> Examination:
        reports = [replace(one, leader=one.address, voters=(one.address,), **changes) for one in HEALTHY.reports]
        return replace(HEALTHY, reports=tuple(reports))

    def test_advice(self) -> None:
        """The advice gives up data only if several clusters are alive in one gossip pool."""
        for alive, loses_data in ((NAMES[:2], True), (NAMES[:1], False)):
            (found,) = diagnose(replace(self.examination(), alive_servers=alive), "dc1").findings
            self.assertEqual(found.action == merge_clusters(is_secured=False), loses_data, alive)

    def test_sharedNames(self) -> None:
        """
        Separate clusters that share the local datacenter's name give no finding about names. Two clusters that share
        another datacenter's name give one, which lists only their servers.
        """
        servers = {"s1": "dc1", "s2": "dc1", "a": "dc2", "b": "dc2"}
        clusters = tuple([NamedCluster(datacenter=datacenter, servers=(name,)) for name, datacenter in servers.items()])
        (found,) = check_datacenter_names(self.examination(same_named=clusters), "dc1")
        self.assertIn("name dc2, each with its own data: a; b.", found.cause)
