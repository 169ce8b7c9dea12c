"""A service keeps all its old or all its new checks, whenever its agent crashes, loses power or meets a disk error."""

import errno
import shutil
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

from twisted.internet.defer import maybeDeferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.local.recorded_disk import Image, Moment, RecordedDisk, unpack
from tests.agent.local_agent import LocalAgent
from tests.storage.held_worker import HeldWorker
from txconsul.agent.local.registrations import Registrations
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import agent_flags
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType, ServiceConnect, ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING
from txconsul.storage import file_writer
from txconsul.storage.file_writer import FileWriter

TTL = 600_000_000_000
LOG = "registrations.redo"
Request = Callable[[Registrations], Any]
#: By the ID of a service: its port, and the IDs and notes of its checks.
Services = dict[str, tuple[int, frozenset[tuple[str, str]]]]


def register(version: int, *ids: str, name: str = "web", sidecar: bool = False, replace: bool = True) -> Request:
    """Return a registration whose port and notes have a version."""

    def checks(*ids: str) -> tuple[CheckType, ...]:
        return tuple([CheckType(check_id=id, ttl=TTL, notes=str(version)) for id in ids])

    connect = ServiceConnect(sidecar_service=ServiceDefinition(checks=checks("proxy"))) if sidecar else None
    definition = ServiceDefinition(name=name, port=version, checks=checks(*ids), connect=connect)
    return lambda own: own.register_service(definition, "", replace)


def deregister(own: Registrations) -> Any:
    return own.deregister_service("web")


def maintain(own: Registrations) -> Any:
    return own.set_service_maintenance("web", True, "", "")


def add_check(own: Registrations) -> Any:
    return own.register_check(CheckDefinition(name="separate", service_id="web", ttl=TTL), "")


def remove_check(own: Registrations) -> Any:
    return own.deregister_check("a")


#: The requests that are stored before, and those that are interrupted. Of several, the disk gets all as one batch.
HISTORIES: dict[str, tuple[list[Request], list[Request]]] = {
    "first": ([], [register(1, "a", "b")]),
    "firstWithSidecar": ([], [register(1, "a", sidecar=True)]),
    "changedChecks": ([register(1, "a", "b")], [register(2, "a", "b")]),
    "otherChecks": ([register(1, "a", "b"), maintain], [register(2, "c", "d")]),
    "addedChecks": ([register(1, "a")], [register(2, "b", "c", replace=False)]),
    "changedSidecar": ([register(1, "a", sidecar=True)], [register(2, "b", sidecar=True)]),
    "removal": ([register(1, "a"), maintain, add_check], [deregister]),
    "removalWithSidecar": ([register(1, "a", sidecar=True)], [deregister]),
    "removalOfCheck": ([register(1, "a", "b")], [remove_check]),
    "mergedReturn": ([register(1, "a"), maintain], [deregister, register(2, "b")]),
    "mergedRemoval": ([register(1, "a")], [register(2, "b"), deregister]),
    "mergedAdditions": ([], [register(1, "a"), maintain, add_check]),
    "mergedReplacements": ([register(1, "a")], [register(2, "a", "b"), register(3, "b", "c")]),
}


def services_of(own: Registrations) -> Services:
    return {
        id: (service.port, frozenset((check.check_id, check.notes) for check in own.checks_of(id)))
        for id, service in own.services().items()
    }


class CrashTestCase(SynchronousTestCase):
    """An agent whose file operations are recorded."""

    def setUp(self) -> None:
        self.patch(file_writer, "OPEN_FILES_MAX", 2)
        self.root, self.copy = Path(self.mktemp()).absolute(), Path(self.mktemp()).absolute()
        self.root.mkdir()
        self.disk = RecordedDisk(self, self.root)
        self.worker = HeldWorker()
        self.writer = FileWriter(self.worker)
        self.own = self.started(self.root, self.writer)
        self.worker.release()

    def started(self, directory: Path, writer: FileWriter | None = None) -> Registrations:
        own = LocalAgent(str(directory), writer=writer).registrations
        own.loader.load((), ())
        return own

    def store(self, *requests: Request) -> None:
        """Make requests, one after the other."""
        for request in requests:
            maybeDeferred(request, self.own).addErrback(lambda failure: None)
            self.worker.release()

    def interrupt(self, *requests: Request) -> tuple[list[Services], list[Moment]]:
        """Make requests while the disk is busy. Return the services before and after each, and the disk's states."""
        versions, moments = [services_of(self.own)], [self.disk.moment()]
        self.writer.flush()
        for request in requests:
            request(self.own).addErrback(lambda failure: None)
            versions.append(services_of(self.own))
        self.disk.on_change = lambda: moments.append(self.disk.moment())
        self.worker.release()
        self.disk.on_change = lambda: None
        return versions, moments

    def restarted(self, image: Image) -> Services:
        """Return the services of an agent that starts with these files."""
        shutil.rmtree(self.copy, ignore_errors=True)
        unpack(image, self.copy)
        return services_of(self.started(self.copy))

    def refuse(self, operation: str, part: str) -> None:
        """Let an operation fail for all paths with this part."""

        def before(name: str, path: str) -> None:
            if name == operation and part in path.removeprefix(str(self.root)):
                raise OSError(errno.ENOSPC, "No space left on device")

        self.disk.before = before

    def assertHasOldOrNewChecks(self, found: Services, versions: list[Services]) -> None:
        """Each service has at least the checks of one of its versions, in any definition."""
        for id, (_, checks) in found.items():
            wanted = [dict(version[id][1]).keys() for version in versions if id in version]
            self.assertTrue(any(one <= dict(checks).keys() for one in wanted), (id, checks))


def images_of(moments: list[Moment]) -> set[Image]:
    return {image for moment in moments for image in moment.after_power_cut()}


def for_each_history(case: type[Any]) -> type[Any]:
    """Add a test for each history to each method C{check_*}."""
    for name, method in [*vars(case).items()]:
        if name.startswith("check_"):
            for label, history in HISTORIES.items():
                setattr(case, f"test_{name[6:]}_{label}", lambda self, run=method, one=history: run(self, *one))
    return case


@slow
@for_each_history
class HistoryTests(CrashTestCase):
    """Each history is interrupted after each file operation, and loses each part of what was not synced."""

    def check_powerCut(self, before: list[Request], requests: list[Request]) -> None:
        """The agent returns with the services and checks from before or after a request, the last one if it is done."""
        self.store(*before)
        versions, moments = self.interrupt(*requests)
        acknowledged = images_of(moments[-1:])
        for image in images_of(moments):
            self.assertIn(self.restarted(image), versions[-1:] if image in acknowledged else versions)

    def check_withoutLog(self, before: list[Request], requests: list[Request]) -> None:
        """If there is no space for the redo log, no service lacks a check."""
        self.store(*before)
        self.refuse("write", LOG)
        versions, moments = self.interrupt(*requests)
        for image in images_of(moments):
            self.assertHasOldOrNewChecks(self.restarted(image), versions)

    def test_movedCheck(self) -> None:
        """
        After a power cut at any point while a check moves to another service, the agent restarts with the state from
        before or after one of the requests.
        """
        self.check_powerCut([register(1, "a")], [register(2, "b"), register(1, "a", name="db")])


@slow
class RecoveryTests(CrashTestCase):
    """A start after a crash during a replacement."""

    def setUp(self) -> None:
        super().setUp()
        self.store(register(1, "a", "b"))
        (self.old, self.new), moments = self.interrupt(register(2, "b", "c"))
        first = {one for one in moments[0].shown if one[0] != LOG}
        self.begun = next(one.shown for one in moments if first != {one for one in one.shown if one[0] != LOG})

    def crashed(self) -> tuple[Path, RecordedDisk]:
        """Return a directory in which one file of the replacement has changed, and its disk."""
        self.root = Path(self.mktemp()).absolute()
        unpack(self.begun, self.root)
        self.disk = RecordedDisk(self, self.root)
        return self.root, self.disk

    def test_secondPowerCut(self) -> None:
        """A power cut at any point of the recovery from a crash still leaves the new checks for the next start."""
        root, disk = self.crashed()
        moments = [disk.moment()]
        disk.on_change = lambda: moments.append(disk.moment())
        self.started(root)
        for image in images_of(moments):
            self.assertEqual(self.restarted(image), self.new)

    def test_fullDisk(self) -> None:
        """
        After a crash during a replacement of checks, the agent starts with the new checks even if the disk refuses all
        writes.
        """
        root, _ = self.crashed()
        self.refuse("write", "")
        self.assertEqual(services_of(self.started(root)), self.new)

    def test_fullDiskRepaired(self) -> None:
        """Checks that a start could not store on a full disk are stored when the disk works again."""
        root, disk = self.crashed()
        self.refuse("write", "")
        own = self.started(root)
        disk.before = lambda operation, path: None
        own.stopService()
        self.assertEqual(self.restarted(disk.moment().shown), self.new)

    def test_emptyLog(self) -> None:
        """After the recovery from a crash, the redo log is empty, so a release that does not read it misses nothing."""
        root, _ = self.crashed()
        self.started(root)
        self.assertEqual((root / LOG).read_bytes(), b"")

    def test_validation(self) -> None:
        """Validating a configuration changes no file in the data directory of a crashed agent."""
        root, disk = self.crashed()
        before = disk.moment().shown
        check = 'check { id = "c" name = "c" ttl = "1s" }'
        load_and_validate(agent_flags([f"-data-dir={root}", "-bind=127.0.0.1", f"-hcl={check}"]), Clock())
        self.assertEqual(disk.moment().shown, before)

    def test_usedByOlderRelease(self) -> None:
        """A service that an older release has deregistered since the crash does not return."""
        self.assertEqual(self.restarted(frozenset(one for one in self.begun if "services/" not in one[0])), {})


@slow
class DiskErrorTests(CrashTestCase):
    """The disk refuses operations."""

    def failing_from(self, number: int, length: int) -> None:
        """Let some operations in a row fail."""
        numbers = count()

        def before(operation: str, path: str) -> None:
            if number <= next(numbers) < number + length:
                raise OSError(errno.EIO, "Input/output error")

        self.disk.before = before

    def with_each_error(self, request: Request) -> Iterator[tuple[list[Services], list[Moment]]]:
        """Yield the results of L{interrupt} with an error at each operation, and with errors from there on."""
        for number in range(40):
            for length in (1, 1000):
                self.disk.before = lambda operation, path: None
                self.store(register(1, "a", "b"), lambda own: own._changes.retry())
                self.failing_from(number, length)
                yield self.interrupt(request)

    def assertKeepsChecks(self, request: Request) -> None:
        results = [*self.with_each_error(request)]
        for image in {moment.shown for _, moments in results for moment in moments}:
            self.assertHasOldOrNewChecks(self.restarted(image), results[0][0])

    def test_replacement(self) -> None:
        """A crash during or after a failed replacement leaves no service without a check."""
        self.assertKeepsChecks(register(2, "c", "d"))

    def test_removal(self) -> None:
        """A crash during or after a failed removal leaves no service without a check."""
        self.assertKeepsChecks(deregister)

    def test_fullDisk(self) -> None:
        """If a full disk refuses a replacement of a service's checks, a restarted agent still has the old checks."""
        self.store(register(1, "a"))
        self.refuse("write", "")
        (old, _), moments = self.interrupt(register(2, "b"))
        self.assertEqual(self.restarted(moments[-1].shown), old)

    def test_removalBesideFailure(self) -> None:
        """A removal is stored on a full disk, also in one batch with a registration that fails."""
        self.store(register(1, "a"))
        self.refuse("write", "")
        _, moments = self.interrupt(register(1, "b", name="db"), deregister)
        for image in images_of(moments[-1:]):
            self.assertEqual(self.restarted(image), {})

    def test_repeatedRemoval(self) -> None:
        """
        While a deregistered service's file cannot be deleted, repeated attempts keep its checks' files, so a restart
        finds the service with its checks.
        """
        self.store(register(1, "a"))
        old = services_of(self.own)
        self.refuse("unlink", "services/")
        self.store(deregister, deregister, lambda own: own._changes.retry())
        self.assertEqual(self.restarted(self.disk.moment().shown), old)


class LeftoverTests(CrashTestCase):
    """What an earlier request leaves does not affect a later one."""

    def test_earlierBatch(self) -> None:
        """A power cut does not repeat a registration whose check was removed afterwards."""
        self.store(register(1, "a", "b"), remove_check)
        for image in self.disk.moment().after_power_cut():
            self.assertEqual(self.restarted(image), services_of(self.own))

    def test_stateOfRemovedCheck(self) -> None:
        """
        A TTL check that is registered again is critical after a restart, although its failed removal left a file with
        the status C{passing}.
        """
        self.store(register(1, "a"), lambda own: own.update_check("a", PASSING, ""))
        (state,) = (self.root / "checks/state").iterdir()
        self.refuse("unlink", "state/")
        self.store(deregister)
        self.disk.before = lambda operation, path: None
        self.assertTrue(state.exists())
        register(1, "a")(self.started(self.root))
        self.assertEqual(self.started(self.root).checks()["a"].status, CRITICAL)


class CostTests(CrashTestCase):
    """A slow disk makes a request wait for each round of simultaneous syncs."""

    def rounds(self, request: Request) -> int:
        """Return the number of rounds of a request, after a first registration."""
        self.store(register(1, "a", "b"))
        rounds: list[int] = []
        together = file_writer.run_together
        is_inside = False

        def run(tasks: list[Callable[[], None]]) -> None:
            nonlocal is_inside
            rounds.append(len(tasks))
            is_inside = True
            together(tasks)
            is_inside = False

        self.patch(file_writer, "OPEN_FILES_MAX", 16)
        self.patch(file_writer, "run_together", run)
        syncs: list[int] = []
        self.disk.before = lambda name, path: name.startswith("sync") and syncs.append(is_inside and len(rounds))
        self.store(request)
        return len({one for one in syncs if one}) + syncs.count(False)

    def test_replacement(self) -> None:
        """Replacing a service's checks and adding a sidecar takes only two rounds of simultaneous disk syncs."""
        self.assertEqual(self.rounds(register(2, "b", "c", sidecar=True)), 2)

    def test_removal(self) -> None:
        """Deregistering a service with two checks takes only two rounds of simultaneous disk syncs."""
        self.assertEqual(self.rounds(deregister), 2)
