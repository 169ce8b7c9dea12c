"""Servers that know thousands of client agents."""

import json
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

from tests.request_sizes.measuring import MeteredClock
from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.records.operator.client_problems import ClientProblem, ReportProblemsRequest
from txconsul.records.query import Context
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.testing import MemoryAgent, MemoryCluster, memory_cluster
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
#: The agents with a problem have one of these each.
PROBLEMS = (
    ClientProblem(code="unknown-token", name="web"),
    ClientProblem(code="expiring-certificate", name="agent", figure=int(BEGAN_UTC) + 9 * 86400),
    ClientProblem(code="full-disk", figure=1 << 20),
    ClientProblem(code="clock-skew", figure=9000),
    ClientProblem(code="failing-job", name="watch"),
)
_VIEWER = 'operator = "read" node_prefix "worker" { policy = "read" } service "web" { policy = "read" }'


class ManyClients:
    """
    Three servers and a client agent with default deny. The other clients are only entries in their lists of members.

    @ivar viewer: a token whose rules must be matched with each name.
    """

    def __init__(self, meter: Callable[[], float], clients: int = 5000, faulty: int = 500) -> None:
        """@param meter: returns the work so far, in seconds."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        with patch.object(memory_cluster, "SimulatedClock", lambda now: MeteredClock(now, meter)):
            self.cluster = cluster = MemoryCluster(3, 1, configuration={"acl": acl}).start()
        cluster.advance(15)
        self._write("acl/policy", {"Name": "viewer", "Rules": _VIEWER})
        self.viewer = self._write("acl/token", {"Policies": [{"Name": "viewer"}]})["SecretID"]
        tags = cluster["client1"].agent.pools.lan.tags
        members = [
            Member(f"worker{number}", bytes([10, 9, *divmod(number, 256)]), 8301, tags, MemberStatus.ALIVE, b"")
            for number in range(clients)
        ]
        for agent in cluster.agents.values():
            for member in members:
                agent.agent.pools.lan.core.members.mark_joined(member)
        for number, member in enumerate(members[:: clients // faulty]):
            problems = (PROBLEMS[number % len(PROBLEMS)],)
            request = ReportProblemsRequest(node=member.name, problems=problems, relayed=True)
            for server in cluster.servers:
                server.agent.door.call("Operator.ReportProblems", request, Context(token=ROOT))

    def _write(self, path: str, body: object) -> Any:
        return self.cluster["server1"].ask("PUT", f"/v1/{path}", json.dumps(body), {"X-Consul-Token": ROOT}).json()

    def diagnose(self, agent: MemoryAgent) -> tuple[bytes, float, float]:
        """@return: a new diagnosis, and the seconds of the longest turn of any agent and of all turns together."""
        clock = self.cluster.clock
        self.cluster.advance(SHARED_SECONDS)
        clock.cost = clock.longest = 0.0
        response = agent.ask("GET", "/v1/txconsul/diagnosis", headers={"X-Consul-Token": self.viewer})
        return response.body, clock.longest, clock.cost

    def close(self) -> None:
        """End the agents."""
        for agent in self.cluster.agents.values():
            agent.kill()
