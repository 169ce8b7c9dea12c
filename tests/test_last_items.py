"""Whatever computes which "last N" items to keep, with 0 to N+2 items. Others are tested beside their fixtures."""

from pathlib import Path

from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.checks.output_limits import OutputTail
from txconsul.agent.logs.file import LogFile
from txconsul.agent.snapshots.archive_names import ArchiveNames
from txconsul.agent.snapshots.schedule import Archiving
from txconsul.agent.snapshots.storage import Directory
from txconsul.features.doctor.timeline.merging import merge
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.net.http_client.http1 import HTTPClientProtocol
from txconsul.records.operator.timeline import RESTORE, ServerTimeline, TimelineEvent
from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import MemberStatus
from txconsul.swim.broadcasts import Broadcasts


class LastItemsTests(SynchronousTestCase):
    def assertKeepsLast(self, keep):
        """C{keep(numbers, limit)} returns the last numbers, in any order."""
        for limit in (1, 2, 5):
            for count in range(limit + 3):
                expected = [number for number in range(count) if count - number <= limit]
                self.assertEqual(sorted(keep(range(count), limit)), expected, f"{count} items, limit {limit}")

    def files(self, names):
        """Return a new directory, and the files with these names in it."""
        folder = Path(self.mktemp())
        folder.mkdir(parents=True)
        paths = [folder / name for name in names]
        for path in paths:
            path.touch()
        return folder, paths

    def test_logFiles(self):
        """Opening a log file deletes its oldest archives beyond the configured number."""

        def keep(numbers, limit):
            folder, paths = self.files(f"audit-{10**18 + number}.json" for number in numbers)
            file = LogFile(str(folder / "audit.json"), archives=limit)
            file.open()
            file.close()
            return [number for number in numbers if paths[number].exists()]

        self.assertKeepsLast(keep)

    def test_backups(self):
        """Cleaning a directory of backups keeps only the configured number of the newest ones."""

        def keep(numbers, limit):
            names = ArchiveNames("dc1")
            folder, paths = self.files(map(names.name, numbers))
            Archiving(Directory(str(folder)), names, None, limit).clean(0)
            return [number for number in numbers if paths[number].exists()]

        self.assertKeepsLast(keep)

    def test_outputOfChecks(self):
        """L{OutputTail} keeps the last bytes of a check's output, up to its limit."""

        def keep(numbers, limit):
            tail = OutputTail(limit)
            tail.add(bytes(numbers))
            return tail.data

        self.assertKeepsLast(keep)

    def test_bodyOfResponse(self):
        """The HTTP client keeps the last C{body_size_max} bytes of a response's body."""

        def keep(numbers, limit):
            client = HTTPClientProtocol()
            client.makeConnection(StringTransport())
            response = client.request(b"", body_size_max=limit)
            client.dataReceived(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(numbers), bytes(numbers)))
            return self.successResultOf(response).body

        self.assertKeepsLast(keep)

    def test_mergedTimeline(self):
        """Merging timelines keeps the newest events, up to the limit."""

        def keep(numbers, limit):
            own = tuple(TimelineEvent(kind=RESTORE, time=pack_time(number)) for number in numbers)
            return [unpack_time(event.time) for event in merge([ServerTimeline(own=own)], limit, 10).events]

        self.assertKeepsLast(keep)

    def test_goneMembers(self):
        """Reaping keeps only the C{GONE_MAX} members that were marked as gone last."""

        def keep(numbers, limit):
            self.patch(MemberStates, "GONE_MAX", limit)
            members = MemberStates("own", 1)
            for name in map(str, numbers):
                members.mark_joined(Member(name, bytes(4), 1, {}, MemberStatus.ALIVE, bytes(6)))
                members.mark_gone(name, 0)
            members.reap(0, lambda _: 1, 1)
            return [int(member.name) for member in members]

        self.assertKeepsLast(keep)

    def test_broadcasts(self):
        """Pruning a queue of unsent broadcasts keeps the newest ones, up to the limit."""

        def keep(numbers, limit):
            broadcasts = Broadcasts()
            for number in numbers:
                broadcasts.queue("", bytes([number]))
            broadcasts.prune(limit)
            return b"".join(broadcasts.take(0, 100, 1))

        self.assertKeepsLast(keep)
