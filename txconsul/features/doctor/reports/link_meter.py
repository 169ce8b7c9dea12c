"""Chooses the links that this agent measures, and shares the measurements between requests."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import islice

from twisted.internet.defer import Deferred, DeferredList
from twisted.logger import Logger

from txconsul.agent.pools.pools import Pools
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import after
from txconsul.api.methods.operator import status
from txconsul.features.doctor.reports.link_probe import MEASURING_SECONDS_MAX, LinkProbe
from txconsul.gossip.pool import GossipPool
from txconsul.net.shared_results import SharedResults
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.link_measurements import LinkMeasurement
from txconsul.rpc.dialer import Dialer, Secure
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of

#: The most links that an agent measures.
MEASURED_LINKS_MAX = 32
#: Seconds for which a report waits. A measurement that takes longer goes on, and the next report has its result.
WAITING_SECONDS = 2.0
#: Seconds after a measurement in which its link is not measured again.
_SHARED_SECONDS = 0.5
#: Seconds between the starts of two measurements, so that their handshakes are in different turns.
_START_INTERVAL = 0.01

_log = Logger("txconsul.agent")


class LinkMeter:
    """Measures the links to the living servers, only on request."""

    def __init__(self, pools: Pools, routing: Routing, dialer: Dialer, secure: Secure, datacenter: str) -> None:
        """
        Keep what the measurements need.

        @param secure: the same as the dialer has.
        """
        self._pools = pools
        self._routing = routing
        self._dialer = dialer
        self._secure = secure
        self._datacenter = datacenter
        self._clock = pools.lan.clock
        self._runs: SharedResults[None] = SharedResults(self._clock, lambda _: _SHARED_SECONDS, MEASURING_SECONDS_MAX)
        #: The last measurement of each link, by the server's datacenter and name.
        self._probes: dict[tuple[str, str], LinkProbe] = {}

    def measure(self, skipped: frozenset[str] = frozenset()) -> Deferred[object]:
        """
        Measure the links to other servers. The Deferred fires when all are measured, or after L{WAITING_SECONDS}.

        @param skipped: the datacenters whose links are not measured. Their recent results stay.
        """
        links = {(server.datacenter, server.name): (server, pool) for server, pool in self._targets()}
        targets = {
            key: links[key] for key in islice((key for key in links if key[0] not in skipped), MEASURED_LINKS_MAX)
        }
        oldest = self._clock.seconds() - MEASURING_SECONDS_MAX
        self._probes = {key: probe for key, probe in self._probes.items() if key in links and probe.began > oldest}
        runs = [
            self._runs.get(key, partial(after, number * _START_INTERVAL, self._clock, partial(self._start, *target)))
            for number, (key, target) in enumerate(targets.items())
        ]
        return DeferredList(runs, consumeErrors=True).addTimeout(WAITING_SECONDS, self._clock).addBoth(lambda _: None)

    def results(self) -> tuple[LinkMeasurement, ...]:
        """Return what is known so far of the links that were measured recently."""
        return tuple([self._probes[key].result() for key in sorted(self._probes)])

    def outside_wan(self) -> tuple[str, ...]:
        """Return the living servers of this datacenter that this agent does not see alive in the WAN pool."""
        inside = {server.id for server in _living_servers(self._pools.wan)}
        return tuple([one.name for one in _living_servers(self._pools.lan) if inside and one.id not in inside])

    def _targets(self) -> Iterator[tuple[ServerParts, GossipPool]]:
        """Yield the other servers of this datacenter, and this server's share of each remote datacenter's."""
        lan, wan = self._pools.lan, self._pools.wan
        local_servers = _living_servers(lan)
        yield from [(server, lan) for server in local_servers if server.name != lan.core.name]
        if wan is None or not local_servers:
            return
        own_position = sum(server.name < lan.core.name for server in local_servers)
        remote_servers: dict[str, list[ServerParts]] = {}
        for server in _living_servers(wan):
            if server.datacenter != self._datacenter:
                remote_servers.setdefault(server.datacenter, []).append(server)
        for servers in remote_servers.values():
            yield from [(server, wan) for server in servers[own_position % len(servers) :: len(local_servers)]]

    def _start(self, server: ServerParts, pool: GossipPool) -> Deferred[None]:
        key = server.datacenter, server.name
        last, is_remote = self._probes.get(key), pool is self._pools.wan
        has_tls = self._secure(server.datacenter) is not None
        probe = self._probes[key] = LinkProbe(server, pool, self._dialer, last, has_tls=has_tls, is_remote=is_remote)
        running = Deferred.fromCoroutine(
            probe.run(self._routing.forwarder.ask(server, status.ping.name, DCSpecificRequest()))
        )
        return running.addErrback(partial(_log.failure, "Cannot measure a link"))


def _living_servers(pool: GossipPool | None) -> list[ServerParts]:
    servers = map(server_of, () if pool is None or pool.node is None else pool.node.members.servers())
    return sorted([one for one in servers if one and one.status is MemberStatus.ALIVE], key=lambda one: one.name)
