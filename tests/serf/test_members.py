"""Intents of the same time."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.serf.intents import Intents
from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import LeaveIntent, MemberStatus
from txconsul.serf.settings import Settings
from txconsul.swim.timing import LAN


class SameTimeTests(SynchronousTestCase):
    """A node that knows one living member."""

    def setUp(self) -> None:
        self.members = MemberStates("me", 300)
        self.members.mark_joined(Member("other", bytes(4), 8301, {}, MemberStatus.ALIVE, bytes(6)))
        self.intents = Intents(
            "me", Settings(timing=LAN), self.members, staying=lambda: True, emit=lambda _: None, later=lambda *_: None
        )

    def test_guessedLeave(self) -> None:
        """A push/pull says that the member left, but it has come back. Its join applies, and is sent on once."""
        self.intents.receive_times({"other": 7}, ["other"], 0)
        self.assertIs(self.members.get("other").status, MemberStatus.LEAVING)
        self.assertEqual([self.intents.receive_join("other", 8, 0) for _ in range(2)], [True, False])
        self.assertIs(self.members.get("other").status, MemberStatus.ALIVE)

    def test_realLeave(self) -> None:
        """A push/pull that has the time of a real leave intent does not undo it."""
        self.intents.receive_leave(LeaveIntent(l_time=8, node="other"), 0)
        self.intents.receive_times({"other": 8}, [], 0)
        self.assertIs(self.members.get("other").status, MemberStatus.LEAVING)
