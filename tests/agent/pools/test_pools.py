"""The gossip pools of several agents, with real sockets on separate loopback addresses."""

import json
import os
import signal
from base64 import b64encode
from itertools import count
from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail
from twisted.internet.task import Clock
from twisted.logger import Logger, formatEvent
from twisted.trial.unittest import TestCase

from tests.agent.configuring import host_info
from tests.real.process import own_address
from tests.waiting import eventually, working_seconds
from txconsul.agent.lifecycle.graceful_leave import GracefulLeave
from txconsul.agent.pools import gossip_settings
from txconsul.agent.pools.join_addresses import CannotJoin
from txconsul.agent.pools.members import member_of, members_of
from txconsul.agent.pools.metrics import QUEUE_SECONDS, PoolMetrics
from txconsul.agent.pools.pools import PoolClosed, Pools
from txconsul.configuration import agent_flags, load
from txconsul.errors import InvalidRequest
from txconsul.gossip.pool import GossipPool, JoinFailed
from txconsul.metrics.metrics import Metrics
from txconsul.net.direct import DirectNetwork
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.serf.coordinate import ORIGIN
from txconsul.serf.keyring_file import read_keyring
from txconsul.serf.keyring_tag import ring_digest
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, UserEventReceived

KEY, OTHER_KEY = (b64encode(bytes([number]) * 32).decode() for number in (1, 2))
QUICK = {"gossip_interval": "20ms", "probe_interval": "200ms", "probe_timeout": "100ms", "suspicion_mult": 2}


class PoolsTestCase(TestCase):
    """Opens pools, and closes them at the end."""

    def setUp(self) -> None:
        self.patch(reactor, "seconds", working_seconds)
        self.patch(gossip_settings, "LEAVE_PROPAGATE_SECONDS", 0.05)
        self.random = Random(1)
        self.all: list[Pools] = []
        self.failures: list[Any] = []
        self.joined: list[str] = []
        self.ids = count(1)

    async def tearDown(self) -> None:
        for pools in self.all:
            await pools.stopService()

    def make(self, name: str, directory: str = "", keys: Any = None, **values: Any) -> Pools:
        """Return the pools of a server with this configuration, which are not open yet."""
        values = {"server": True, "bind_addr": own_address()[0], "gossip_lan": QUICK, "gossip_wan": QUICK, **values}
        path = self.mktemp()
        with open(path + ".json", "w", encoding="utf-8") as file:
            json.dump({"node_name": name, "data_dir": directory or self.mktemp(), **values}, file)
        configuration = load(agent_flags([f"-config-file={path}.json"]), host=host_info())
        pools = Pools(
            configuration,
            f"11111111-2222-3333-4444-{next(self.ids):012d}",
            DirectNetwork(reactor),
            failed=self.failures.append,
            random=self.random,
            directory=directory,
            keys=keys,
            joined=lambda: self.joined.append(name),
        )
        self.all.append(pools)
        return pools

    async def open(self, name: str, directory: str = "", **values: Any) -> Any:
        """Open pools. @return: a Deferred of them."""
        pools = self.make(name, directory, **values)
        pools.startService()
        await pools.when_open()
        return pools

    def directory(self) -> str:
        """Return a new directory."""
        path = self.mktemp()
        os.makedirs(path)
        return path


def known(pool: GossipPool | None) -> dict[str, MemberStatus]:
    """Return all members by name."""
    assert pool is not None
    return {one.name: one.status for one in pool.core.members}


class PoolsTests(PoolsTestCase):
    """The pools of agents."""

    async def test_federation(self) -> None:
        """Servers that join the LAN pool are also joined to one WAN pool; a client is only in the LAN pool."""
        one = await self.open("one")
        two = await self.open("two")
        three = await self.open("three", server=False)
        self.assertIsNone(three.wan)
        for pools in (two, three):
            await pools.lan.join(*one.lan.address)
        alive = MemberStatus.ALIVE
        for pools in self.all:
            await eventually(lambda pools=pools: known(pools.lan) == {"one": alive, "two": alive, "three": alive})  # type: ignore[misc]
        for pools in (one, two):
            await eventually(lambda pools=pools: known(pools.wan) == {"one.dc1": alive, "two.dc1": alive})  # type: ignore[misc]
        self.assertEqual([one["Name"] for one in members_of(three.lan)], ["one", "three", "two"])
        self.assertEqual(member_of(three.lan)["Tags"]["role"], "node")

    async def test_datacenters(self) -> None:
        """Servers of two datacenters share one WAN pool, and are refused in each other's LAN pool."""
        one = await self.open("one")
        two = await self.open("two", datacenter="dc2")
        error = await self.assertFailure(two.lan.join(*one.lan.address), JoinFailed)
        self.assertIn("Member 'one' part of wrong datacenter 'dc1'", str(error))
        await two.wan.join(*one.wan.address)
        names = {"one.dc1": MemberStatus.ALIVE, "two.dc2": MemberStatus.ALIVE}
        for pools in (one, two):
            await eventually(lambda pools=pools: known(pools.wan) == names)  # type: ignore[misc]
        self.assertEqual([known(one.lan), known(two.lan)], [{"one": MemberStatus.ALIVE}, {"two": MemberStatus.ALIVE}])

    async def test_listeners(self) -> None:
        """Each listener gets the events of every pool; an exception in one does not affect the others."""
        one = await self.open("one", ports={"serf_wan": -1})
        two = await self.open("two", ports={"serf_wan": -1})
        self.assertIsNone(one.wan)
        heard: list[Any] = []

        def fail(pool: GossipPool, event: Any) -> None:
            raise ValueError("a listener fails")

        one.listen(fail)
        one.listen(lambda pool, event: heard.append((pool, event)))
        await two.lan.join(*one.lan.address)
        two.lan.do(lambda node, now: node.event("deploy", b"1", now))
        await eventually(lambda: any(isinstance(event, UserEventReceived) for _, event in heard))
        self.assertIn(
            (one.lan, EventKind.JOIN, "two"),
            [(pool, event.kind, event.member.name) for pool, event in heard if isinstance(event, MemberEvent)],
        )
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), len(heard))

    async def test_cannotListen(self) -> None:
        """
        If the WAN pool's port is in use, the start fails with L{PoolClosed}, and the message names the pool and its
        address.
        """
        one = await self.open("one")
        host, port = one.wan.address
        late = self.make("two", serf_wan=host)
        late.startService()
        await eventually(lambda: bool(self.failures))
        error = self.failures.pop().value
        self.assertIsInstance(error, PoolClosed)
        self.assertIn(f"Failed to start the WAN gossip pool at {host}:{port}", str(error))

    async def test_logsTransports(self) -> None:
        """The start's log names each pool's transport, without its options."""
        events: list[Any] = []
        self.patch(Pools, "_log", Logger(observer=events.append))
        await self.open("one", transports={"wan": "websocket password=secret"})
        self.assertEqual(
            [formatEvent(event).partition(" pool=")[2] for event in events],
            ["LAN transport=direct", "WAN transport=websocket"],
        )

    async def test_stoppedAtOnce(self) -> None:
        """
        Stopping the pools while they are opening reports no failure, and leaves their address free for other pools.
        """
        pools = self.make("one")
        pools.startService()
        await pools.stopService()
        again = self.make("two", bind_addr=pools.lan.address[0]) if pools.lan.node else None
        if again is not None:
            again.startService()
            await again.when_open()
        self.assertEqual(self.failures, [])

    async def test_networks(self) -> None:
        """An agent that joins from outside C{serf_lan_allowed_cidrs} does not become a member of the pool."""
        one = await self.open("one", serf_lan_allowed_cidrs=["10.0.0.0/8"])
        two = await self.open("two")
        await two.lan.join(*one.lan.address)
        self.assertEqual(known(one.lan), {"one": MemberStatus.ALIVE})

    async def test_rejoins(self) -> None:
        """A restarted agent rejoins its pools by its snapshot files."""
        one = await self.open("one")
        directory = self.directory()
        two = await self.open("two", directory)
        await two.lan.join(*one.lan.address)
        await eventually(lambda: len(known(two.wan)) == len(known(two.lan)) == 2)
        host, _ = two.lan.address
        await two.stopService()
        self.assertEqual(sorted(os.listdir(directory)), ["local.snapshot", "remote.snapshot"])
        self.ids = count(2)
        two = await self.open("two", directory, bind_addr=host)
        await eventually(lambda: len(known(two.wan)) == len(known(two.lan)) == 2)

    async def test_incarnations(self) -> None:
        """A restarted server begins above its last incarnation in both pools."""
        directory = self.directory()
        first = await self.open("one", directory)
        first.add_tags({"one": "more"})
        await first.stopService()
        second = await self.open("one", directory)
        incarnations = [pool.core.swim.me.incarnation for run in (first, second) for pool in (run.lan, run.wan)]
        self.assertEqual(incarnations, [2, 2, 3, 3])


class JoiningTests(PoolsTestCase):
    """An operator's commands."""

    async def test_join(self) -> None:
        """
        A join without a port uses the pool's default port and returns the number of addresses that worked. If none
        works, the error names the address and the cause. Only a LAN join calls the C{joined} callback.
        """
        one = await self.open("one")
        two = await self.open("two", datacenter="dc2")
        host = one.lan.address[0]
        error = await self.assertFailure(two.join([host]), CannotJoin)
        self.assertEqual(
            str(error),
            f"1 error occurred:\n\t* Failed to join {host}:8301: Member 'one' part of wrong datacenter 'dc1'\n\n",
        )
        count = await two.join([host, f"{host}:1", f"{host}:8302"], wan=True)
        self.assertEqual(self.joined, [])  # which is only called for the LAN pool
        await two.join([two.lan.address[0]])
        self.assertEqual(self.joined, [two.lan.name])
        self.assertEqual(count, 2)
        await eventually(lambda: len(known(one.wan)) == len(known(two.wan)) == 2)
        error = await self.assertFailure(two.join([f"{host}:1"], wan=True), CannotJoin)
        self.assertIn(f"Failed to join {host}:1: dial tcp {host}:1: connect: connection refused", str(error))

    async def test_noWAN(self) -> None:
        """
        At a client agent, or a server with the WAN port disabled, a WAN join raises L{InvalidRequest} with the reason.
        There are no server coordinates and no WAN statistics.
        """
        for values, why in (
            ({"server": False}, "Must be a server to join WAN cluster"),
            ({"ports": {"serf_wan": -1}}, "WAN Federation is disabled"),
        ):
            pools = await self.open("one", **values)
            error = await self.assertFailure(pools.join(["127.0.0.1"], wan=True), InvalidRequest)
            self.assertEqual(str(error), why)
            self.assertEqual(pools.server_coordinates(), [])
            self.assertEqual(list(pools.stats()), ["serf_lan"])

    async def test_forceLeave(self) -> None:
        """
        C{force_leave} with C{wan} marks a failed server as left in the WAN pool only, and with C{prune} deletes it from
        both pools. An unknown name raises L{InvalidRequest}.
        """
        one = await self.open("one")
        two = await self.open("two")
        await two.join([one.lan.address[0]])
        await eventually(lambda: len(known(one.wan)) == len(known(one.lan)) == 2)
        await two.stopService()
        failed = MemberStatus.FAILED
        await eventually(lambda: known(one.wan).get("two.dc1") is known(one.lan).get("two") is failed)
        self.assertEqual(one.stats()["serf_lan"]["failed"], "1")
        await one.force_leave("two.dc1", wan=True)
        self.assertEqual((known(one.wan)["two.dc1"], known(one.lan)["two"]), (MemberStatus.LEFT, failed))
        removal = one.force_leave("two", prune=True)
        self.assertIs(type(removal), Deferred)  # so that the door waits for it
        await removal
        self.assertEqual(
            (known(one.wan), known(one.lan)), ({"one.dc1": MemberStatus.ALIVE}, {"one": MemberStatus.ALIVE})
        )
        for name, wan, shown in (("two", False, "two"), ("TWO", False, "TWO"), ("two.dc1", True, ""), ("", False, "")):
            error = self.assertRaises(InvalidRequest, one.force_leave, name, wan=wan)
            self.assertEqual(str(error), f"agent: No node found with name '{shown}'")
        await one.force_leave("ONE")  # in another letter case: an intent that matches no member

    async def test_clientForceLeaves(self) -> None:
        """At a client agent, C{force_leave} raises L{InvalidRequest} for the WAN pool, and works for the LAN pool."""
        pools = await self.open("one", server=False)
        error = self.assertRaises(InvalidRequest, pools.force_leave, "two", wan=True)
        self.assertEqual(str(error), "Must be a server to force-leave a node from the WAN cluster")
        await pools.force_leave("one")

    async def test_places(self) -> None:
        """The coordinates of all datacenters' servers are listed with their names, unless they have left."""
        one = await self.open("one")
        two = await self.open("two", datacenter="dc2")
        self.assertEqual(one.server_coordinates()[0].coordinates, (Coordinate(coord=ORIGIN, node="one"),))
        await two.join([one.lan.address[0]], wan=True)
        await eventually(lambda: len(one.server_coordinates()) == 2)
        found = one.server_coordinates()
        self.assertEqual(
            [(it.area_id, it.datacenter, len(it.coordinates or ())) for it in found],
            [("wan", "dc1", 1), ("wan", "dc2", 1)],
        )
        self.assertEqual(one.position, one.lan.core.vivaldi.position)
        await Deferred.fromCoroutine(two.leave())
        await eventually(lambda: len(one.server_coordinates()) == 1)


class MetricsTests(PoolsTestCase):
    """The metrics of pools."""

    async def test_measured(self) -> None:
        """Members, events and packets are counted for each pool, and queues are measured."""
        clock = Clock()
        one, two = self.make("one"), self.make("two", server=False)
        metrics = Metrics()
        measuring = PoolMetrics(one, metrics, "dc1", clock)
        measuring.startService()
        self.assertEqual([gauge.value for gauge in measuring.gauges()], [0, 0])
        for pools in (one, two):
            pools.startService()
            await pools.when_open()
        await two.join([one.lan.address[0]])
        two.lan.do(lambda node, now: node.event("deploy", b"", now))
        counted: dict[str, float] = {}
        await eventually(lambda: counted.update(self.counted(metrics)) or counted.get("serf.events lan") == 1)  # type: ignore[func-returns-value]
        self.assertEqual((counted["serf.member.join lan"], counted["serf.member.join wan"]), (2, 1))
        for name in ("udp.sent", "udp.received", "tcp.sent", "tcp.accept", "msg.alive", "gossip"):
            self.assertGreater(counted[f"memberlist.{name} lan"], 0, name)
        self.assertEqual(counted["serf.events.deploy lan"], 1)
        await eventually(lambda: self.counted(metrics).get("memberlist.probeNode lan", 0) > 0)
        gauges = {(it.name, dict(it.labels).get("node_state")): it.value for it in measuring.gauges()}
        self.assertEqual((gauges["members.servers", None], gauges["members.clients", None]), (1, 1))
        self.assertEqual(gauges["memberlist.node.instances", "dead"], 0)
        clock.advance(QUEUE_SECONDS)
        self.assertIn("serf.queue.Intent lan", self.counted(metrics))
        self.assertIn("memberlist.queue.broadcasts lan", self.counted(metrics))
        measuring.stopService()
        self.assertEqual(clock.getDelayedCalls(), [])

    def test_flapping(self) -> None:
        """
        C{serf.member.flap} counts a member that rejoins within a minute after it failed, but not one that rejoins later
        or after a leave.
        """
        clock, pools, metrics = Clock(), self.make("one"), Metrics()
        PoolMetrics(pools, metrics, "dc1", clock)
        member = Member("two", bytes(4), 1, {}, MemberStatus.ALIVE, bytes(6))
        flaps = []
        for kind, seconds in ((EventKind.FAILED, 59), (EventKind.FAILED, 61), (EventKind.LEAVE, 1)):
            pools.lan.on_event(MemberEvent(kind, member))
            clock.advance(seconds)
            pools.lan.on_event(MemberEvent(EventKind.JOIN, member))
            flaps.append(self.counted(metrics)["serf.member.flap lan"])
        self.assertEqual(flaps, [1, 1, 1])

    def counted(self, metrics: Metrics) -> dict[str, float]:
        """Return the counters by name and network."""
        found = {}
        for one in metrics.prometheus_metrics():
            network = dict(one.labels).get("network", "")
            found[f"{one.name.removeprefix('consul.')} {network}"] = one.value if one.kind == "counter" else one.count
        return found


class LeavingTests(PoolsTestCase):
    """A leaving agent."""

    def leaving(self, pools: Pools, clock: Clock, first: Any = None) -> tuple[GracefulLeave, list[str]]:
        """
        Return the leave procedure of these pools, and its recorded steps.

        @param first: waits before the other steps, if given.
        """
        done: list[str] = []

        class Group:
            """Records the server's steps for its Raft group."""

            may_still_count = False

            async def hand_over(self) -> None:
                """Record the call."""
                if first is not None:
                    await first
                done.append("handed over")

            async def wait_for_removal(self) -> None:
                """Record the call."""
                done.append("removed")

        group: Any = Group() if pools._configuration.server else None
        return GracefulLeave(pools._configuration, pools, clock, lambda: done.append("ended"), group), done

    async def test_server(self) -> None:
        """
        A server transfers its leadership, leaves its pools, finishes requests, and is removed; a second call does not
        repeat this.
        """
        one = await self.open("one")
        two = await self.open("two")
        await two.join([one.lan.address[0]])
        await eventually(lambda: len(known(two.wan)) == 2)
        clock = Clock()
        leaving, done = self.leaving(two, clock)
        first, second = leaving.leave(), leaving.leave()
        await eventually(lambda: bool(clock.getDelayedCalls()))
        await eventually(lambda: known(one.wan)["two.dc1"] is known(one.lan)["two"] is MemberStatus.LEFT)
        clock.advance(4.9)
        self.assertEqual(done, ["handed over"])
        clock.advance(0.1)
        self.successResultOf(first)
        self.successResultOf(second)
        clock.advance(0)
        self.assertEqual(done, ["handed over", "removed", "ended"])

    async def test_client(self) -> None:
        """
        A client agent's leave finishes without the steps of a server: no transfer of leadership and no wait for
        removal.
        """
        pools = await self.open("one", server=False)
        leaving, done = self.leaving(pools, Clock())
        await leaving.leave()
        self.assertEqual(done, [])

    def test_signals(self) -> None:
        """
        By default, a client agent leaves on SIGINT and SIGTERM and a server does not. C{skip_leave_on_interrupt} and
        C{leave_on_terminate} change that. A server's leave that hangs is given up after 15 seconds.
        """
        both, none = (True, True), (False, False)
        for values, wanted in (
            ({}, none),
            ({"server": False}, both),
            ({"leave_on_terminate": True, "skip_leave_on_interrupt": False}, both),
            ({"server": False, "skip_leave_on_interrupt": True, "leave_on_terminate": False}, none),
            ({"leave_on_terminate": True}, (False, True)),
        ):
            pools = self.make("one", **values)
            found = []
            for number in (signal.SIGINT, signal.SIGTERM):
                clock = Clock()
                leaving, _ = self.leaving(pools, clock, Deferred())
                left = leaving.leave_at(number)
                found.append(left is not None)
                if left is not None and pools._configuration.server:
                    clock.advance(14.9)
                    self.assertNoResult(left)
                    clock.advance(0.1)
                    self.successResultOf(left)
            self.assertEqual(tuple(found), wanted)

    async def test_fails(self) -> None:
        """If leaving fails, the agent still stops."""
        pools = await self.open("one")
        clock = Clock()
        leaving, done = self.leaving(pools, clock, fail(ValueError("no")))
        self.assertIn("after an error", self.successResultOf(leaving.leave()))
        clock.advance(0)
        self.assertEqual(done, ["ended"])
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)


class EncryptionTests(PoolsTestCase):
    """C{encrypt}, and the keyring files."""

    async def test_keys(self) -> None:
        """Pools with the same key can join; with another one, or none, they cannot."""
        one = await self.open("one", encrypt=KEY, disable_keyring_file=True)
        two = await self.open("two", encrypt=KEY)
        await two.lan.join(*one.lan.address)
        await eventually(lambda: len(known(one.wan)) == len(known(one.lan)) == 2)
        for name, key in (("three", OTHER_KEY), ("four", "")):
            other = await self.open(name, encrypt=key)
            await self.assertFailure(other.lan.join(*one.lan.address), JoinFailed)

    async def test_givenKeys(self) -> None:
        """
        Gossip keys that are passed to the pools take precedence over the keyring files. C{replace_keys} changes them in
        open pools, and other members see a C{ring} tag with the digest of the new keys.
        """
        directory = self.directory()
        await (await self.open("one", directory, encrypt=OTHER_KEY)).stopService()
        one = await self.open("one", directory, keys=([KEY], [OTHER_KEY]))
        two = await self.open("two", server=False, keys=([KEY], []))
        await two.lan.join(*one.lan.address)
        one.add_tags({"version": "2"})
        one.replace_keys([KEY, OTHER_KEY], [KEY])
        self.assertEqual((len(one.lan.keyring.keys), one.wan.keyring.keys), (2, [bytes([1]) * 32]))
        expected = {"version": "2", "ring": ring_digest([KEY, OTHER_KEY])}.items()
        await eventually(lambda: expected <= two.lan.core.members.get("one").tags.items())

    async def test_files(self) -> None:
        """The first start stores the key; after that, the file is used, also without C{encrypt}."""
        directory = self.directory()
        pools = await self.open("one", directory, encrypt=KEY)
        await pools.stopService()
        for name in ("local", "remote"):
            with open(os.path.join(directory, f"{name}.keyring"), "rb") as file:
                self.assertEqual(read_keyring(file.read()).keys, [bytes([1]) * 32])
        for encrypt in (KEY, ""):
            pools = await self.open("one", directory, encrypt=encrypt)
            self.assertEqual(pools.lan.keyring.keys, [bytes([1]) * 32])
            await pools.stopService()

    async def test_noFiles(self) -> None:
        """With C{disable_keyring_file}, the configured key is used, and nothing is stored."""
        directory = self.directory()
        pools = await self.open("one", directory, encrypt=OTHER_KEY, disable_keyring_file=True)
        await pools.stopService()
        self.assertNotIn("local.keyring", os.listdir(directory))

    async def test_damagedFile(self) -> None:
        """A keyring file without valid keys stops the start, and is named."""
        directory = self.directory()
        with open(os.path.join(directory, "local.keyring"), "w", encoding="utf-8") as file:
            file.write("[]")
        self.make("one", directory).startService()
        await eventually(lambda: bool(self.failures))
        error = str(self.failures.pop().value)
        self.assertIn("local.keyring", error)
        self.assertIn("no keys", error)
