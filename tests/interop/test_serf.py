"""
Debian's C{serf} in one pool with ours: members, events and queries in both directions, keys, leaving and failing.

It is skipped where C{serf} is not installed (script/debian-packages).
"""

import json
import shutil
import subprocess
from base64 import b64encode
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any
from unittest import SkipTest

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.internet.threads import deferToThread
from twisted.logger import LogLevel, globalLogPublisher
from twisted.trial.unittest import TestCase

from tests import long_search, tries
from tests.real.process import Process, environment, own_address
from tests.waiting import ASK_AGAIN_SECONDS, DEADLINE_SECONDS, eventually
from txconsul.gossip.pool import GossipPool
from txconsul.net.direct import DirectNetwork
from txconsul.serf.keyring_file import write_keyring
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, QueryAnswer, QueryReceived, UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.serf.snapshot import Snapshot
from txconsul.swim.keyring import Keyring
from txconsul.swim.timing import LAN, WAN, GossipTiming

OLD, NEW = bytes(range(32)), bytes(range(1, 33))
#: How long a pool of both is watched, in which nothing may happen.
_MIXED_SECONDS = tries(2)
#: Of each kind in that pool.
_MIXED = 10
#: A member misses one query of a hundred at the most; five in a row would be a fault.
_TRIES = 5


def statuses(pool: GossipPool) -> dict[str, str]:
    """Status by name, as a node of ours has it."""
    return {member.name: member.status.name.lower() for member in pool.core.members}


class SerfTests(TestCase):
    """A pool of both."""

    def setUp(self) -> None:
        if shutil.which("serf") is None:
            raise SkipTest("serf is not installed: script/debian-packages")
        self.pools: list[GossipPool] = []
        self.logs: list[Process] = []
        self.heard: dict[str, list[Any]] = {}
        self.warned: list[str] = []
        globalLogPublisher.addObserver(self.observe)
        self.addCleanup(globalLogPublisher.removeObserver, self.observe)

    def observe(self, event: Any) -> None:
        """Record the warnings of our nodes."""
        if event.get("log_level") is LogLevel.warn and str(event.get("log_namespace")).startswith(
            "txconsul.gossip.pool"
        ):
            self.warned.append(str(event.get("log_format")))

    async def tearDown(self) -> None:
        for pool in self.pools:
            await pool.stopService()
        for log in self.logs:
            log.kill()

    async def peer(self, name: str, *arguments: str) -> Any:
        """A C{serf} agent. @return: its address."""
        address = own_address()[0]
        command = ["serf", "agent", f"-node={name}", f"-bind={address}:7946", f"-rpc-addr={address}:7373"]
        command += ["-profile=lan", "-log-level=debug", "-tag", "role=web", *arguments]
        log = Process(command, cwd="/", env=environment())
        self.logs.append(log)
        await deferToThread(log.wait_for, "Serf agent starting|agent: Serf agent|Log data will now stream")
        await self.until(lambda: self.members(address).addCallback(bool))
        return address

    async def ours(
        self, name: str, join: str | None, key: bytes | None = None, timing: GossipTiming = LAN, **options: Any
    ) -> Any:
        """A node of ours that joins, unless it is to find its pool by itself."""
        ring = None if key is None else Keyring([key])
        settings = Settings(timing=timing)
        pool = GossipPool(
            DirectNetwork(reactor),
            name,
            settings=settings,
            host=own_address()[0],
            port=7946,
            tags={"role": "tx"},
            keyring=ring,
            **options,
        )
        self.pools.append(pool)
        heard = self.heard[name] = []

        def hear(event: Any) -> None:
            heard.append(event)
            if isinstance(event, QueryReceived):
                pool.do(lambda node, now: node.answer(event.key, f"I am {name}".encode(), now))

        pool.on_event = hear
        await pool.open()
        if join is not None:
            await pool.join(join, 7946)
        return pool

    def run_serf(self, address: str, command: str, *arguments: str) -> Deferred[str]:
        """A command of C{serf}. @return: a Deferred of what it printed."""

        def run() -> str:
            done = subprocess.run(
                ["serf", command, f"-rpc-addr={address}:7373", *arguments],
                capture_output=True,
                text=True,
                timeout=DEADLINE_SECONDS,
                check=False,
            )
            return done.stdout + done.stderr

        return deferToThread(run)

    async def until_said(self, wanted: str, address: str, command: str, *arguments: str) -> Any:
        """
        Run a command until its output contains a text, and return the output. Queries are sent in few packets, so on a
        busy machine a member may miss one.
        """
        said = ""
        for _ in range(_TRIES):
            said = await self.run_serf(address, command, *arguments)
            if wanted in said:
                return said
        raise self.failureException(said)

    def members(self, address: str) -> Deferred[dict[str, str]]:
        """A Deferred of status by name, as a C{serf} agent has it; empty until it answers."""

        def read(printed: str) -> dict[str, str]:
            found = json.loads(printed)["members"] if printed.startswith("{") else []
            return {one["name"]: one["status"] for one in found}

        return self.run_serf(address, "members", "-format=json").addCallback(read)

    def sees(self, address: str, name: str, status: str) -> Deferred[bool]:
        """Tell in a Deferred whether a C{serf} agent knows a member with this status."""
        return self.members(address).addCallback(lambda members: members.get(name) == status)

    async def all_see(self, wanted: dict[str, str], addresses: Sequence[str], pools: Sequence[GossipPool]) -> Any:
        """Tell in a Deferred whether these C{serf} agents and these nodes of ours know the same status by name."""
        for pool in pools:
            if statuses(pool) != wanted:
                return False
        for address in addresses:
            if (await self.members(address)) != wanted:
                return False
        return True

    async def until(self, done: Callable[[], object]) -> None:
        """Wait until a condition is true. If it does not become true, the error has the logs."""
        await eventually(done, lambda: "\n".join(log.output for log in self.logs), ASK_AGAIN_SECONDS)

    def events(self, name: str) -> set[tuple[str, bytes]]:
        """The user events that a node of ours received."""
        return {(one.name, one.payload) for one in self.heard[name] if isinstance(one, UserEventReceived)}

    async def everything(self, key: bytes | None) -> None:
        """Test all functions of a pool, plain or encrypted."""
        encryption = [] if key is None else [f"-encrypt={b64encode(key).decode()}"]
        first = await self.peer("s1", *encryption)
        one = await self.ours("tx1", first, key)
        second = await self.peer("s2", *encryption, f"-join={one.address[0]}:7946")
        two = await self.ours("tx2", first, key)
        all_alive = dict.fromkeys(["s1", "s2", "tx1", "tx2"], "alive")
        await self.until(lambda: self.all_see(all_alive, [first, second], [two]))

        await self.run_serf(second, "event", "-coalesce=false", "deploy", "v1")
        one.do(lambda node, now: node.event("ours", b"v2", now))
        await self.until(lambda: self.events("tx2") == {("deploy", b"v1"), ("ours", b"v2")})
        await deferToThread(self.logs[1].wait_for, "Received event: user-event: ours")

        said = await self.until_said("Total Acks: 4", first, "query", "-timeout=4s", "who", "?")
        self.assertIn("Response from 'tx1': I am tx1", said)
        await self.until_said("Successfully contacted all live nodes", second, "reachability")
        one.do(lambda node, now: node.query("back", b"", now))
        await self.until(lambda: "tx2" in {a.sender for a in self.heard["tx1"] if isinstance(a, QueryAnswer)})

        await self.run_serf(second, "tags", "-set", "version=2")
        one.do(lambda node, now: node.change_tags({"role": "tx", "more": "yes"}, now))
        await self.until(lambda: "version" in two.core.members.get("s2").tags)
        await self.until(lambda: two.core.members.get("tx1").tags.get("more") == "yes")

    async def test_plain(self) -> None:
        """
        Serf's agents and ours work together in an unencrypted pool. Serf measures the round-trip time to ours and sees
        ours fail and leave, and ours see a Serf agent leave.
        """
        await self.everything(None)
        one, two = self.pools
        first, second = (log.popen.args[3].split("=")[1].split(":")[0] for log in self.logs)  # type: ignore[index]
        await self.until(lambda: len(one.core.positions) == 4)
        rtt = ""
        while "rtt:" not in rtt:
            rtt = await self.run_serf(first, "rtt", "s1", "tx1")
        # The failure comes first: with nobody left to confirm it, the suspicion would last six times as long.
        await one.stopService()
        await self.until(lambda: self.sees(first, "tx1", "failed"))
        await self.run_serf(second, "leave")
        await self.until(lambda: two.core.members.get("s2").status is MemberStatus.LEFT)
        await two.leave()
        await two.stopService()
        await self.until(lambda: self.sees(first, "tx2", "left"))
        self.no_errors()

    async def test_killed(self) -> None:
        """
        Our node sees a killed C{serf} agent as failed. After it forces that agent to leave, our other node sees it as
        left.
        """
        first = await self.peer("s1")
        one = await self.ours("tx1", first)
        await self.ours("tx2", first)
        await self.until(lambda: self.all_see(dict.fromkeys(["s1", "tx1", "tx2"], "alive"), [first], self.pools))
        self.logs[0].popen.kill()
        await self.until(lambda: one.core.members.get("s1").status is MemberStatus.FAILED)
        one.do(lambda node, now: node.force_leave("s1", now))
        await self.until(lambda: self.pools[1].core.members.get("s1").status is MemberStatus.LEFT)

    @long_search
    async def test_mixed(self) -> None:
        """
        Ten agents of each program agree for a while. Then one of each is killed, and all others detect it. With the
        timing of a LAN, a member that gets no CPU for six seconds would be taken for failed.
        """
        first = await self.peer("s0", "-profile=wan")
        addresses = [first]
        for number in range(1, _MIXED):
            addresses.append(await self.peer(f"s{number}", "-profile=wan", f"-join={first}:7946"))
        for number in range(_MIXED):
            await self.ours(f"tx{number}", addresses[number], timing=WAN)
        all_alive = {f"{kind}{number}": "alive" for kind in ("s", "tx") for number in range(_MIXED)}
        clock: Any = reactor

        await self.until(lambda: self.all_see(all_alive, addresses, self.pools))
        end = clock.seconds() + _MIXED_SECONDS
        while clock.seconds() < end:
            await deferLater(clock, 1.0, lambda: None)
            self.assertEqual((await self.members(first)), all_alive)
        self.assertTrue(await self.all_see(all_alive, addresses, self.pools))
        failed = [one for heard in self.heard.values() for one in heard if isinstance(one, MemberEvent)]
        self.assertEqual([one for one in failed if one.kind is not EventKind.JOIN], [])
        self.assertEqual([line for log in self.logs for line in log.lines if "EventMemberFailed" in line], [])

        self.logs[0].popen.kill()
        await self.pools[0].stopService()
        seen = {**all_alive, "s0": "failed", "tx0": "failed"}
        await self.until(lambda: statuses(self.pools[1]) == seen)
        await self.until(lambda: self.all_see(seen, addresses[1:], self.pools[1:]))
        self.no_errors()

    async def test_encrypted(self) -> None:
        """An encrypted pool of Serf's agents and ours agrees on its members, and all of them change to a new key."""
        await self.everything(OLD)
        first = self.logs[0].popen.args[3].split("=")[1].split(":")[0]  # type: ignore[index]
        for option, key in (("-install", NEW), ("-use", NEW), ("-remove", OLD)):
            await self.until_said("Successfully", first, "keys", option, b64encode(key).decode())
        self.assertEqual([pool.keyring.keys for pool in self.pools if pool.keyring is not None], [[NEW], [NEW]])
        self.no_errors()

    @long_search
    async def test_keyringFiles(self) -> None:
        """A keyring that ours wrote is read by C{serf}; new keys are in the files of both, alike to the byte."""
        theirs, own = Path(self.mktemp()).absolute(), Path(self.mktemp()).absolute()
        theirs.write_bytes(write_keyring(Keyring([OLD])))
        first = await self.peer("s1", f"-keyring-file={theirs}")
        await self.ours("tx1", first, OLD, keyring_file=str(own))
        for option in ("-install", "-use"):
            await self.until_said("Successfully", first, "keys", option, b64encode(NEW).decode())
        wanted = write_keyring(Keyring([NEW, OLD]))
        await self.until(lambda: own.read_bytes() == wanted == theirs.read_bytes())

    @long_search
    async def test_snapshots(self) -> None:
        """A snapshot of C{serf} is read by ours, and the other way round. With it, a node joins the pool again."""
        theirs, own = Path(self.mktemp()).absolute(), Path(self.mktemp()).absolute()
        first = await self.peer("s1", f"-snapshot={theirs}")
        one = await self.ours("tx1", first, snapshot=str(own))

        def is_written() -> bool:
            """It writes the snapshot only when an event happens half a second after the last write."""
            one.do(lambda node, now: node.event("deploy", b"v1", now))
            return theirs.exists() and b"alive: tx1 " in (data := theirs.read_bytes()) and b"event-clock: " in data

        await self.until(is_written)
        read, written = Snapshot(), Snapshot()
        self.assertEqual(read.replay(theirs.read_bytes().splitlines(keepends=True)), [])
        self.assertNotEqual(read.clocks[1], 0)
        await self.until(lambda: own.exists() and b"alive: s1 " in own.read_bytes())
        await one._snapshot._journal.flush()
        self.assertEqual(written.replay(own.read_bytes().splitlines(keepends=True)), [])
        self.assertEqual(read.members, written.members)
        times = [event.l_time for event in self.heard["tx1"] if isinstance(event, UserEventReceived)]
        self.assertEqual(written.clocks[1], max(times))

        copies = []
        for file in (theirs, own):
            copies.append(Path(self.mktemp()).absolute())
            copies[-1].write_bytes(file.read_bytes())
        two = await self.ours("tx2", None, snapshot=str(copies[0]))
        await self.peer("s2", f"-snapshot={copies[1]}")
        self.assertNotIn("Unrecognized snapshot line", self.logs[1].output)
        all_alive = dict.fromkeys(["s1", "s2", "tx1", "tx2"], "alive")
        for pool in (one, two):
            await self.until(lambda pool=pool: statuses(pool) == all_alive)  # type: ignore[misc]
        await deferToThread(self.logs[1].wait_for, "Re-joined to previously known node")
        await one.leave()
        await self.until(lambda: self.sees(first, "tx1", "left"))
        self.assertTrue(own.read_bytes().endswith(b"leave\n"))

    def no_errors(self) -> None:
        """Check that no peer logged an error about received data."""
        bad = ("Decrypt packet failed", "not supported", "Failed to decode", "invalid checksum", "Decompress")
        for log in self.logs:
            self.assertEqual([line for line in log.lines if any(one in line for one in bad)], [])
        self.assertEqual([text for text in self.warned if "refused" in text or "damaged" in text], [])
