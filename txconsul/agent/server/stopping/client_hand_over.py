"""
A server that stops sends its client agents to the other servers a few at a time.

Each agent that moves costs the others some milliseconds, mostly for TLS. If thousands moved at once, the last ones
would wait for all others. No new message is needed: an agent subscribes elsewhere when its gRPC connection closes, and
repeats a call elsewhere after "No cluster leader". Consul's agents do so too.
"""

from __future__ import annotations

from collections import Counter, deque
from contextlib import suppress
from math import inf

from twisted.internet.defer import CancelledError, Deferred, gatherResults
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.routing.leader_checks import CONTACT_SECONDS_MAX
from txconsul.agent.routing.routing import Routing
from txconsul.agent.server.port import FINISH_SECONDS, OwnPort
from txconsul.agent.timed_calls import within
from txconsul.basics.steps import SLICE_SECONDS, Steps
from txconsul.errors import drop_frames
from txconsul.language.host_port import split_address
from txconsul.net.remote_address import format_address, host_of
from txconsul.net.tls.names import has_name
from txconsul.raft.runner import Consensus
from txconsul.rpc.router import RoutableServer
from txconsul.rpc.server_port_protocols import FirstByte, ServerPortConnection
from txconsul.system.scheduling.time_slices import TimeSlicer

#: So many client agents can move at once without a noticeable pause.
AGENTS_AT_ONCE = 50
#: More are sent in groups of this size.
GROUP_SIZE = 20
#: Seconds between two pings of the other servers. The agents of a group have reached them by then.
PAUSE_SECONDS = 0.02
#: A server that does not respond to a ping within so many seconds no longer sets the pace.
PING_SECONDS = 1.0
#: All agents are sent within so many seconds, however busy the others are. With a last ping, the time for the last
#: calls and another transfer of leadership, the hand-over stays below 15 s.
SENDING_SECONDS = 11.5
#: Seconds between two lines of the log about the agents that remain.
LOG_SECONDS = 3.0

#: The protocols that client agents keep open. A snapshot has another one, and is not interrupted.
_KINDS = (FirstByte.FRAMES, FirstByte.MULTIPLEX, FirstByte.GRPC)

#: The connections of one client agent.
_Agent = list[ServerPortConnection]


class ClientHandOver:
    """
    The hand-over of one server's client agents.

    The next group goes when no other server has work waiting, which a prompt response to a ping shows.

    @ivar agents_at_once: with at most so many client agents, there is no hand-over.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self, port: OwnPort, consensus: Consensus, routing: Routing, tls: InternalTLS, clock: IReactorTime
    ) -> None:
        """Keep the parts of the server. Nothing happens before L{run}."""
        self.agents_at_once = AGENTS_AT_ONCE
        self._port, self._consensus, self._routing, self._tls, self._clock = port, consensus, routing, tls, clock
        self._is_cancelled = False
        self._running: Deferred[bool] | None = None
        self._server_hosts: set[str] = set()
        #: The other servers that run, each with the seconds of its quickest response.
        self._others: dict[str, tuple[RoutableServer, float]] = {}
        #: The connections whose calls are refused, each with the time at which it is closed.
        self._finishing: deque[tuple[float, ServerPortConnection]] = deque()

    def cancel(self) -> None:
        """End the hand-over at once, or prevent it."""
        self._is_cancelled = True
        if self._running is not None:
            self._running.cancel()

    async def run(self) -> bool:
        """Send the client agents away if that helps them, and return whether that has begun and was not cancelled."""
        if self._is_cancelled or len(self._port.port.connections) <= self.agents_at_once or not self._is_current():
            return False
        self._running = Deferred.fromCoroutine(self._hand_over())
        with suppress(CancelledError):
            return await self._running
        return False

    def _is_current(self) -> bool:
        """Return whether this server hears from a leader and applies its entries, so that its agents can wait here."""
        age = self._consensus.state_age()
        return age is not None and age <= CONTACT_SECONDS_MAX

    async def _hand_over(self) -> bool:
        """Send the agents away, as long as there is a leader and another server. The result is that of L{run}."""
        router, clock, started = self._routing.router, self._clock, self._clock.seconds()
        servers = [server for name in router.datacenters() for server in router.servers_of(name)]
        self._server_hosts = {split_address(server.address)[0] for server in servers}
        self._others = {one.name: (one, inf) for one in router.locals() if one.name not in router.own}
        waiting = await TimeSlicer(clock).run(self._client_agents())
        if (count := len(waiting)) <= self.agents_at_once:
            return False
        await self._others_are_idle()  # finds those that run
        if not self._others:
            return False
        self._log.info("Sending the client agents to the other servers before the stop: agents={count}", count=count)
        self._port.port.admits = self._admits
        is_idle, logged_at, sent_early = True, started, 0
        while (waiting or self._finishing) and self._others and self._is_current() and not self._is_cancelled:
            now = clock.seconds()
            may_remain = int(count * max(0.0, 1 - (now - started) / SENDING_SECONDS))
            for _ in range(min(len(waiting), max(GROUP_SIZE * is_idle, len(waiting) - may_remain))):
                self._send_away(waiting.pop())
                sent_early += not is_idle
            while self._finishing and self._finishing[0][0] <= now:
                self._close(self._finishing.popleft()[1])
            if waiting and now >= logged_at + LOG_SECONDS:
                logged_at = now
                self._log.info("Waiting for the other servers to take client agents: agents={left}", left=len(waiting))
            await deferLater(clock, PAUSE_SECONDS)
            is_idle = bool(waiting) and await self._others_are_idle()
        if waiting and not self._is_cancelled:
            self._log.warn("No leader or other server responds, so the stop goes on: agents={left}", left=len(waiting))
        elif not waiting:
            self._log.info("Sent the client agents: agents={count} while_busy={early}", count=count, early=sent_early)
        return not self._is_cancelled

    async def _others_are_idle(self) -> bool:
        """Ping the other servers, and return whether none had work waiting. That makes a turn take a whole slice."""
        started = self._clock.seconds()

        async def is_idle(server: RoutableServer, quickest: float) -> bool:
            stats = await within(PING_SECONDS, self._clock, self._routing.stats(server)).addErrback(drop_frames)
            seconds = self._clock.seconds() - started
            if stats is None or stats.is_frozen:
                del self._others[server.name]
                return True
            self._others[server.name] = server, min(quickest, seconds)
            return seconds < quickest + SLICE_SECONDS

        return all(await gatherResults([Deferred.fromCoroutine(is_idle(*one)) for one in [*self._others.values()]]))

    def _client_agents(self) -> Steps[list[_Agent]]:
        """Return the connections of each client agent. Of agents that share an address, each gets one of each kind."""
        agents: dict[tuple[str, int], _Agent] = {}
        counts: Counter[tuple[str, int]] = Counter()
        for connection in [*self._port.port.connections]:
            if connection in self._port.port.connections and self._is_client(connection):
                kind = (host := host_of(connection.transport.getPeer())), connection.kind
                counts[kind] += 1
                agents.setdefault((host, counts[kind]), []).append(connection)
            yield
        return [*agents.values()]

    def _is_client(self, connection: ServerPortConnection) -> bool:
        """Return whether a client agent has opened a connection. Without a certificate, only its address shows that."""
        if connection.kind not in _KINDS or connection.is_wan_port:
            return False
        if self._tls.verify_server_hostname and (certificate := connection.certificate) is not None:
            names = map(self._tls.server_name, self._routing.router.datacenters())
            return not any(has_name(certificate, name) for name in names)
        host = host_of(connection.transport.getPeer())
        return host not in self._server_hosts and host not in self._port.port.server_hosts  # one may have just joined

    def _send_away(self, agent: _Agent) -> None:
        """End an agent's subscriptions, and refuse its new calls. Those in progress get L{FINISH_SECONDS}."""
        for connection in agent:
            if connection.kind == FirstByte.GRPC:
                self._close(connection)
            elif connection in self._port.port.connections:
                self._port.refuse_calls(format_address(connection.transport.getPeer()))
                self._finishing.append((self._clock.seconds() + FINISH_SECONDS, connection))

    def _close(self, connection: ServerPortConnection) -> None:
        if connection in self._port.port.connections:
            connection.abandon()

    def _admits(self, connection: ServerPortConnection) -> bool:
        """
        Send a client agent's new connection away too. One for calls stays open: a write may be on its way, and its
        agent repeats it only after a refusal.
        """
        if not self._is_client(connection):
            return True
        self._port.refuse_calls(format_address(connection.transport.getPeer()))
        return connection.kind != FirstByte.GRPC
