"""Scheduled snapshots of a simulated datacenter. Its servers share a real directory."""

import math
import os
from collections.abc import Iterable
from typing import Any
from unittest.mock import Mock

from twisted.internet import reactor
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import slow
from tests.waiting import DEADLINE_SECONDS, eventually
from txconsul.agent.server import stores
from txconsul.agent.snapshots.archive_names import ArchiveNames
from txconsul.agent.snapshots.archive_verification import Restored, Trial, VerificationFailed
from txconsul.agent.snapshots.schedule import RETRY
from txconsul.agent.snapshots.storage import Directory, StorageFailed
from txconsul.testing import MemoryAgent, MemoryCluster, TestServer
from txconsul.testing.memory_agent import BEGAN_UTC

INTERVAL = 60


class NamesTests(SynchronousTestCase):
    """The names of archives."""

    def test_sorted(self) -> None:
        """
        Archive names contain the datacenter and the time, and sort by time. C{times} ignores the files of other
        programs and datacenters, and those with another ending than the requested one.
        """
        names = ArchiveNames("dc1")
        own = [names.name(taken) for taken in (0, 9, 1_800_000_000)]
        self.assertEqual(own[0], "consul-dc1-19700101T000000Z.snap")
        self.assertEqual(sorted(own), own)
        others = (
            ArchiveNames("dc").name(5),
            ArchiveNames("dc1-19700101T000000Z").name(5),
            names.name(5, ".unproven"),
            "consul-1479360073448728784.snap",
            "consul-dc1-20260231T000000Z.snap",
            f"{own[0]}.bak",
        )
        self.assertEqual(list(names.times(dict.fromkeys([*reversed(own), *others], 1))), [0, 9, 1_800_000_000])
        self.assertEqual(names.times({others[2]: 1}, ".unproven"), {5: others[2]})


@slow
class ScheduleTests(SynchronousTestCase):
    """A snapshot every minute; the last three are kept."""

    def begin(self, servers: int = 1, **more: Any) -> None:
        """Start the servers. @param more: keys of C{snapshot_agent}."""
        self.path = os.path.abspath(self.mktemp())
        os.makedirs(self.path)
        self.cluster = MemoryCluster(
            servers,
            configuration={
                "snapshot_agent": {
                    "snapshot": {"interval": f"{INTERVAL}s", "retain": 3},
                    "local_storage": {"path": self.path},
                    **more,
                },
                "disable_coordinates": True,
                "telemetry": {"prometheus_retention_time": "1m", "disable_hostname": True},
            },
        ).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(5)

    def times(self) -> list[int]:
        """When the stored snapshots were taken."""
        return list(ArchiveNames("dc1").times(dict.fromkeys(os.listdir(self.path), 1)))

    def leader(self) -> MemoryAgent:
        """The server that leads."""
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    def metric(self, name: str, server: MemoryAgent | None = None) -> Any:
        """A metric of a server, by default of the leader; of a sample, its count."""
        agent = (server or self.leader()).agent
        assert agent is not None
        (found,) = [
            one for one in agent.context.introspection.exposed_metrics() if one.name == f"consul.snapshot_agent.{name}"
        ]
        return found.count if found.kind == "summary" else found.value

    def test_retention(self) -> None:
        """
        Only the three newest archives are kept, and unrelated files stay. The metrics show the time and size of the
        newest archive and five snapshots in all. Restoring a kept archive brings back a deleted key.
        """
        self.begin()
        others = ["consul-1479360073448728784.snap", "consul-dc2-20200101T000000Z.snap", "notes"]
        for name in others:
            with open(os.path.join(self.path, name), "w"):
                pass
        self.assertTrue(self.leader().ask("PUT", "/v1/kv/a", "1").json())
        (first,) = self.times()
        self.cluster.advance(4 * INTERVAL)
        kept = self.times()
        self.assertEqual(kept, [first + count * INTERVAL for count in (2, 3, 4)])
        names = [ArchiveNames("dc1").name(taken) for taken in kept]
        self.assertEqual(sorted(os.listdir(self.path)), sorted([*others, *names]))
        self.assertEqual(self.metric("last_success"), kept[-1])
        self.assertEqual(self.metric("size"), os.path.getsize(os.path.join(self.path, names[-1])))
        self.assertEqual(self.metric("time"), 5)
        self.leader().ask("DELETE", "/v1/kv/a")
        with open(os.path.join(self.path, ArchiveNames("dc1").name(self.times()[0])), "rb") as file:
            self.assertEqual(self.leader().ask("PUT", "/v1/snapshot", file.read()).status, 200)
        self.assertEqual(self.leader().ask("GET", "/v1/kv/a?raw").text, "1")

    def test_destinations(self) -> None:
        """Each destination gets its snapshots, also while another fails. The metric shows the one that is behind."""
        other = os.path.abspath(self.mktemp())
        os.makedirs(other)
        self.begin(backup_destinations={"local_storage": [{"path": other}]})
        (first,) = self.times()
        self.assertEqual(os.listdir(other), os.listdir(self.path))
        os.rename(self.path, f"{self.path}.away")
        self.cluster.advance(2 * INTERVAL)
        self.assertEqual((len(os.listdir(other)), self.metric("last_success")), (3, first))
        os.rename(f"{self.path}.away", self.path)
        self.cluster.advance(INTERVAL / 2)
        self.assertEqual(len(self.times()), 2)
        self.assertGreaterEqual(self.metric("last_success"), first + 2 * INTERVAL)

    def test_newLeader(self) -> None:
        """A new leader takes its first snapshot one interval after the last snapshot of the former leader."""
        self.begin(3)
        (first,) = self.times()
        self.cluster.advance(5)
        old = self.leader()
        old.kill()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.assertIsNot(self.leader(), old)
        self.cluster.advance(5)
        self.assertEqual(self.metric("last_success"), first)
        due = first + INTERVAL - BEGAN_UTC
        self.cluster.advance(due - 2 - self.cluster.clock.now)
        self.assertEqual(self.times(), [first])
        self.cluster.advance(4)
        self.assertEqual(self.times(), [first, first + INTERVAL])

    def test_failures(self) -> None:
        """
        When an archive is written truncated, the cause is logged, the failure is counted, and the earlier archives
        stay. Once writing works again, a retry stores the snapshot before the next interval.
        """
        self.begin()
        self.cluster.advance(2 * INTERVAL)
        before = self.times()
        put = Directory.put

        def damaged(storage: Any, name: str, pieces: Iterable[bytes]) -> None:
            put(storage, name, [b"".join(pieces)[:-1]])

        self.patch(Directory, "put", damaged)
        with capturedLogs() as events:
            self.cluster.advance(INTERVAL + 1)
        errors = [event for event in events if "seconds" in event]
        self.assertEqual((errors[0]["error"], errors[0]["seconds"]), ("snapshot archive: truncated", RETRY.first))
        self.assertEqual(self.metric("failures"), len(errors))
        self.assertEqual(sorted(os.listdir(self.path)), [ArchiveNames("dc1").name(taken) for taken in before])
        self.patch(Directory, "put", put)
        self.cluster.advance(INTERVAL / 2)
        self.assertEqual(self.times()[:2], before[1:])
        self.assertIn(self.times()[2] - before[2] - INTERVAL, (12, 13))  # the third attempt

    def test_noStorage(self) -> None:
        """Scheduled snapshots fail while their directory is missing, and go on when it is there again."""
        self.begin()
        os.rename(self.path, f"{self.path}-away")
        self.cluster.advance(2 * INTERVAL)
        self.assertEqual(self.metric("failures"), 5)  # after 0, 5, 12.5, 24 and 41 seconds
        os.rename(f"{self.path}-away", self.path)
        self.cluster.advance(INTERVAL / 2)
        self.assertEqual(len(self.times()), 2)

    def fail_renames(self) -> None:
        """Start with a storage that copies, and whose copies fail."""
        self.patch(Directory, "renames_by_copy", True)
        self.renaming = self.patch(Directory, "rename", Mock(side_effect=StorageFailed("not completed")))
        self.begin()

    def test_failedCopies(self) -> None:
        """While the copies to the final name fail, no success is reported, and only the newest unproven file stays."""
        self.fail_renames()
        (first,) = os.listdir(self.path)
        self.cluster.advance(INTERVAL)
        (newest,) = os.listdir(self.path)
        self.assertEqual((newest > first, newest.endswith(".unproven"), self.metric("last_success")), (True, True, 0))
        self.renaming.restore()
        self.cluster.advance(INTERVAL / 2)
        self.assertEqual((len(self.times()), len(os.listdir(self.path))), (1, 1))

    def test_failedUploadAfterFailedCopy(self) -> None:
        """The file whose copy has failed stays while no newer one can be stored."""
        self.fail_renames()
        before = os.listdir(self.path)
        self.fill_disk(0)
        self.cluster.advance(INTERVAL)
        self.assertEqual((os.listdir(self.path), len(before)), (before, 1))

    def touch(self, taken: int, ending: str = ".snap") -> str:
        """Make a file with the name of an archive, and return that name."""
        name = ArchiveNames("dc1").name(taken, ending)
        with open(os.path.join(self.path, name), "w"):
            return name

    def fill_disk(self, files: int) -> None:
        """Refuse a new file while the directory has so many."""
        put = Directory.put

        def limited(storage: Any, name: str, pieces: Iterable[bytes]) -> None:
            if len(os.listdir(self.path)) >= files:
                raise OSError("no space")
            put(storage, name, pieces)

        self.patch(Directory, "put", limited)

    def test_fullDisk(self) -> None:
        """
        On a full disk, the archives beyond the three to retain and an unverified leftover are deleted, and the next
        snapshot is stored.
        """
        self.begin()
        (first,) = self.times()
        for taken in range(1, 5):
            self.touch(taken)
        self.touch(first + 1, ".unproven")
        self.fill_disk(4)
        self.cluster.advance(INTERVAL)
        self.assertEqual((self.times(), len(os.listdir(self.path))), ([4, first, first + INTERVAL], 3))

    def test_neverBelowRetain(self) -> None:
        """A disk that has room for only C{retain} archives keeps them."""
        self.begin()
        (first,) = self.times()
        for taken in (1, 2):
            self.touch(taken)
        self.fill_disk(3)
        self.cluster.advance(2 * INTERVAL)
        self.assertEqual(self.times(), [1, 2, first])

    def test_laterFileStays(self) -> None:
        """
        An unverified file with a later time than the leader's own snapshot is not deleted, since it may be the next
        leader's.
        """
        self.begin()
        later = self.touch(self.times()[0] + INTERVAL + 1, ".unproven")
        self.cluster.advance(INTERVAL)
        self.assertEqual((len(self.times()), later in os.listdir(self.path)), (2, True))

    def test_neverWorked(self) -> None:
        """Without any archive, the last success is 0 at the leader, so that an alert fires, and unknown elsewhere."""
        self.fill_disk(0)
        self.begin(3)
        times = {server.leads: self.metric("last_success", server) for server in self.cluster.servers}
        self.assertEqual((times[True], math.isnan(times[False])), (0, True))

    def test_missingDirectory(self) -> None:
        """
        If one destination directory is missing, each server logs a warning that names it, and none creates it. The
        other destination gets its snapshot.
        """
        missing = os.path.abspath(self.mktemp())
        with capturedLogs() as events:
            self.begin(3, backup_destinations={"local_storage": [{"path": missing}]})
        warned = [event["location"] for event in events if "will fail while this server leads" in event["log_format"]]
        self.assertEqual((warned, os.path.exists(missing), len(self.times())), ([missing] * 3, False, 1))

    def test_clockSetBack(self) -> None:
        """
        After the clock is set back by a day, snapshots are still taken, and each is dated one second after the one
        before.
        """
        self.begin()
        (first,) = self.times()
        for server in self.cluster.servers:
            server.wall_offset = -86400
        self.cluster.advance(2 * INTERVAL + 1)
        self.assertEqual(self.times(), [first, first + 1, first + 2])


class StoppedTests(TestCase):
    """A real server that is stopped while it proves an archive."""

    async def test_deleted(self) -> None:
        """Stopping a server while it verifies an archive deletes the unverified file."""

        def prove(_: object, trial: Trial) -> Restored:
            self.assertTrue(trial.stopped.wait(DEADLINE_SECONDS))
            raise VerificationFailed

        self.patch(stores.TrialRestores, "verify", prove)
        path = self.mktemp()
        os.makedirs(path)
        server = await TestServer(reactor, {"snapshot_agent": {"local_storage": {"path": path}}}).start()
        await eventually(lambda: [name for name in os.listdir(path) if name.endswith(".unproven")])
        await server.stop()
        self.assertEqual(os.listdir(path), [])
