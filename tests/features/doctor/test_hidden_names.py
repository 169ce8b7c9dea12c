"""What the doctor and the timeline show only to tokens with a permission, and what an agent says of its jobs."""

from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

from msgspec.structs import replace
from twisted.internet.defer import fail, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.acl.permitted import EndpointTestCase, permitted, without_each
from tests.leader.secure.founded import member
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.timed_calls import first_result
from txconsul.basics.steps import finish
from txconsul.errors import UNKNOWN_ACCESSOR, NotCaughtUp, PermissionDenied
from txconsul.features.doctor.promotion_check import PromotionChecker
from txconsul.features.doctor.reports import problem_groups
from txconsul.features.doctor.reports.examiner import Examiner
from txconsul.features.doctor.reports.own_problems import OwnProblems
from txconsul.features.doctor.reports.problem_groups import ProblemGroups
from txconsul.features.doctor.reports.problem_sender import obstacle_of
from txconsul.features.doctor.reports.sections.members import MemberSection
from txconsul.features.doctor.reports.sections.work import WorkSection
from txconsul.features.doctor.reports.token_check import permissions_of
from txconsul.features.doctor.timeline.events import member_events
from txconsul.features.doctor.timeline.findings import FindingHistory
from txconsul.language.go.time import pack_time
from txconsul.metrics.entrances import Entrances
from txconsul.records.operator.client_problems import FAILING_JOB, FULL_DISK, HANGING_DISK, UNKNOWN_TOKEN, ClientProblem
from txconsul.records.operator.doctor import Finding
from txconsul.records.operator.jobs import CATALOG, FAILING, PEERS, JobStatus
from txconsul.records.operator.promotion import PromotionCheckRequest
from txconsul.records.operator.timeline import MEMBER_FAILED
from txconsul.swim.messages import MemberState


class JobTests(SynchronousTestCase):
    """The problems that follow from an agent's failing jobs."""

    def test_codes(self):
        """
        A failing job is reported as a full or hanging disk only if it writes to the disk. A coordinate update that ACLs
        refuse gives no problem, and other failures give C{FAILING_JOB}.
        """
        disk = SimpleNamespace(latest=None, seconds_waiting=float)
        for name, fields, codes in (
            ("stored_data", {"overdue": True}, [HANGING_DISK]),
            ("stored_data", {"last_error": "No space left on device"}, [FULL_DISK]),
            ("stored_data", {"last_error": "other"}, [FAILING_JOB]),
            ("watch", {"overdue": True}, [FAILING_JOB]),
            ("watch", {"last_error": "No space left on device"}, [FAILING_JOB]),
            ("watch", {"last_error": "Permission denied"}, [FAILING_JOB]),
            ("coordinates_send", {"last_error": "Permission denied"}, []),
            ("coordinates_send", {"last_error": "ACL not found"}, []),
            ("coordinates_send", {"last_error": "other"}, [FAILING_JOB]),
            ("anti_entropy", {}, [FAILING_JOB]),
        ):
            jobs = [JobStatus(name=name, state=FAILING, **fields)]
            problems, _ = OwnProblems(
                Mock(), {}, jobs.copy, tuple, disk, float, AgentWarnings(), Entrances(float), tuple
            ).find(0.0)
            self.assertEqual([problem.code for problem in problems], codes, (name, fields))


class NameTests(SynchronousTestCase):
    """Names of nodes and services need a permission. Those of servers do not."""

    def test_groups(self):
        """
        A group of problems names only servers and readable nodes, and only readable services on those nodes, at most
        C{GROUP_NAMES_MAX} of each. All five nodes are counted.
        """
        self.patch(problem_groups, "GROUP_NAMES_MAX", 3)
        groups = ProblemGroups(permitted("node_prefix:read:n service_prefix:read:s"))
        for node, services in (
            ("hidden", ["s0"]),
            ("server", ["x"]),
            ("n1", ["s1", "s2", "s3", "s4"]),
            ("n2", []),
            ("n3", []),
        ):
            for service in services or [""]:
                groups.add(node, ClientProblem(code=UNKNOWN_TOKEN, name=service), is_server=node == "server")
        (group,) = groups.result()
        self.assertEqual((group.nodes, group.services, group.count), (("n1", "n2", "server"), ("s1", "s2", "s3"), 5))

    def test_findings(self):
        """A finding is shown only if each name in it may be read."""
        catalog = "node_prefix:read: service_prefix:read:"
        for finding, needed in (
            (Finding(nodes=("server", "n")), "node:read:n"),
            (Finding(area=PEERS, subject="peer"), "peering:read"),
            (Finding(job="watch"), f"agent:read:own {catalog}"),
            (Finding(job="other"), catalog),
            (Finding(problem="missing-permission"), catalog),
        ):
            history = FindingHistory()
            history.update([finding], ["server"], 1)
            tokens = [permitted(needed), *(token for _, token in without_each(needed))]
            shown = [len([*history.readable(token, "own")]) for token in tokens]
            self.assertEqual(shown, [1] + [0] * len(needed.split()), finding)

    def test_members(self):
        """The timeline names a client agent only to a token that may read it."""
        changes = [(1, MEMBER_FAILED, name) for name in "ab"]
        for servers, nodes in ((False, ["a"]), (True, ["a", "b"])):
            events = finish(member_events(changes, permitted("node:read:a"), servers=servers))
            self.assertEqual([node for event in events for node in event.nodes], nodes)


class ReportTests(SynchronousTestCase):
    """The parts of an agent's report. The agent is C{own}, and leads a secured cluster that has admitted C{known}."""

    def setUp(self):
        configuration, server = SimpleNamespace(node_name="own"), Mock(is_admitted=lambda one: one.name == "known")
        self.members = MemberSection(configuration, server, MagicMock(), MagicMock(), None, lambda: 0)
        self.work = WorkSection(configuration, list, {}, Mock(), Mock())

    def test_failedClients(self):
        """A failed client is named only to a token that may read its node. All are counted."""
        self.members.server, self.members.pools.lan.core.members = None, {}
        self.members.history.failed_clients = dict.fromkeys("ab", pack_time(0))
        report = self.members.state(Mock(authorizer=permitted("node:read:b"), servers=()))
        self.assertEqual(([one.node for one in report.failed_clients], report.failed_client_count), (["b"], 2))

    def test_jobs(self):
        """A job's error is shown only to a token with all permissions that the job's area needs."""
        for job, needed in (
            (JobStatus(area=PEERS, subject="peer"), "peering:read"),
            (JobStatus(area=PEERS), ""),
            (JobStatus(name="watch", subject="a"), "agent:read:own"),
            (JobStatus(name="leaf_certificates", subject="a"), "service_prefix:read:"),
            (JobStatus(area=CATALOG, subject="a"), "node_prefix:read: service_prefix:read:"),
            (JobStatus(name="other", subject="a"), ""),
        ):
            job = replace(job, last_error="secret")
            self.assertEqual(self.work._readable_job(job, permitted(needed)), job)
            for _, token in without_each(needed):
                self.assertNotIn("secret", repr(self.work._readable_job(job, token)))

    def test_refusedWrites(self):
        """A refused write of a service is shown only to a reader of all services."""
        for about, permissions, is_shown in (
            ("node=a", "", True),
            ("service=a", "", False),
            ("service=a", "service_prefix:read:", True),
        ):
            self.work.refused = {about: "error"}
            self.assertEqual(about in self.work._refused_writes(permitted(permissions)), is_shown)

    def test_members(self):
        """Members that are not admitted or do not answer are named if they may be read. Silent servers always are."""
        names, token = ("own", "known", "a", "b"), permitted("node_prefix:read: node:deny:b")
        core = self.members.pools.lan.core
        core.members = [*map(member, names)]
        self.assertEqual([*self.members._unadmitted(token)], ["a"])
        core.swim.unanswered, core.swim.members = (
            dict.fromkeys("ab", 1),
            dict.fromkeys("ab", Mock(state=MemberState.ALIVE)),
        )
        self.assertEqual(
            [self.members._silent_members(token, servers).keys() & {"a", "b"} for servers in ((), "b")],
            [{"a"}, {"a", "b"}],
        )


class TokenTests(EndpointTestCase):
    """Who gets a diagnosis, or the check of a promotion."""

    def test_diagnosis(self):
        """Operators get the whole diagnosis. The agent's own tokens get a limited one, as all do without servers."""
        self.served.policy(2, 'operator = "read"')
        for number, secret in enumerate(("operator", "agent", "recovery"), 2):
            self.served.token(secret, number, policies=(2,) if secret == "operator" else ())
        tokens = SimpleNamespace(agent="agent", recovery="recovery")
        examiner = Examiner(Mock(), Mock(), Mock(), Mock(is_removed=False), Mock(), Mock(), self.server, int, tokens)
        limited = Mock(findings=[Finding()])
        examiner._examine, examiner._diagnose_without_token = (
            AsyncMock(return_value="whole"),
            AsyncMock(return_value=limited),
        )
        for token, expected in (("operator", "whole"), ("agent", limited), ("recovery", limited)):
            self.assertEqual(self.outcome(examiner.diagnose("", token)), expected)
        self.assertRefused("'operator:read'", examiner.diagnose, "", "boss")
        tokens.agent = "operator"
        self.assertEqual(self.outcome(examiner.diagnose("", "operator")), "whole")
        self.server.token_resolver = Mock(authorizer=Mock(side_effect=NotCaughtUp()))
        self.assertEqual(self.outcome(examiner.diagnose("", "boss")), limited)

    def test_unknownToken(self):
        """
        A token that no server has checked is used only if it allows everything by default, as with C{down_policy =
        "allow"}. A checked token is always used.
        """
        for accessor, default, counts in (
            (UNKNOWN_ACCESSOR, False, False),
            (UNKNOWN_ACCESSOR, True, True),
            ("a", False, True),
        ):
            token = replace(permitted(default=default), accessor=accessor)
            self.assertEqual(
                self.outcome(permissions_of("", Mock(authorizer=Mock(return_value=token)), None)) is token, counts
            )

    def test_promotion(self):
        """
        The promotion check is refused without C{operator:read} or C{acl:read}. If the token cannot be checked, the
        check goes on, and here refuses because dc1 is the primary already.
        """
        configuration = SimpleNamespace(datacenter="dc1", primary_datacenter="dc1")
        checker = PromotionChecker(configuration, Mock(), Mock(), self.server, jobs=list, validate_as_primary=None)
        checker._servers = list
        for found, cause in (
            (permitted("acl:read"), "'operator:read'"),
            (permitted("operator:read"), "'acl:read'"),
            (NotCaughtUp(), "primary datacenter of its servers already"),
        ):
            self.server.token_resolver = Mock(authorizer=Mock(side_effect=[found]))
            self.assertRefused(cause, checker.check, PromotionCheckRequest())

    def test_refusals(self):
        """
        C{first_result} stops at a denied permission or an unexpected exception, but tries the next call after
        L{NotCaughtUp}. Only the denied permission counts as an obstacle.
        """
        for error, ends in ((PermissionDenied(), True), (ValueError(), True), (NotCaughtUp(), False)):
            result = first_result([partial(fail, error), partial(succeed, 1)], 1, self.served.clock)
            self.failureResultOf(result, type(error)) if ends else self.successResultOf(result)
            self.assertEqual(bool(obstacle_of([error])), isinstance(error, PermissionDenied))
