"""The work of a command is not the product of two sizes. All servers would do it at once, and again at each start."""

from twisted.trial.unittest import SynchronousTestCase

from tests.counting import at_most_lines
from tests.state.driving import Driven
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.terminating_gateway import LinkedService, TerminatingGatewayConfigEntry
from txconsul.records.health import HealthCheck
from txconsul.state.db import watches


class CostTests(SynchronousTestCase):
    def test_longPrefix(self) -> None:
        """The tombstones around a prefix are found without a lookup for each of its bytes."""
        it, key = Driven(), b"a" * 5000
        it.kv("set", key)
        for deleted in (b"a", b"aaa", b"aa0", b"ab"):
            it.kv("set", deleted)
            it.kv("delete", deleted)
        with at_most_lines(2000):
            index, _ = it.store.kv.list(key)
        self.assertEqual(index, it.store.tables.tombstones.get(b"aaa"))

    def test_nodeChecks(self) -> None:
        """
        Registering 100 checks on a node with 100 services executes at most 80,000 lines, and still raises a service's
        index and wakes its watch.
        """
        it = Driven()
        for number in range(100):
            it.register("n", service=NodeService(id=f"s{number}", service=f"s{number}"))
        woken = it.watch(watches.service("s7"))
        with at_most_lines(80_000):
            it.register("n", checks=tuple(HealthCheck(node="n", check_id=f"c{number}") for number in range(100)))
        self.assertEqual((woken, it.store.catalog.health_index("s7")), ([it.index], it.index))

    def test_gatewayChecks(self) -> None:
        """
        Registering 100 checks of a gateway with 200 services executes at most 80,000 lines, and still raises a
        service's index and wakes its watch.
        """
        it, services = Driven(), tuple(LinkedService(name=f"s{number}") for number in range(200))
        entry = TerminatingGatewayConfigEntry(name="g", services=services)
        it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        it.register("n", service=NodeService(id="g", service="g", kind="terminating-gateway"))
        woken = it.watch(watches.mesh("s7"))
        checks = tuple(HealthCheck(node="n", check_id=f"c{number}", service_id="g") for number in range(100))
        with at_most_lines(80_000):
            it.register("n", checks=checks)
        self.assertEqual((woken, it.store.catalog.mesh_index("s7")), ([it.index], it.index))
