"""The files of a gossip pool, and coalesced events."""

from __future__ import annotations

import os
import stat
from collections import Counter
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import inlineCallbacks
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase

from tests.gossip.pools import KEY, QUICK, PoolCase
from tests.waiting import eventually
from txconsul.errors import DiskFailed
from txconsul.gossip.files import SnapshotFile
from txconsul.gossip.pool import GossipPool
from txconsul.net.direct import DirectNetwork
from txconsul.serf.keyring_file import read_keyring, write_keyring
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, MembersChanged, RingChanged, UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.storage.disk_thread import DiskThread, Inline
from txconsul.swim.keyring import BadKey, Keyring

NEW = bytes(range(1, 33))


class MeasuredTests(SynchronousTestCase):
    """How long it takes to write Serf's snapshot."""

    def test_written(self) -> None:
        """
        The C{measured} callback is called for an append to the snapshot file and for a rewrite, and learns which it
        was.
        """
        clock, took = Clock(), Counter[bool]()
        file = SnapshotFile(
            self.mktemp(),
            clock,
            Inline(),
            rejoin_after_leave=False,
            measured=lambda is_whole, seconds: took.update([is_whole]),
        )
        self.successResultOf(file.open())
        member = Member("one", bytes(4), 1, {}, MemberStatus.ALIVE, bytes(6))
        file.record(MemberEvent(EventKind.JOIN, member))
        clock.advance(1)
        self.assertEqual(took, {False: 1})
        while not took[True]:
            for kind in (EventKind.FAILED, EventKind.JOIN):
                file.record(MemberEvent(kind, member))
        self.assertEqual(took, {False: 1, True: 1})
        self.successResultOf(file.close())


class SnapshotTests(PoolCase):
    """Nodes that rejoin their pool."""

    @inlineCallbacks
    def pair(self, **options: Any) -> Any:
        """Return a Deferred of two nodes, the second of which has a snapshot."""
        one = yield self.open("a")
        two = yield self.open("b", snapshot=self.path, **options)
        yield two.join(*one.address)
        yield eventually(lambda: self.alive(two) == {"a", "b"})
        return one, two

    def setUp(self) -> None:
        super().setUp()
        self.path = self.mktemp()

    @inlineCallbacks
    def test_rejoins(self) -> Any:
        """A restarted node joins the members in its snapshot, skips failed ones, and gets no old events."""
        gone = yield self.open("gone")
        one, two = yield self.pair()
        yield gone.join(*one.address)
        yield eventually(lambda: len(self.alive(two)) == 3)
        events: list[Any] = []
        two.on_event = events.append
        for number in range(3):
            one.do(lambda node, now, number=number: node.event("old", b"%d" % number, now))
        yield eventually(lambda: sum(isinstance(event, UserEventReceived) for event in events) == 3)
        yield two.stopService()
        times = two.core.l_times()
        yield gone.stopService()
        again = yield self.open("b", snapshot=self.path)
        heard: list[Any] = []
        again.on_event = heard.append
        self.assertGreaterEqual(again.core.l_times(), times)
        yield eventually(lambda: self.alive(one) >= {"a", "b"} and self.alive(again) >= {"a", "b"})
        one.do(lambda node, now: node.event("new", b"", now))
        yield eventually(lambda: any(isinstance(event, UserEventReceived) for event in heard))
        self.assertEqual({event.name for event in heard if isinstance(event, UserEventReceived)}, {"new"})

    @inlineCallbacks
    def test_ignoredEvents(self) -> Any:
        """Events that the first join has ignored are not delivered after a restart either."""
        one = yield self.open("a")
        one.fire("old", b"", coalesce=False)
        two = yield self.open("b", snapshot=self.path)
        yield two.join(*one.address, ignore_old=True)
        yield two.stopService()
        again = yield self.open("b", snapshot=self.path)
        heard: list[Any] = []
        again.on_event = heard.append
        yield again.join(*one.address)
        one.fire("new", b"", coalesce=False)
        yield eventually(lambda: any(isinstance(event, UserEventReceived) for event in heard))
        self.assertEqual([event.name for event in heard if isinstance(event, UserEventReceived)], ["new"])

    @inlineCallbacks
    def test_left(self) -> Any:
        """A node that left does not rejoin, unless this is configured."""
        one, two = yield self.pair()
        yield two.leave()
        self.assertTrue(Path(self.path).read_bytes().endswith(b"leave\n"))
        yield two.stopService()
        yield eventually(lambda: one.core.members.get("b").status is MemberStatus.LEFT)
        again = yield self.open("b", snapshot=self.path)
        self.assertEqual((again._joins, self.alive(again)), ({}, {"b"}))
        yield again.stopService()
        self.path = self.mktemp()
        one, two = yield self.pair(rejoin_after_leave=True)
        yield two.leave()
        yield two.stopService()
        again = yield self.open("b", snapshot=self.path, rejoin_after_leave=True)
        yield eventually(lambda: self.alive(one) == {"a", "b"} == self.alive(again))

    @inlineCallbacks
    def test_thread(self) -> Any:
        """A node whose snapshot file is written in a thread rejoins the other member after a restart."""
        thread = DiskThread(DirectNetwork(reactor).clock, "gossip")
        _, two = yield self.pair(worker=thread)
        yield two.stopService()
        again = yield self.open("b", snapshot=self.path, worker=thread)
        yield eventually(lambda: self.alive(again) == {"a", "b"})
        yield again.stopService()
        yield thread.close()

    @inlineCallbacks
    def test_damaged(self) -> Any:
        """The valid part of a damaged file is used, and the file is rewritten; an unreadable one is an error."""
        Path(self.path).write_bytes(b"\0\0\0\nalive: x 127.0.0.1:1\nalive: y 12")
        pool = yield self.open("b", snapshot=self.path)
        self.assertEqual(
            Path(self.path).read_bytes(), b"alive: x 127.0.0.1:1\nclock: 0\nevent-clock: 0\nquery-clock: 0\n"
        )
        yield eventually(lambda: not pool._joins)
        os.mkdir(directory := self.mktemp())
        yield self.assertFailure(self.open("c", snapshot=directory), DiskFailed)

    @inlineCallbacks
    def test_unwritable(self) -> Any:
        """If the file cannot be written, gossip continues."""
        self.path = str(Path(self.mktemp()) / "missing")
        one, two = yield self.pair()
        one.do(lambda node, now: node.event("old", b"", now))
        yield eventually(lambda: two.core.l_times()[1] == 2)
        yield two.leave()
        yield eventually(lambda: one.core.members.get("b").status is MemberStatus.LEFT)


class KeyringTests(PoolCase):
    """Stored keys."""

    @inlineCallbacks
    def test_kept(self) -> Any:
        """Changed keys are stored before this is reported, readable only for the owner, and used after a restart."""
        path = self.mktemp()
        one = yield self.open("a", keyring=Keyring([KEY]), keyring_file=path)
        self.assertEqual(read_keyring(Path(path).read_bytes()).keys, [KEY])
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o600)
        heard: list[Any] = []
        one.on_event = heard.append
        two = yield self.open("b", keyring=Keyring([KEY]))
        yield two.join(*one.address)
        for operation in ("install", "use"):
            results = yield two.change_keys(operation, NEW)
            self.assertEqual((results.responses, results.problem), (2, ""))
            wanted = [KEY, NEW] if operation == "install" else [NEW, KEY]
            self.assertEqual(read_keyring(Path(path).read_bytes()).keys, wanted)
        yield one.stopService()
        again = yield self.open("a", keyring=Keyring([KEY]), keyring_file=path)
        self.assertEqual(again.keyring.keys, [NEW, KEY])
        yield again.join(*two.address)
        self.assertEqual([type(event) for event in heard if isinstance(event, RingChanged)], [RingChanged] * 2)

    @inlineCallbacks
    def test_refused(self) -> Any:
        """
        An invalid file, or one without keys, is an error with its name; the pool never opens without encryption
        instead.
        """
        for content in (None, b"", b"[]", b'["AAAA"]', b"\xff"):
            path, given = self.mktemp(), None
            if content is not None:
                Path(path).write_bytes(content)
                given = Keyring([KEY])
            pool = GossipPool(
                DirectNetwork(reactor), "a", settings=Settings(timing=QUICK), keyring=given, keyring_file=path
            )
            error = yield self.assertFailure(pool.open(), BadKey)
            self.assertIn(path, str(error))
        Path(path).write_bytes(write_keyring(Keyring([KEY])))
        pool = GossipPool(DirectNetwork(reactor), "a", settings=Settings(timing=QUICK), keyring_file=path)
        self.pools.append(pool)
        yield pool.open()
        self.assertEqual(pool.keyring and pool.keyring.keys, [KEY])


class CoalescingTests(PoolCase):
    """Coalesced events."""

    @inlineCallbacks
    def test_coalesces(self) -> Any:
        """
        With coalescing, joins are delivered as C{MembersChanged} events. Of two user events with the same name only the
        last is delivered, at the latest when the pool stops; one that is sent with C{coalesce=False} does not wait.
        """
        clock: Any = reactor
        times = {"coalesce_period": 0.4, "quiescent_period": 0.3}
        settings = Settings(timing=QUICK, **times, user_coalesce_period=60.0, user_quiescent_period=60.0)
        pool = GossipPool(DirectNetwork(reactor), "a", settings=settings)
        self.pools.append(pool)
        heard: list[Any] = []
        pool.on_event = heard.append
        yield pool.open()
        for name in "bcd":
            other = yield self.open(name)
            yield other.join(*pool.address)
        yield eventually(lambda: len(self.alive(pool)) == 4)
        yield eventually(lambda: sum(len(one.members) for one in heard) == 4)
        self.assertEqual({(type(one), one.kind) for one in heard}, {(MembersChanged, EventKind.JOIN)})
        for payload in (b"1", b"2"):
            pool.do(lambda node, now, payload=payload: node.event("deploy", payload, now))
        pool.do(lambda node, now: node.event("other", b"", now, coalesce=False))
        yield deferLater(clock, 0, lambda: None)
        yield eventually(lambda: len(heard) > 1 and heard[-1].name == "other")
        yield pool.stopService()
        self.assertEqual([(one.name, one.payload) for one in heard[-2:]], [("other", b""), ("deploy", b"2")])
