"""A reload of many services runs in steps, with requests in between."""

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.local_state import EVERYTHING
from txconsul.basics.steps import finish
from txconsul.records.catalog.services import CheckType, ServiceDefinition


class LongReloadTests(SynchronousTestCase):
    """L{DefinitionLoader.reload_in_steps}."""

    def load(self) -> None:
        """Start an agent with the service C{old} from a file, and C{api} from a request."""
        self.agent = LocalAgent()
        self.registrations = self.agent.registrations
        self.registrations.loader.load([{"name": "old", "checks": [{"ttl": "1m"}]}], [])
        self.registrations.register_service(ServiceDefinition(name="api"), "", False)

    def test_steps(self) -> None:
        """Each step adds at most one service, and watches are woken at the end."""
        self.load()
        woken: list[int] = []
        self.agent.local.watch(EVERYTHING, lambda: woken.append(len(self.registrations.services())))
        steps = self.registrations.loader.reload_in_steps([{"name": f"s{number}"} for number in range(9)], [])
        self.assertEqual({len(self.registrations.services()) for _ in steps}, set(range(1, 11)))
        self.assertEqual(set(woken), {10})

    def test_requestsInBetween(self) -> None:
        """
        Whichever step of a reload they follow, a registration through the API is kept with its check, and a
        deregistration leaves no check of that service behind.
        """
        files = [{"name": "new"}], [{"name": "of-api", "service_id": "api", "ttl": "1m"}]
        old = ServiceDefinition(name="old", check=CheckType(ttl=60 * 10**9))
        for count in range(1, 10):
            self.load()
            steps = self.registrations.loader.reload_in_steps(*files)
            for _ in range(count):
                next(steps, None)
            self.registrations.register_service(old, "", False)
            self.registrations.deregister_service("api")
            finish(steps)
            self.assertEqual(set(self.registrations.services()), {"old", "new"})
            self.assertEqual(set(self.registrations.checks()), {"service:old"})
