"""The search for leaks finds those that are planted in an agent."""

import gc
import weakref

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import planted_error, slow
from tests.memory import leak_search
from tests.memory.churn import Churn
from tests.memory.cycles import garbage_cycles
from tests.memory.scenarios import Scenario
from txconsul.agent.memory.garbage_collector import freeze
from txconsul.errors import TxconsulError
from txconsul.state import query_template
from txconsul.testing import MemoryCluster


def one_server() -> Churn:
    cluster = MemoryCluster().start()
    return Churn(cluster, "", cluster.servers)


@planted_error
class PlantedLeakTests(SynchronousTestCase):
    def test_leaks(self) -> None:
        """
        The leak search finds a cycle, a growing attribute, a module's variable, a timer, and an overfull container.
        """
        self.patch(leak_search, "_SETTLING_SECONDS", 1)
        self.patch(leak_search, "LIMITS", {**leak_search.LIMITS, "CheckHistory.recent": 1})
        self.patch(query_template, "RENDERED_KEPT", [])

        def leaky(churn: Churn) -> None:
            agent = churn.agent.agent
            vars(agent.local).setdefault("planted", {})[churn.name] = 1
            query_template.RENDERED_KEPT.append(churn.name)
            for _ in range(5):  # the number of the agent's own timers varies, and could hide a single one
                churn.agent._clock.callLater(1e6, print, churn.name)
            agent.server.store.check_history.recent.append(None)
            query = {"Name": "$", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "web"}}
            churn.ok("DELETE", f"query/{churn.ok('POST', 'query', query)['ID']}")

        def parse_with_cycle(template: query_template.QueryTemplate, path: str, text: str) -> str:
            template.planted = template
            return parse(template, path, text)

        parse = query_template.QueryTemplate._parse
        self.patch(query_template.QueryTemplate, "_parse", parse_with_cycle)
        leaks = "\n".join(leak_search.find_leaks(Scenario(one_server, [leaky], False, False), 1, 5))
        for found in (
            "cycles of QueryTemplate",
            "LocalState.planted has grown from 1 by 4",
            "txconsul.state.query_template.RENDERED_KEPT has grown",
            "instances of _Call has grown",
            "CheckHistory.recent has 25 items, above its limit",
        ):
            self.assertIn(found, leaks)


@slow
class FrozenCycleTests(SynchronousTestCase):
    def setUp(self) -> None:
        gc.freeze()
        self.addCleanup(gc.unfreeze)
        self.addCleanup(gc.enable)
        gc.disable()

    def test_coroutine(self) -> None:
        """The search finds a cycle that the collector would break by closing its coroutine."""

        async def wait(response: Deferred[None]) -> None:
            await response

        waiting = Deferred.fromCoroutine(wait(Deferred()))
        self.assertEqual(garbage_cycles(), {})
        del waiting
        self.assertIn("coroutine", "".join(garbage_cycles()))

    def test_error(self) -> None:
        """
        An error that has passed through a coroutine is left in a reference cycle. After C{freeze}, the failure's
        traceback still names the coroutine, and the error is freed as soon as the failure is deleted.
        """

        async def wait(response: Deferred[None]) -> None:
            await response

        def fail_coroutine() -> list[object]:
            response: Deferred[None] = Deferred()
            failures: list[object] = []
            Deferred.fromCoroutine(wait(response)).addErrback(failures.append)
            response.errback(TxconsulError())
            return failures

        fail_coroutine()
        self.assertIn("TxconsulError", "".join(garbage_cycles()))
        (failure,) = fail_coroutine()
        error = weakref.ref(failure.value)
        freeze()
        self.assertIn("in wait", failure.getTraceback())
        del failure
        self.assertIsNone(error())
