"""
An agent keeps nothing of what has been deleted: no reference cycle, and no item in a container without a limit.

C{tox -e search} compares 50 rounds with 500. docs/internals/tools.md says what to do when a test fails.
"""

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow, tries
from tests.api.http.asking import settings
from tests.memory import scenarios
from tests.memory.leak_search import find_leaks, running
from tests.memory.mesh_workloads import ENTRIES
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.records.config_entry.kinds import KINDS

#: The routes that no workload can use again and again. Their refusals are checked all the same.
WITHOUT_WORKLOAD = {
    "PUT /v1/acl/bootstrap": "it works once",
    "PUT /v1/txconsul/datacenter/confirm-primary": "it needs a primary datacenter that was built anew",
    "PUT /v1/operator/secrets": "it ends the token of all workloads",
    "* /v1/query/": "it always fails",
    "GET /v1/agent/host": "it reads the real host",
}


@slow
class LeakTests(SynchronousTestCase):
    def check(self, scenario: scenarios.Scenario, first: int, last: int) -> None:
        """Assert that there is no leak between these numbers of rounds, or in a long search between 50 and 500."""
        leaks = find_leaks(scenario, *((50, 500) if tries(1) >= 10 else (first, last)))
        self.assertEqual(len(leaks), 0, "\n".join(["", *leaks]))

    def test_routes(self) -> None:
        """
        Creating, using and deleting objects of each kind, at a follower and through a client agent, leaks no memory.
        """
        self.check(scenarios.ROUTES, 2, 6)

    def test_agents(self) -> None:
        """Adding and removing client agents, servers and datacenters leaks no memory."""
        self.check(scenarios.AGENTS, 1, 3)

    @long_search
    def test_secured(self) -> None:
        """The scenario of a secured cluster leaks no memory."""
        self.check(scenarios.SECURED, 1, 3)

    def test_leaders(self) -> None:
        """Restoring snapshots and changing the leader leaks no memory."""
        self.check(scenarios.LEADERS, 1, 3)


class WorkloadTests(SynchronousTestCase):
    @slow
    def test_everyRoute(self) -> None:
        """The leak scenarios use every HTTP route and method, except those listed in C{WITHOUT_WORKLOAD}."""
        api = APIDispatcher(None, settings(), ROUTES_WITH_ACL)
        routes = {route.path.decode(): route.methods for route in ROUTES_WITH_ACL}
        missing = {f"{method} {path}" for path, methods in routes.items() for method in methods}
        for scenario in scenarios.SCENARIOS:
            with running(scenario) as churn:
                churn.run_round(scenario.workloads)
            for method, target in churn.used:
                route = api.path_of(target.encode())
                missing.discard(f"{method if method in routes[route] else '*'} {route}")
        self.assertEqual(missing, set(WITHOUT_WORKLOAD))

    def test_everyKind(self) -> None:
        """Each kind of config entry that users can write has an entry in the workload for the mesh."""
        self.assertEqual(set(KINDS) - set(ENTRIES), {"bound-api-gateway", "sameness-group"})
