"""Registrations on a disk that hangs or fails."""

import shutil
from pathlib import Path
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from tests.storage.held_worker import HeldWorker
from txconsul.agent.local import registrations, stored_changes
from txconsul.errors import Unavailable
from txconsul.records.agent import LocalRequest, RegisterServiceRequest
from txconsul.records.catalog.services import CheckType, ServiceConnect, ServiceDefinition
from txconsul.records.health import PASSING
from txconsul.storage.file_writer import FileWriter, WriteFailed

TTL = 600_000_000_000


class SlowDiskTests(SynchronousTestCase):
    """An agent whose files are written when the test says so."""

    def setUp(self) -> None:
        self.directory = self.mktemp()
        self.disk = HeldWorker()
        self.agent = LocalAgent(self.directory, writer=FileWriter(self.disk))
        self.addCleanup(self.agent.running.stop_all)
        self.own = self.agent.registrations

    def register(self, name: str, *check_ids: str, **more: Any) -> Any:
        """Register a service as a client does, and return the result."""
        checks = tuple([CheckType(check_id=id, ttl=TTL) for id in check_ids])
        definition = ServiceDefinition(name=name, checks=checks, **more)
        request = RegisterServiceRequest(definition=definition, replace_existing_checks=True)
        return self.agent.served.call("Agent.RegisterService", request)

    def restarted(self) -> registrations.Registrations:
        """Return what another start finds in the data directory."""
        agent = LocalAgent(self.directory)
        agent.registrations.loader.load((), ())
        return agent.registrations

    def break_services(self) -> None:
        """Make the files of services unwritable."""
        path = Path(self.directory, "services")
        shutil.rmtree(path)
        path.touch()

    def test_acknowledgedWhenStored(self) -> None:
        """Changes take effect at once. Their responses wait for the disk, which gets them in order."""
        results = [self.register("web"), self.register("db", port=1), self.register("db", port=2)]
        results.append(self.agent.served.call("Agent.DeregisterService", LocalRequest(id="web")))
        self.agent.clock.advance(60)
        self.assertEqual([*self.own.services()], ["db"])
        for result in results:
            self.assertNoResult(result)
        self.disk.release()
        for result in results:
            self.successResultOf(result)
        self.assertEqual({id: service.port for id, service in self.restarted().services().items()}, {"db": 2})

    def test_ttlUpdate(self) -> None:
        """
        On a hanging disk, the update of a TTL check is answered after C{STATE_SECONDS}. The last update is stored when
        the disk works again.
        """
        self.register("web", "beat")
        self.disk.release()
        for output in ("first", "last"):
            result: Any = self.own.update_check("beat", PASSING, output)
            self.assertNoResult(result)
            self.agent.clock.advance(registrations.STATE_SECONDS)
            self.successResultOf(result)
        self.disk.release()
        self.assertEqual(self.restarted().checks()["beat"].output, "last")

    def test_tooMany(self) -> None:
        """
        While C{UNSTORED_MAX} registrations wait for the disk, a further one raises L{Unavailable}, even if their
        callers have cancelled. Registration works again once the disk has caught up.
        """
        self.patch(stored_changes, "UNSTORED_MAX", 2)
        for name in ("a", "b"):
            result = self.register(name)
            result.cancel()
            self.failureResultOf(result, CancelledError)
        self.assertRaises(Unavailable, self.register, "c")
        self.disk.release()
        self.register("c")
        self.assertEqual({*self.own.services()}, {"a", "b", "c"})

    def test_tooManyFailed(self) -> None:
        """
        Once C{FAILED_MAX} changes have failed to be stored, a registration raises L{Unavailable}, but maintenance mode
        still succeeds.
        """
        self.patch(stored_changes, "FAILED_MAX", 1)
        Path(self.directory).touch()
        for _ in range(2):
            result: Any = self.own.set_node_maintenance(True, "", "")
            self.disk.release()
            self.successResultOf(result)
        self.assertRaises(Unavailable, self.register, "web")

    def test_noMaintenanceToEnd(self) -> None:
        """Ending a maintenance does not wait for the disk if there is none."""
        self.successResultOf(self.own.set_node_maintenance(False, "", ""))

    def test_maintenanceEndedTwice(self) -> None:
        """The second request to end a maintenance also waits until the file is deleted."""
        self.own.set_node_maintenance(True, "", "")
        self.disk.release()
        self.own.set_node_maintenance(False, "", "")
        self.assertNoResult(self.own.set_node_maintenance(False, "", ""))

    def test_damagedMaintenance(self) -> None:
        """Ending a maintenance deletes its damaged file."""
        self.own.set_node_maintenance(True, "", "")
        self.disk.release()
        (file,) = Path(self.directory, "checks").iterdir()
        file.write_text("{")
        self.restarted().set_node_maintenance(False, "", "")
        self.assertFalse(file.exists())

    def test_undone(self) -> None:
        """A registration that cannot be stored fails, and the agent runs what it ran before."""
        self.register("web", "old", port=1)
        self.own.update_check("old", PASSING, "fine")
        self.disk.release()
        before = self.own.services(), self.own.checks()
        self.break_services()
        sidecar = ServiceConnect(sidecar_service=ServiceDefinition())
        results = [self.register("web", "new", port=2, connect=sidecar), self.register("db", "db")]
        self.disk.release()
        for result in results:
            self.assertIn("failed persisting", self.failureResultOf(result, WriteFailed).getErrorMessage())
        self.assertEqual((self.own.services(), self.own.checks()), before)

    def test_laterChangeStays(self) -> None:
        """A failed registration does not undo a later one."""
        self.register("other")
        self.disk.release()
        self.break_services()
        failed, later = self.register("web", port=1), self.register("web", port=2)
        self.disk.release_one()
        self.failureResultOf(failed, WriteFailed)
        Path(self.directory, "services").unlink()
        self.disk.release()
        self.successResultOf(later)
        self.assertEqual([own.services()["web"].port for own in (self.own, self.restarted())], [2, 2])
