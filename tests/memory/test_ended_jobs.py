"""Jobs that have ended leave no work, no files and no names behind, although the proxies that have read them stay."""

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from tests.memory.census import Census
from tests.memory.ended_jobs import JOBS, MARK
from tests.memory.leak_search import running
from tests.memory.limits import LIMITS

#: As in Consul, some virtual addresses are never freed. A terminating gateway also shows those of former services.
VIRTUAL_ADDRESSES = ("Tables.virtual_ips.rows", "NodeService.tagged_addresses")


@slow
class EndedJobTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.churn = self.enterContext(running(JOBS))
        self.cluster, self.client = self.churn.cluster, self.churn.agent

    def run_jobs(self) -> None:
        for _ in range(2):
            self.churn.run_round(JOBS.workloads)

    def skip_hours(self, *steps: int) -> None:
        for hours in steps:
            self.cluster.clock.now += hours * 3600
            self.cluster.advance(35)

    def idle_calls(self) -> float:
        """Return how many calls the client agent sends in ten minutes."""
        before = self.calls()
        self.cluster.advance(600)
        return self.calls() - before

    def calls(self) -> float:
        lines = self.churn.ok("GET", "agent/metrics?format=prometheus").decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith("consul_client_rpc "))

    @long_search
    def test_calls(self) -> None:
        """
        Sixty-eight hours after short-lived jobs have ended, when all certificates were due, the idle client agent sends
        at most 10% more RPC calls than before the jobs.
        """
        self.skip_hours(34, 34)
        before = self.idle_calls()
        self.run_jobs()
        self.skip_hours(34, 34)
        self.assertLessEqual(self.idle_calls(), 1.1 * before)  # periodic calls have random intervals

    def test_files(self) -> None:
        """After short-lived jobs have ended, the client agent's cache has the same files as before them."""
        before = set(self.client.cache_disk.contents)
        self.run_jobs()
        self.cluster.advance(10)
        self.assertEqual(set(self.client.cache_disk.contents), before)

    def test_names(self) -> None:
        """
        Eight days after short-lived jobs have ended and with the caches emptied, their names remain only in bounded
        containers and among the virtual addresses.
        """
        self.run_jobs()
        self.skip_hours(*[48] * 4)
        agents = [*self.cluster.agents.values()]
        for agent in agents:
            agent.agent.budget.extra_bytes = int
            agent.agent.budget.change(0)
        self.cluster.advance(15)
        self.assertEqual(Census(agents, {*LIMITS, *VIRTUAL_ADDRESSES}, MARK).marked, set())
