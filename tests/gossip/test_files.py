"""The files of a gossip pool, and coalesced events."""

import os
import stat
from collections import Counter
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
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

    async def pair(self, **options: Any) -> Any:
        """Return a Deferred of two nodes, the second of which has a snapshot."""
        one = await self.open("a")
        two = await self.open("b", snapshot=self.path, **options)
        await two.join(*one.address)
        await eventually(lambda: self.alive(two) == {"a", "b"})
        return one, two

    def setUp(self) -> None:
        super().setUp()
        self.path = self.mktemp()

    async def test_rejoins(self) -> None:
        """A restarted node joins the members in its snapshot, skips failed ones, and gets no old events."""
        gone = await self.open("gone")
        one, two = await self.pair()
        await gone.join(*one.address)
        await eventually(lambda: len(self.alive(two)) == 3)
        events: list[Any] = []
        two.on_event = events.append
        for number in range(3):
            one.do(lambda node, now, number=number: node.event("old", b"%d" % number, now))
        await eventually(lambda: sum(isinstance(event, UserEventReceived) for event in events) == 3)
        await two.stopService()
        times = two.core.l_times()
        await gone.stopService()
        again = await self.open("b", snapshot=self.path)
        heard: list[Any] = []
        again.on_event = heard.append
        self.assertGreaterEqual(again.core.l_times(), times)
        await eventually(lambda: self.alive(one) >= {"a", "b"} and self.alive(again) >= {"a", "b"})
        one.do(lambda node, now: node.event("new", b"", now))
        await eventually(lambda: any(isinstance(event, UserEventReceived) for event in heard))
        self.assertEqual({event.name for event in heard if isinstance(event, UserEventReceived)}, {"new"})

    async def test_ignoredEvents(self) -> None:
        """Events that the first join has ignored are not delivered after a restart either."""
        one = await self.open("a")
        one.fire("old", b"", coalesce=False)
        two = await self.open("b", snapshot=self.path)
        await two.join(*one.address, ignore_old=True)
        await two.stopService()
        again = await self.open("b", snapshot=self.path)
        heard: list[Any] = []
        again.on_event = heard.append
        await again.join(*one.address)
        one.fire("new", b"", coalesce=False)
        await eventually(lambda: any(isinstance(event, UserEventReceived) for event in heard))
        self.assertEqual([event.name for event in heard if isinstance(event, UserEventReceived)], ["new"])

    async def test_left(self) -> None:
        """A node that left does not rejoin, unless this is configured."""
        one, two = await self.pair()
        await two.leave()
        self.assertTrue(Path(self.path).read_bytes().endswith(b"leave\n"))
        await two.stopService()
        await eventually(lambda: one.core.members.get("b").status is MemberStatus.LEFT)
        again = await self.open("b", snapshot=self.path)
        self.assertEqual((again._joins, self.alive(again)), ({}, {"b"}))
        await again.stopService()
        self.path = self.mktemp()
        one, two = await self.pair(rejoin_after_leave=True)
        await two.leave()
        await two.stopService()
        again = await self.open("b", snapshot=self.path, rejoin_after_leave=True)
        await eventually(lambda: self.alive(one) == {"a", "b"} == self.alive(again))

    async def test_thread(self) -> None:
        """A node whose snapshot file is written in a thread rejoins the other member after a restart."""
        thread = DiskThread(DirectNetwork(reactor).clock, "gossip")
        _, two = await self.pair(worker=thread)
        await two.stopService()
        again = await self.open("b", snapshot=self.path, worker=thread)
        await eventually(lambda: self.alive(again) == {"a", "b"})
        await again.stopService()
        await thread.close()

    async def test_damaged(self) -> None:
        """The valid part of a damaged file is used, and the file is rewritten; an unreadable one is an error."""
        Path(self.path).write_bytes(b"\0\0\0\nalive: x 127.0.0.1:1\nalive: y 12")
        pool = await self.open("b", snapshot=self.path)
        self.assertEqual(
            Path(self.path).read_bytes(), b"alive: x 127.0.0.1:1\nclock: 0\nevent-clock: 0\nquery-clock: 0\n"
        )
        await eventually(lambda: not pool._joins)
        os.mkdir(directory := self.mktemp())
        await self.assertFailure(Deferred.fromCoroutine(self.open("c", snapshot=directory)), DiskFailed)

    async def test_unwritable(self) -> None:
        """If the file cannot be written, gossip continues."""
        self.path = str(Path(self.mktemp()) / "missing")
        one, two = await self.pair()
        one.do(lambda node, now: node.event("old", b"", now))
        await eventually(lambda: two.core.l_times()[1] == 2)
        await two.leave()
        await eventually(lambda: one.core.members.get("b").status is MemberStatus.LEFT)


class KeyringTests(PoolCase):
    """Stored keys."""

    async def test_kept(self) -> None:
        """Changed keys are stored before this is reported, readable only for the owner, and used after a restart."""
        path = self.mktemp()
        one = await self.open("a", keyring=Keyring([KEY]), keyring_file=path)
        self.assertEqual(read_keyring(Path(path).read_bytes()).keys, [KEY])
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o600)
        heard: list[Any] = []
        one.on_event = heard.append
        two = await self.open("b", keyring=Keyring([KEY]))
        await two.join(*one.address)
        for operation in ("install", "use"):
            results = await two.change_keys(operation, NEW)
            self.assertEqual((results.responses, results.problem), (2, ""))
            wanted = [KEY, NEW] if operation == "install" else [NEW, KEY]
            self.assertEqual(read_keyring(Path(path).read_bytes()).keys, wanted)
        await one.stopService()
        again = await self.open("a", keyring=Keyring([KEY]), keyring_file=path)
        self.assertEqual(again.keyring.keys, [NEW, KEY])
        await again.join(*two.address)
        self.assertEqual([type(event) for event in heard if isinstance(event, RingChanged)], [RingChanged] * 2)

    async def test_refused(self) -> None:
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
            error = await self.assertFailure(pool.open(), BadKey)
            self.assertIn(path, str(error))
        Path(path).write_bytes(write_keyring(Keyring([KEY])))
        pool = GossipPool(DirectNetwork(reactor), "a", settings=Settings(timing=QUICK), keyring_file=path)
        self.pools.append(pool)
        await pool.open()
        self.assertEqual(pool.keyring and pool.keyring.keys, [KEY])


class CoalescingTests(PoolCase):
    """Coalesced events."""

    async def test_coalesces(self) -> None:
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
        await pool.open()
        for name in "bcd":
            other = await self.open(name)
            await other.join(*pool.address)
        await eventually(lambda: len(self.alive(pool)) == 4)
        await eventually(lambda: sum(len(one.members) for one in heard) == 4)
        self.assertEqual({(type(one), one.kind) for one in heard}, {(MembersChanged, EventKind.JOIN)})
        for payload in (b"1", b"2"):
            pool.do(lambda node, now, payload=payload: node.event("deploy", payload, now))
        pool.do(lambda node, now: node.event("other", b"", now, coalesce=False))
        await deferLater(clock, 0, lambda: None)
        await eventually(lambda: len(heard) > 1 and heard[-1].name == "other")
        await pool.stopService()
        self.assertEqual([(one.name, one.payload) for one in heard[-2:]], [("other", b""), ("deploy", b"2")])
