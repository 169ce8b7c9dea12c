"""The gossip pools of several agents, with real sockets on separate loopback addresses."""

from __future__ import annotations

import json
import os
import signal
from base64 import b64encode
from itertools import count
from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail, inlineCallbacks
from twisted.internet.task import Clock
from twisted.logger import Logger, formatEvent
from twisted.trial.unittest import TestCase

import txconsul.agent.pools.pools
from tests.agent.configuring import host_info
from tests.real.process import own_address
from tests.waiting import eventually, working_seconds
from txconsul.agent.lifecycle.graceful_leave import GracefulLeave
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
        self.patch(txconsul.agent.pools.pools, "LEAVE_PROPAGATE_SECONDS", 0.05)
        self.random = Random(1)
        self.all: list[Pools] = []
        self.failures: list[Any] = []
        self.joined: list[str] = []
        self.ids = count(1)

    @inlineCallbacks
    def tearDown(self) -> Any:
        for pools in self.all:
            yield pools.stopService()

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

    @inlineCallbacks
    def open(self, name: str, directory: str = "", **values: Any) -> Any:
        """Open pools. @return: a Deferred of them."""
        pools = self.make(name, directory, **values)
        pools.startService()
        yield pools.when_open()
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

    @inlineCallbacks
    def test_federation(self) -> Any:
        """Servers that join the LAN pool are also joined to one WAN pool; a client is only in the LAN pool."""
        one = yield self.open("one")
        two = yield self.open("two")
        three = yield self.open("three", server=False)
        self.assertIsNone(three.wan)
        for pools in (two, three):
            yield pools.lan.join(*one.lan.address)
        alive = MemberStatus.ALIVE
        for pools in self.all:
            yield eventually(lambda pools=pools: known(pools.lan) == {"one": alive, "two": alive, "three": alive})  # type: ignore[misc]
        for pools in (one, two):
            yield eventually(lambda pools=pools: known(pools.wan) == {"one.dc1": alive, "two.dc1": alive})  # type: ignore[misc]
        self.assertEqual([one["Name"] for one in members_of(three.lan)], ["one", "three", "two"])
        self.assertEqual(member_of(three.lan)["Tags"]["role"], "node")

    @inlineCallbacks
    def test_datacenters(self) -> Any:
        """Servers of two datacenters share one WAN pool, and are refused in each other's LAN pool."""
        one = yield self.open("one")
        two = yield self.open("two", datacenter="dc2")
        error = yield self.assertFailure(two.lan.join(*one.lan.address), JoinFailed)
        self.assertIn("Member 'one' part of wrong datacenter 'dc1'", str(error))
        yield two.wan.join(*one.wan.address)
        names = {"one.dc1": MemberStatus.ALIVE, "two.dc2": MemberStatus.ALIVE}
        for pools in (one, two):
            yield eventually(lambda pools=pools: known(pools.wan) == names)  # type: ignore[misc]
        self.assertEqual([known(one.lan), known(two.lan)], [{"one": MemberStatus.ALIVE}, {"two": MemberStatus.ALIVE}])

    @inlineCallbacks
    def test_listeners(self) -> Any:
        """Each listener gets the events of every pool; an exception in one does not affect the others."""
        one = yield self.open("one", ports={"serf_wan": -1})
        two = yield self.open("two", ports={"serf_wan": -1})
        self.assertIsNone(one.wan)
        heard: list[Any] = []

        def fail(pool: GossipPool, event: Any) -> None:
            raise ValueError("a listener fails")

        one.listen(fail)
        one.listen(lambda pool, event: heard.append((pool, event)))
        yield two.lan.join(*one.lan.address)
        two.lan.do(lambda node, now: node.event("deploy", b"1", now))
        yield eventually(lambda: any(isinstance(event, UserEventReceived) for _, event in heard))
        self.assertIn(
            (one.lan, EventKind.JOIN, "two"),
            [(pool, event.kind, event.member.name) for pool, event in heard if isinstance(event, MemberEvent)],
        )
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), len(heard))

    @inlineCallbacks
    def test_cannotListen(self) -> Any:
        """
        If the WAN pool's port is in use, the start fails with L{PoolClosed}, and the message names the pool and its
        address.
        """
        one = yield self.open("one")
        host, port = one.wan.address
        late = self.make("two", serf_wan=host)
        late.startService()
        yield eventually(lambda: bool(self.failures))
        error = self.failures.pop().value
        self.assertIsInstance(error, PoolClosed)
        self.assertIn(f"Failed to start the WAN gossip pool at {host}:{port}", str(error))

    @inlineCallbacks
    def test_logsTransports(self) -> Any:
        """The start's log names each pool's transport, without its options."""
        events: list[Any] = []
        self.patch(Pools, "_log", Logger(observer=events.append))
        yield self.open("one", transports={"wan": "websocket password=secret"})
        self.assertEqual(
            [formatEvent(event).partition(" pool=")[2] for event in events],
            ["LAN transport=direct", "WAN transport=websocket"],
        )

    @inlineCallbacks
    def test_stoppedAtOnce(self) -> Any:
        """
        Stopping the pools while they are opening reports no failure, and leaves their address free for other pools.
        """
        pools = self.make("one")
        pools.startService()
        yield pools.stopService()
        again = self.make("two", bind_addr=pools.lan.address[0]) if pools.lan.node else None
        if again is not None:
            again.startService()
            yield again.when_open()
        self.assertEqual(self.failures, [])

    @inlineCallbacks
    def test_networks(self) -> Any:
        """An agent that joins from outside C{serf_lan_allowed_cidrs} does not become a member of the pool."""
        one = yield self.open("one", serf_lan_allowed_cidrs=["10.0.0.0/8"])
        two = yield self.open("two")
        yield two.lan.join(*one.lan.address)
        self.assertEqual(known(one.lan), {"one": MemberStatus.ALIVE})

    @inlineCallbacks
    def test_rejoins(self) -> Any:
        """A restarted agent rejoins its pools by its snapshot files."""
        one = yield self.open("one")
        directory = self.directory()
        two = yield self.open("two", directory)
        yield two.lan.join(*one.lan.address)
        yield eventually(lambda: len(known(two.wan)) == len(known(two.lan)) == 2)
        host, _ = two.lan.address
        yield two.stopService()
        self.assertEqual(sorted(os.listdir(directory)), ["local.snapshot", "remote.snapshot"])
        self.ids = count(2)
        two = yield self.open("two", directory, bind_addr=host)
        yield eventually(lambda: len(known(two.wan)) == len(known(two.lan)) == 2)

    @inlineCallbacks
    def test_incarnations(self) -> Any:
        """A restarted server begins above its last incarnation in both pools."""
        directory = self.directory()
        first = yield self.open("one", directory)
        first.add_tags({"one": "more"})
        yield first.stopService()
        second = yield self.open("one", directory)
        incarnations = [pool.core.swim.me.incarnation for run in (first, second) for pool in (run.lan, run.wan)]
        self.assertEqual(incarnations, [2, 2, 3, 3])


class JoiningTests(PoolsTestCase):
    """An operator's commands."""

    @inlineCallbacks
    def test_join(self) -> Any:
        """
        A join without a port uses the pool's default port and returns the number of addresses that worked. If none
        works, the error names the address and the cause. Only a LAN join calls the C{joined} callback.
        """
        one = yield self.open("one")
        two = yield self.open("two", datacenter="dc2")
        host = one.lan.address[0]
        error = yield self.assertFailure(two.join([host]), CannotJoin)
        self.assertEqual(
            str(error),
            f"1 error occurred:\n\t* Failed to join {host}:8301: Member 'one' part of wrong datacenter 'dc1'\n\n",
        )
        count = yield two.join([host, f"{host}:1", f"{host}:8302"], wan=True)
        self.assertEqual(self.joined, [])  # which is only called for the LAN pool
        yield two.join([two.lan.address[0]])
        self.assertEqual(self.joined, [two.lan.name])
        self.assertEqual(count, 2)
        yield eventually(lambda: len(known(one.wan)) == len(known(two.wan)) == 2)
        error = yield self.assertFailure(two.join([f"{host}:1"], wan=True), CannotJoin)
        self.assertIn(f"Failed to join {host}:1: dial tcp {host}:1: connect: connection refused", str(error))

    @inlineCallbacks
    def test_noWAN(self) -> Any:
        """
        At a client agent, or a server with the WAN port disabled, a WAN join raises L{InvalidRequest} with the reason.
        There are no server coordinates and no WAN statistics.
        """
        for values, why in (
            ({"server": False}, "Must be a server to join WAN cluster"),
            ({"ports": {"serf_wan": -1}}, "WAN Federation is disabled"),
        ):
            pools = yield self.open("one", **values)
            error = yield self.assertFailure(pools.join(["127.0.0.1"], wan=True), InvalidRequest)
            self.assertEqual(str(error), why)
            self.assertEqual(pools.server_coordinates(), [])
            self.assertEqual(list(pools.stats()), ["serf_lan"])

    @inlineCallbacks
    def test_forceLeave(self) -> Any:
        """
        C{force_leave} with C{wan} marks a failed server as left in the WAN pool only, and with C{prune} deletes it from
        both pools. An unknown name raises L{InvalidRequest}.
        """
        one = yield self.open("one")
        two = yield self.open("two")
        yield two.join([one.lan.address[0]])
        yield eventually(lambda: len(known(one.wan)) == len(known(one.lan)) == 2)
        yield two.stopService()
        failed = MemberStatus.FAILED
        yield eventually(lambda: known(one.wan).get("two.dc1") is known(one.lan).get("two") is failed)
        self.assertEqual(one.stats()["serf_lan"]["failed"], "1")
        yield one.force_leave("two.dc1", wan=True)
        self.assertEqual((known(one.wan)["two.dc1"], known(one.lan)["two"]), (MemberStatus.LEFT, failed))
        removal = one.force_leave("two", prune=True)
        self.assertIs(type(removal), Deferred)  # so that the door waits for it
        yield removal
        self.assertEqual(
            (known(one.wan), known(one.lan)), ({"one.dc1": MemberStatus.ALIVE}, {"one": MemberStatus.ALIVE})
        )
        for name, wan, shown in (("two", False, "two"), ("TWO", False, "TWO"), ("two.dc1", True, ""), ("", False, "")):
            error = self.assertRaises(InvalidRequest, one.force_leave, name, wan=wan)
            self.assertEqual(str(error), f"agent: No node found with name '{shown}'")
        yield one.force_leave("ONE")  # in another letter case: an intent that matches no member

    @inlineCallbacks
    def test_clientForceLeaves(self) -> Any:
        """At a client agent, C{force_leave} raises L{InvalidRequest} for the WAN pool, and works for the LAN pool."""
        pools = yield self.open("one", server=False)
        error = self.assertRaises(InvalidRequest, pools.force_leave, "two", wan=True)
        self.assertEqual(str(error), "Must be a server to force-leave a node from the WAN cluster")
        yield pools.force_leave("one")

    @inlineCallbacks
    def test_places(self) -> Any:
        """The coordinates of all datacenters' servers are listed with their names, unless they have left."""
        one = yield self.open("one")
        two = yield self.open("two", datacenter="dc2")
        self.assertEqual(one.server_coordinates()[0].coordinates, (Coordinate(coord=ORIGIN, node="one"),))
        yield two.join([one.lan.address[0]], wan=True)
        yield eventually(lambda: len(one.server_coordinates()) == 2)
        found = one.server_coordinates()
        self.assertEqual(
            [(it.area_id, it.datacenter, len(it.coordinates or ())) for it in found],
            [("wan", "dc1", 1), ("wan", "dc2", 1)],
        )
        self.assertEqual(one.position, one.lan.core.vivaldi.position)
        yield Deferred.fromCoroutine(two.leave())
        yield eventually(lambda: len(one.server_coordinates()) == 1)


class MetricsTests(PoolsTestCase):
    """The metrics of pools."""

    @inlineCallbacks
    def test_measured(self) -> Any:
        """Members, events and packets are counted for each pool, and queues are measured."""
        clock = Clock()
        one, two = self.make("one"), self.make("two", server=False)
        metrics = Metrics()
        measuring = PoolMetrics(one, metrics, "dc1", clock)
        measuring.startService()
        self.assertEqual([gauge.value for gauge in measuring.gauges()], [0, 0])
        for pools in (one, two):
            pools.startService()
            yield pools.when_open()
        yield two.join([one.lan.address[0]])
        two.lan.do(lambda node, now: node.event("deploy", b"", now))
        counted: dict[str, float] = {}
        yield eventually(lambda: counted.update(self.counted(metrics)) or counted.get("serf.events lan") == 1)  # type: ignore[func-returns-value]
        self.assertEqual((counted["serf.member.join lan"], counted["serf.member.join wan"]), (2, 1))
        for name in ("udp.sent", "udp.received", "tcp.sent", "tcp.accept", "msg.alive", "gossip"):
            self.assertGreater(counted[f"memberlist.{name} lan"], 0, name)
        self.assertEqual(counted["serf.events.deploy lan"], 1)
        yield eventually(lambda: self.counted(metrics).get("memberlist.probeNode lan", 0) > 0)
        gauges = {(it.name, dict(it.labels).get("node_state")): it.value for it in measuring.gauges()}
        self.assertEqual((gauges["members.servers", None], gauges["members.clients", None]), (1, 1))
        self.assertEqual(gauges["memberlist.node.instances", "dead"], 0)
        clock.advance(QUEUE_SECONDS)
        self.assertIn("serf.queue.Intent lan", self.counted(metrics))
        self.assertIn("memberlist.queue.broadcasts lan", self.counted(metrics))
        yield measuring.stopService()
        self.assertEqual(clock.getDelayedCalls(), [])

    @inlineCallbacks
    def test_flapping(self) -> Any:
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
        yield None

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

    @inlineCallbacks
    def test_server(self) -> Any:
        """
        A server transfers its leadership, leaves its pools, finishes requests, and is removed; a second call does not
        repeat this.
        """
        one = yield self.open("one")
        two = yield self.open("two")
        yield two.join([one.lan.address[0]])
        yield eventually(lambda: len(known(two.wan)) == 2)
        clock = Clock()
        leaving, done = self.leaving(two, clock)
        first, second = leaving.leave(), leaving.leave()
        yield eventually(lambda: bool(clock.getDelayedCalls()))
        yield eventually(lambda: known(one.wan)["two.dc1"] is known(one.lan)["two"] is MemberStatus.LEFT)
        clock.advance(4.9)
        self.assertEqual(done, ["handed over"])
        clock.advance(0.1)
        self.successResultOf(first)
        self.successResultOf(second)
        clock.advance(0)
        self.assertEqual(done, ["handed over", "removed", "ended"])

    @inlineCallbacks
    def test_client(self) -> Any:
        """
        A client agent's leave finishes without the steps of a server: no transfer of leadership and no wait for
        removal.
        """
        pools = yield self.open("one", server=False)
        leaving, done = self.leaving(pools, Clock())
        yield leaving.leave()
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

    @inlineCallbacks
    def test_fails(self) -> Any:
        """If leaving fails, the agent still stops."""
        pools = yield self.open("one")
        clock = Clock()
        leaving, done = self.leaving(pools, clock, fail(ValueError("no")))
        self.assertIn("after an error", self.successResultOf(leaving.leave()))
        clock.advance(0)
        self.assertEqual(done, ["ended"])
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)


class EncryptionTests(PoolsTestCase):
    """C{encrypt}, and the keyring files."""

    @inlineCallbacks
    def test_keys(self) -> Any:
        """Pools with the same key can join; with another one, or none, they cannot."""
        one = yield self.open("one", encrypt=KEY, disable_keyring_file=True)
        two = yield self.open("two", encrypt=KEY)
        yield two.lan.join(*one.lan.address)
        yield eventually(lambda: len(known(one.wan)) == len(known(one.lan)) == 2)
        for name, key in (("three", OTHER_KEY), ("four", "")):
            other = yield self.open(name, encrypt=key)
            yield self.assertFailure(other.lan.join(*one.lan.address), JoinFailed)

    @inlineCallbacks
    def test_givenKeys(self) -> Any:
        """
        Gossip keys that are passed to the pools take precedence over the keyring files. C{replace_keys} changes them in
        open pools, and other members see a C{ring} tag with the digest of the new keys.
        """
        directory = self.directory()
        yield (yield self.open("one", directory, encrypt=OTHER_KEY)).stopService()
        one = yield self.open("one", directory, keys=([KEY], [OTHER_KEY]))
        two = yield self.open("two", server=False, keys=([KEY], []))
        yield two.lan.join(*one.lan.address)
        one.add_tags({"version": "2"})
        one.replace_keys([KEY, OTHER_KEY], [KEY])
        self.assertEqual((len(one.lan.keyring.keys), one.wan.keyring.keys), (2, [bytes([1]) * 32]))
        expected = {"version": "2", "ring": ring_digest([KEY, OTHER_KEY])}.items()
        yield eventually(lambda: expected <= two.lan.core.members.get("one").tags.items())

    @inlineCallbacks
    def test_files(self) -> Any:
        """The first start stores the key; after that, the file is used, also without C{encrypt}."""
        directory = self.directory()
        pools = yield self.open("one", directory, encrypt=KEY)
        yield pools.stopService()
        for name in ("local", "remote"):
            with open(os.path.join(directory, f"{name}.keyring"), "rb") as file:
                self.assertEqual(read_keyring(file.read()).keys, [bytes([1]) * 32])
        for encrypt in (KEY, ""):
            pools = yield self.open("one", directory, encrypt=encrypt)
            self.assertEqual(pools.lan.keyring.keys, [bytes([1]) * 32])
            yield pools.stopService()

    @inlineCallbacks
    def test_noFiles(self) -> Any:
        """With C{disable_keyring_file}, the configured key is used, and nothing is stored."""
        directory = self.directory()
        pools = yield self.open("one", directory, encrypt=OTHER_KEY, disable_keyring_file=True)
        yield pools.stopService()
        self.assertNotIn("local.keyring", os.listdir(directory))

    @inlineCallbacks
    def test_damagedFile(self) -> Any:
        """A keyring file without valid keys stops the start, and is named."""
        directory = self.directory()
        with open(os.path.join(directory, "local.keyring"), "w", encoding="utf-8") as file:
            file.write("[]")
        self.make("one", directory).startService()
        yield eventually(lambda: bool(self.failures))
        error = str(self.failures.pop().value)
        self.assertIn("local.keyring", error)
        self.assertIn("no keys", error)
