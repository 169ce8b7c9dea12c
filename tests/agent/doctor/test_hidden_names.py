"""What the doctor and the timeline show only to tokens with a permission, and what an agent says of its jobs."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.endpoints.acl.permitted import permitted, without_each
from txconsul.agent.doctor import problem_groups
from txconsul.agent.doctor.own_problems import OwnProblems
from txconsul.agent.doctor.problem_groups import ProblemGroups
from txconsul.agent.doctor.warnings import AgentWarnings
from txconsul.agent.timeline.events import member_events
from txconsul.agent.timeline.findings import FindingHistory
from txconsul.records.operator.client_problems import FAILING_JOB, FULL_DISK, HANGING_DISK, UNKNOWN_TOKEN, ClientProblem
from txconsul.records.operator.doctor import Finding
from txconsul.records.operator.jobs import FAILING, PEERS, JobStatus
from txconsul.records.operator.timeline import MEMBER_FAILED
from txconsul.steps import finish


class JobTests(SynchronousTestCase):
    """The problems that follow from an agent's failing jobs."""

    def test_codes(self):
        """Only a job that writes to the disk shows a full or hanging one. A refused coordinate is no own problem."""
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
            problems, _ = OwnProblems(Mock(), {}, jobs.copy, tuple, disk, float, AgentWarnings()).find(0.0)
            self.assertEqual([problem.code for problem in problems], codes, (name, fields))


class NameTests(SynchronousTestCase):
    """Names of nodes and services need a permission. Those of servers do not."""

    def test_groups(self):
        """A service is named only with its node, and both only up to a limit."""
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
