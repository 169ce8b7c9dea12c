"""Recording changes, and the history in snapshots."""

from io import BytesIO

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.history.recording import Recording, api_keys, each_step, intentions
from txconsul.basics.steps import finish
from txconsul.records.command import Command
from txconsul.records.secure.cluster import StoredInvitation
from txconsul.state.commands import encode_command
from txconsul.state.history import recorder, rows
from txconsul.state.machine import StateMachine
from txconsul.state.secure import upsert


class RecordingTests(SynchronousTestCase):
    def setUp(self):
        self.server = Recording()

    def test_batch(self):
        """The rows of a command are made in later steps."""
        self.server.write_policies(range(200))
        self.assertEqual([*self.server.history.rows], [])
        finish(self.server.later[0])
        self.assertEqual(len([*self.server.history.rows]), 200)

    def test_waitingIsBounded(self):
        """Objects beyond the limit of waiting ones get their rows at once."""
        self.patch(recorder, "WAITING_MAX", 50)
        self.server.write_policies(range(200))
        self.assertEqual(len([*self.server.history.rows]), 150)

    @slow
    def test_largeBeyondLimit(self):
        """Beyond that limit, an object whose content would take many steps gets a row without one."""
        self.patch(recorder, "WAITING_MAX", 1)
        self.server.write_entry(intentions(0, Permissions=api_keys(1500)))
        (row,) = self.server.history.rows
        self.assertEqual((row.action, row.name, row.is_too_large), ("create", "db", True))

    def test_error(self):
        """An error while a change is recorded is reported and leaves a gap. The write is applied."""
        for name in ("row_of", "changed_objects"):
            server, patch = Recording(), self.patch(recorder, name, lambda *_: 1 / 0)
            server.write_policies([1])
            self.assertEqual(([row.action for row in server.rows()], len(server.errors)), (["gap"], 1))
            self.assertEqual(len(server.machine.store.tables.acl.policies.rows), 1)
            patch.restore()


class SnapshotTests(SynchronousTestCase):
    def setUp(self):
        self.server, self.other = Recording(), Recording()

    def test_waiting(self):
        """A snapshot has the rows of objects that were still waiting, and none of later changes."""
        self.server.write_policies(range(50))
        pieces = self.server.machine.freeze()
        self.server.write_policies([50])
        self.other.restore(BytesIO(b"".join(pieces)))
        self.assertEqual(self.other.rows(), self.server.rows()[:50])

    def test_droppedStayDropped(self):
        """A follower that installs a snapshot has the leader's rows, also if it had some that the leader dropped."""
        self.patch(rows, "BYTES_MAX", 40_000)
        for server in (self.server, self.other):
            server.write_policies([0])
        for number in range(1, 200):
            self.server.write_policies([number])
        self.server.write_entry({"Kind": "mesh"})
        saved = self.server.snapshot()
        self.patch(rows, "BYTES_MAX", 45_000)  # room for the follower's own row
        self.other.restore(saved)
        self.assertEqual(self.other.rows(), self.server.rows())

    def test_withoutHistory(self):
        """A snapshot of a server without a history adds a gap to the present rows."""
        self.server.write_policies([1])
        self.server.restore(BytesIO(b"".join(StateMachine().freeze())))
        self.assertEqual([row.action for row in self.server.rows()], ["gap", "create"])

    def test_gapAfterUpgrade(self):
        """The gap names the earlier release, since an upgrade leaves it although nobody has restored a snapshot."""
        self.server.restore(BytesIO(b"".join(StateMachine().freeze())))
        self.assertEqual(self.server.rows()[0].cause, "not-kept")

    def test_restoredWithoutHistory(self):
        """An old snapshot that a leader without a history has restored adds a gap."""
        self.server.write_policies([1])
        old = self.server.snapshot()
        self.server.write_policies([2])
        self.server.restore(old)
        self.assertEqual([(row.index, row.action) for row in self.server.rows() if row.kind == "cluster"], [(2, "gap")])

    def test_unrecordedInvitation(self):
        """An invitation without a row, as 0.16.0 has left it, adds one gap, however often the history is loaded."""
        self.server.write_policies([1])
        self.server.machine.apply_decoded(2, Command.SYSTEM_METADATA, upsert(StoredInvitation(id="a")))
        self.server.index = 2
        for number in (2, 3):
            self.server.write_policies([number])
            self.server.restore(self.server.snapshot())
        self.assertEqual([row.kind for row in self.server.rows() if row.action == "gap"], ["invitation"])

    def test_recordedInvitation(self):
        """An invitation with a row adds no gap."""
        self.server.apply(Command.SYSTEM_METADATA, upsert(StoredInvitation(id="a")))
        self.other.restore(self.server.snapshot())
        self.assertEqual([row.action for row in self.other.rows()], ["create"])

    def test_invitationWithoutAuthor(self):
        """If the leader has named no author, that of an invitation is the token that it stores as its creator."""
        command = encode_command(Command.SYSTEM_METADATA, upsert(StoredInvitation(id="a", creator="accessor")))
        self.server.machine.apply(1, command, None)
        self.assertEqual(self.server.rows()[0].author.accessor, "accessor")

    def test_damaged(self):
        """A snapshot whose history cannot be decoded is loaded with a gap."""
        self.server.write_policies([1])
        self.other.restore(
            BytesIO(self.server.snapshot().read().replace(b"\xa6create", b"\x96\x01\x01\x01\x01\x01\x01"))
        )
        self.assertEqual([row.action for row in self.other.rows()], ["gap"])

    @slow
    def test_steps(self):
        """No step of saving or loading a history handles more than a few hundred rows."""
        for index in range(1, 4000):
            self.server.history.rows.add(rows.RecordedChange(index, index, "mesh", "update", content=b"c" * 100))
        each_step(self.server.machine.freeze(), 6000)
        each_step(self.other.machine.restore(self.server.snapshot()), 15_000)
        self.assertEqual(len(self.other.rows()), 3999)
