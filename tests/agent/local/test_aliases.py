"""Aliases of a local service follow every change of its checks."""

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.language.duration import SECOND
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import ServiceDefinition


class AliasTests(SynchronousTestCase):
    def setUp(self):
        agent = LocalAgent()
        agent.start()
        self.addCleanup(agent.stop)
        self.registrations = agent.registrations
        for name in ("web", "db"):
            self.registrations.register_service(ServiceDefinition(name=name), "", False)
        self.register("ttl", service_id="web", ttl=60 * SECOND)

    def register(self, name, **fields):
        self.registrations.register_check(CheckDefinition(name=name, **fields), "")

    def statuses(self):
        return {check.status for check in self.registrations.checks_of("")}

    def test_movedCheck(self):
        """An alias of a service passes once that service's critical check has been registered for another service."""
        self.register("alias", alias_service="web")
        self.register("ttl", service_id="db", ttl=60 * SECOND)
        self.assertEqual(self.statuses(), {"passing"})

    def test_manyOfTheNode(self):
        """All 220 alias checks of one service pass when its check passes, without exhausting the stack."""
        with self.registrations._local.at_once():
            for number in range(220):
                self.register(f"alias{number}", alias_service="web")
        self.registrations.update_check("ttl", "passing", "")
        self.assertEqual(self.statuses(), {"passing"})
