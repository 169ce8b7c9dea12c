"""
Metrics of an agent's gossip pools, with the names of Serf, memberlist and Consul.

Each packet costs only a few additions.

Source: Consul's "Agent telemetry reference".
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.pools.pools import Pools
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.instruments import Counter, InstrumentName, Sample
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Gauge, Metrics
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent, UserEventReceived
from txconsul.swim.messages import MemberState
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two measurements of the queues' lengths.
QUEUE_SECONDS = 30.0
#: A failed member that returns within this time counts as flapping (Serf's FlapTimeout).
FLAP_SECONDS = 60.0
#: Maximum number of event names with their own counter, since clients choose the names. Others are only part of the
#: total.
EVENT_NAMES_MAX = 100
#: Memberlist's names for the counters of a pool and of its SWIM node.
_OF_POOL = ("tcp.accept", "tcp.connect", "tcp.sent", "udp.received", "udp.sent")
_OF_NODE = ("degraded.probe", "degraded.timeout", "msg.alive", "msg.dead", "msg.suspect")
#: What a pool measures.
_MEASURED = (
    "memberlist.gossip",
    "memberlist.probeNode",
    "memberlist.pushPullNode",
    "serf.msgs.sent",
    "serf.snapshot.appendLine",
    "serf.snapshot.compact",
)
#: Serf's names for the queues of L{SerfNode<txconsul.serf.node.SerfNode>}, in its order.
_QUEUES = ("Intent", "Query", "Event")
_EVENTS = {EventKind.JOIN: "join", EventKind.LEAVE: "left", EventKind.FAILED: "failed", EventKind.UPDATE: "update"}
_STATES = {
    MemberState.ALIVE: "alive",
    MemberState.SUSPECT: "suspect",
    MemberState.DEAD: "dead",
    MemberState.LEFT: "left",
}


class PoolMetrics(PeriodicService):
    """The metrics of one agent's pools."""

    jobs = NoJob("it only measures")

    def __init__(self, pools: Pools, metrics: Metrics, datacenter: str, clock: IReactorTime) -> None:
        super().__init__(clock, QUEUE_SECONDS, "Measuring gossip stopped", now=False)
        self._pools = pools
        self._labels = (("datacenter", datacenter),)
        self._networks = {"lan": pools.lan} if pools.wan is None else {"lan": pools.lan, "wan": pools.wan}
        self._counters = {
            (pool, kind): metrics.counter(f"serf.member.{label}", network=network)
            for network, pool in self._networks.items()
            for kind, label in _EVENTS.items()
        }
        self._clock = clock
        self._metrics = metrics
        self._events = {
            pool: metrics.counter("serf.events", network=network) for network, pool in self._networks.items()
        }
        self._named_events: dict[tuple[GossipPool, str], Counter] = {}
        self._flaps = {
            pool: metrics.counter("serf.member.flap", network=network) for network, pool in self._networks.items()
        }
        self._failed: dict[tuple[GossipPool, str], float] = {}
        self._queues = {
            pool: [
                metrics.sample("memberlist.queue.broadcasts", network=network),
                *[metrics.sample(f"serf.queue.{queue}", network=network) for queue in _QUEUES],
            ]
            for network, pool in self._networks.items()
        }
        for network, pool in self._networks.items():
            for name in _OF_POOL:
                metrics.counted(f"memberlist.{name}", partial(pool.counts.__getitem__, name), network=network)
            for name in _OF_NODE:
                metrics.counted(f"memberlist.{name}", partial(_node_counter, pool, name), network=network)
            samples = {name: metrics.sample(name, network=network) for name in _MEASURED}
            pool.on_measured = partial(_add_sample, samples)
        metrics.gauges(self.gauges)
        pools.listen(self._on_event)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if isinstance(event, MemberEvent):
            counter = self._counters.get((pool, event.kind))
            if counter is not None:
                counter.add()
            self._watch_flapping(pool, event)
        elif isinstance(event, UserEventReceived):
            self._events[pool].add()
            self._count_event(pool, event.name)

    def _watch_flapping(self, pool: GossipPool, event: MemberEvent) -> None:
        key = (pool, event.member.name)
        if event.kind is EventKind.FAILED:
            self._failed[key] = self._clock.seconds()
        elif event.kind is not EventKind.UPDATE:
            failed = self._failed.pop(key, None)
            if event.kind is EventKind.JOIN and failed is not None and self._clock.seconds() - failed < FLAP_SECONDS:
                self._flaps[pool].add()

    def _count_event(self, pool: GossipPool, name: str) -> None:
        counter = self._named_events.get((pool, name))
        if counter is None:
            if len(self._named_events) >= EVENT_NAMES_MAX:
                return
            network = "lan" if pool is self._pools.lan else "wan"
            identity = InstrumentName(f"serf.events.{name}", (("network", network),))
            forget = partial(self._named_events.pop, (pool, name))
            counter = self._named_events[pool, name] = self._metrics.expiring_counter(identity, forget)
        counter.add()

    def _act(self) -> None:
        for pool, samples in self._queues.items():
            if pool.node is not None:
                waiting = [pool.node.swim.queued, *map(len, pool.node.queues)]
                for sample, count in zip(samples, waiting, strict=True):
                    sample.add(count)

    def gauges(self) -> Iterator[Gauge]:
        """Yield the number of members by state, the size of the exchanged state, and this node's health score."""
        for network, pool in self._networks.items():
            if pool.node is None:
                continue
            for where, size in pool.state_bytes.items():
                yield Gauge(f"memberlist.size.{where}", size, (("network", network),))
            swim = pool.node.swim
            yield Gauge("memberlist.health.score", swim.health_score, (("network", network),))
            counts = swim.members.counts
            for state, label in _STATES.items():
                yield Gauge("memberlist.node.instances", counts[state], (("network", network), ("node_state", label)))
        lan = self._pools.lan.node
        alive_count = 0 if lan is None else lan.members.alive_count
        servers = 0 if lan is None else sum(server.status is MemberStatus.ALIVE for server in lan.members.servers())
        yield Gauge("members.servers", servers, self._labels)
        yield Gauge("members.clients", alive_count - servers, self._labels)


def _node_counter(pool: GossipPool, name: str) -> int:
    """Return a counter of the pool's SWIM node; 0 before there is one."""
    return 0 if pool.node is None else pool.node.swim.counts[name]


def _add_sample(samples: Mapping[str, Sample], name: str, value: float) -> None:
    samples[name].add(value)
