"""Automatic ports of sidecars, across reloads and restarts."""

from pathlib import Path
from typing import Any

from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.local_agent import LocalAgent
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.configuration.definitions.sidecar import SUFFIX
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import ServiceDefinition


def service(name: str, **sidecar: Any) -> dict[str, Any]:
    """Return the definition of a service with a sidecar."""
    return {"name": name, "address": "10.0.0.1", "port": 80, "connect": {"sidecar_service": sidecar}}


A, B, C = map(service, "abc")
#: Definitions that name the port 1.
RIVALS = (
    {"name": "x", "port": 1},
    service("x", port=1),
    service("x", port=99, proxy={"upstreams": [{"destination_name": "db", "local_bind_port": 1}]}),
)


class SidecarPortTests(SynchronousTestCase):
    """An agent whose range starts at 1."""

    def setUp(self) -> None:
        self.directory = self.mktemp()
        self.restart()

    def restart(self, *defined: dict[str, Any], ports: tuple[int, int] = (1, 9), reloads_first: bool = False) -> None:
        """Start an agent with these services in its files."""
        self.agent = LocalAgent(self.directory, ports=ports)
        if reloads_first:
            self.reload(*defined)
        with capturedLogs() as events:
            self.agent.registrations.loader.load(defined, ())
        self.log = "\n".join(map(formatEvent, events))

    def reload(self, *defined: dict[str, Any]) -> None:
        """Replace the services of the files."""
        with capturedLogs() as events:
            self.agent.registrations.loader.reload(defined, ())
        self.log = "\n".join(map(formatEvent, events))

    def register(self, definition: dict[str, Any]) -> None:
        """Register a service as the HTTP API does."""
        self.agent.registrations.register_service(from_configuration(ServiceDefinition, definition), "", False)

    def assertPorts(self, **expected: int) -> None:
        """The sidecars of these services have these ports, also in their tagged addresses and their checks."""
        self.agent.network.dialled.clear()
        self.agent.clock.advance(10)
        for name, port in expected.items():
            sidecar = self.agent.registrations.service(name + SUFFIX)
            self.assertEqual({sidecar.port, *(one.port for one in sidecar.tagged_addresses.values())}, {port}, name)
            self.assertRegex(" ".join(self.agent.network.dialled), rf"[:=]{port}\b(?!\.)")

    def test_stay(self) -> None:
        """
        Sidecars keep their automatic ports across reloads and restarts, also when the definitions change order, new
        sidecars are added, or a service moves from the API into a file.
        """
        self.register(A)
        self.reload(B)
        self.restart(C, B)
        self.assertPorts(a=1, b=2, c=3)
        self.restart(service("d"), C, B, reloads_first=True)
        self.assertPorts(a=1, b=2, c=3, d=4)
        for _ in range(2):
            self.restart(C, B, A)
            self.assertPorts(a=1, b=2, c=3)
            self.assertNotIn("port", self.log)

    def test_freed(self) -> None:
        """
        When a sidecar is no longer defined, its port goes to the next sidecar and its file in C{sidecar-ports} is
        deleted.
        """
        for load in (self.reload, self.restart):
            load(A)
            load(B)
            self.assertPorts(b=1)
            load()
            self.assertEqual([*Path(self.directory, "sidecar-ports").iterdir()], [])

    @slow
    def test_named(self) -> None:
        """
        If a definition in a file names a sidecar's automatic port, a reload or restart moves that sidecar to another
        port and logs it. The sidecar keeps the new port after that definition is gone.
        """
        for load in (self.reload, self.restart):
            for rival in RIVALS:
                for defined in ([A], []):
                    self.setUp()
                    (self.reload if defined else self.register)(A)
                    load(*defined, rival)
                    self.assertPorts(a=2)
                    self.assertIn("has it: service=a-sidecar-proxy from=1 to=2", self.log)
                    self.restart(*defined)
                    self.assertPorts(a=2)

    def test_namedByRequest(self) -> None:
        """
        A registration through the API that names another sidecar's automatic port moves that sidecar only at the next
        start.
        """
        self.reload(A)
        self.register(service("b", port=1))
        self.assertPorts(a=1, b=1)
        self.restart(A)
        self.assertPorts(a=2, b=1)

    def test_ownDefinition(self) -> None:
        """A port that is added to a sidecar's definition replaces its automatic port, and the change is logged."""
        self.reload(A)
        self.restart(service("a", port=7))
        self.assertPorts(a=7)
        self.assertIn("from=1 to=7", self.log)

    def test_range(self) -> None:
        """
        After a restart with another port range, sidecars with automatic ports move into it and an explicit port stays.
        If the range is full, a sidecar keeps its old port and the log says so.
        """
        self.reload(A)
        self.register(B)
        self.register(service("c", port=3))
        self.restart(A, ports=(5, 5))
        self.assertPorts(a=5, b=2, c=3)
        self.assertIn("No port is free", self.log)
        self.restart(A, ports=(5, 6))
        self.assertPorts(a=5, b=6, c=3)
        self.assertIn("outside the range: service=b-sidecar-proxy from=2 to=6", self.log)

    def test_refusedReload(self) -> None:
        """A reload that finds no free port changes no service and no check."""
        moved = {"check": {"id": "moved", "ttl": "1h"}}
        self.restart({**A, **moved}, {"name": "changed"}, ports=(1, 1))
        registrations = self.agent.registrations
        registrations.update_check("moved", "passing", "")
        registrations.set_service_maintenance("a", True, "", "")
        before = registrations.services(), registrations.checks()
        self.assertRaises(InvalidRequest, self.reload, {"name": "changed", "port": 70}, {**B, **moved}, C)
        self.assertEqual((registrations.services(), registrations.checks()), before)

    def test_refusedReloadWithChecks(self) -> None:
        """
        A reload that fails for lack of sidecar ports leaves the checks as they were, although it would have added one
        and moved another from the node to a service.
        """
        loader, checks = self.agent.registrations.loader, [{"id": id, "name": id, "ttl": "1h"} for id in ("old", "new")]
        loader.reload([{"name": "kept"}], checks[:1])
        before = self.agent.registrations.checks()
        self.assertRaises(InvalidRequest, self.reload, {"name": "kept", "checks": checks}, *map(service, "abcdefghij"))
        self.assertEqual(self.agent.registrations.checks(), before)

    def test_requestDuringRefusedReload(self) -> None:
        """A service that is registered during a refused reload stays, with its check."""
        self.restart(ports=(1, 1))
        registrations = self.agent.registrations
        steps = registrations.loader.reload_in_steps([{"name": "first"}, A, B], ())
        while "first" not in registrations.services():
            next(steps)
        self.register({"name": "late", "check": {"id": "alive", "ttl": "1h"}})
        self.assertRaises(InvalidRequest, list, steps)
        self.assertEqual(([*registrations.services()], [*registrations.checks()]), (["late"], ["alive"]))
