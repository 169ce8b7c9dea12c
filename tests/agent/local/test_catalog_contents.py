"""What the catalog shows of an agent's checks, and what the agent says when it removes something from there."""

from msgspec.structs import replace
from twisted.logger import LogLevel, capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import NODE, LocalAgent
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType, NodeService, ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING, WARNING, HealthCheck

TTL = 3600 * 10**9


class CatalogTestCase(SynchronousTestCase):
    """An agent with its catalog."""

    def setUp(self):
        self.agent = LocalAgent()
        self.own = self.agent.registrations
        self.agent.start()
        self.addCleanup(self.agent.stop)

    def register(self, name="web", **fields):
        self.own.register_service(ServiceDefinition(id="web", name=name, **fields), "", False)

    def write_to_catalog(self, **fields):
        self.agent.served.call("Catalog.Register", replace(NODE, **fields))

    def compare(self):
        self.agent.entropy.compare_soon()
        self.agent.clock.advance(0)


class FirstFailureTests(CatalogTestCase):
    """Only the first output of a failure does not wait."""

    def report(self, status, output, id="c"):
        """Report a result, and return the output in the catalog."""
        self.own.update_check(id, status, output)
        self.agent.clock.advance(0)
        return self.agent.checks()[id].output

    def test_new(self):
        """
        The first output of a new critical or warning check reaches the catalog at once, whether or not the check was
        synced before. Later outputs, and all outputs of a passing check, are not sent at once.
        """
        for status, stored in ((CRITICAL, "first"), (WARNING, "first"), (PASSING, "")):
            for id in (f"{status}-before", f"{status}-after"):
                self.register(check=CheckType(check_id=id, ttl=TTL, status=status))
                if id.endswith("after"):
                    self.agent.clock.advance(0)
                found = [self.report(status, output, id) for output in ("first", "second", "", "third")]
                self.assertEqual(found, [stored] * 4, id)

    def test_changed(self):
        """
        After a critical check is registered with a new definition, its next output reaches the catalog at once. After
        an identical registration, it does not.
        """
        self.register(check=CheckType(check_id="c", ttl=TTL))
        self.report(CRITICAL, "first")
        self.register(check=CheckType(check_id="c", ttl=TTL))
        self.assertEqual(self.report(CRITICAL, "second"), "first")
        self.register(check=CheckType(check_id="c", ttl=2 * TTL))
        self.agent.clock.advance(0)
        self.assertEqual([self.report(CRITICAL, output) for output in ("third", "fourth")], ["third"] * 2)


class CopiedFieldTests(CatalogTestCase):
    """A check follows its service."""

    def add_checks(self, **fields):
        self.register(check=CheckType(check_id="inner", ttl=TTL), **fields)
        self.own.register_check(CheckDefinition(name="own", service_id="web", ttl=TTL), "")
        self.own.set_service_maintenance("web", True, "", "")
        self.own.update_check("own", PASSING, "fine")
        self.agent.clock.advance(0)

    def all_fields(self):
        """Return the checks at the agent and in the catalog, without their indexes."""
        return [
            {id: replace(check, create_index=0, modify_index=0) for id, check in checks.items()}
            for checks in (self.own.checks(), self.agent.checks())
        ]

    def test_registeredAgain(self):
        """
        After a service is registered again with another name or other tags, its checks equal those of a service that
        had these values from the start, at the agent and in the catalog.
        """
        for fields in ({"name": "shop", "tags": ("old",)}, {"tags": ("new",)}, {}):
            self.setUp()
            self.add_checks(**fields)
            expected = self.all_fields()
            self.setUp()
            self.add_checks(tags=("old",))
            self.register(**fields)
            self.agent.clock.advance(0)
            self.assertEqual(self.all_fields(), expected)

    def test_overriddenTags(self):
        """
        With C{enable_tag_override}, tags that were changed in the catalog are copied to all the service's checks, at
        the agent and in the catalog.
        """
        self.add_checks(tags=("old",), enable_tag_override=True)
        self.write_to_catalog(service=replace(self.agent.services()["web"], tags=("new",)))
        self.compare()
        tags = [check.service_tags for checks in self.all_fields() for check in checks.values()]
        self.assertEqual(tags, [("new",)] * 6)


class RemovalTests(CatalogTestCase):
    """The log explains why something has left the catalog."""

    def advice(self, action):
        with capturedLogs() as events:
            action()
        return [(event["log_level"], formatEvent(event)) for event in events if "/register" in formatEvent(event)]

    def test_onlyInCatalog(self):
        """
        When the agent removes a service and a node check that only the catalog had, it warns about each and names the
        API route for registering it at the agent. The service's own check gets no warning.
        """
        checks = (HealthCheck(check_id="disk"), HealthCheck(check_id="port", service_id="billing"))
        self.write_to_catalog(service=NodeService(service="billing"), checks=checks)
        service, check = self.advice(self.compare)
        self.assertEqual((service[0], check[0]), (LogLevel.warn, LogLevel.warn))
        self.assertRegex(service[1], "/v1/agent/service/register .* service=billing node=a$")
        self.assertRegex(check[1], "/v1/agent/check/register .* check=disk node=a$")

    def test_deregistered(self):
        """Deregistering a service at the agent logs no advice about how to register it."""
        self.register(check=CheckType(ttl=TTL))
        self.compare()
        self.own.deregister_service("web")
        self.assertEqual(self.advice(self.compare), [])

    def test_start(self):
        """
        A service that only the catalog has when the agent starts is logged at the level C{info}, because it may just
        have been deleted from a configuration file.
        """
        self.agent = LocalAgent()
        self.addCleanup(self.agent.stop)
        self.write_to_catalog(service=NodeService(service="billing"))
        self.assertEqual([level for level, _ in self.advice(self.agent.start)], [LogLevel.info])
