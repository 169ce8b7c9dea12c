"""
A server's part in WAN federation through mesh gateways: which gateways lead to a datacenter, and joining the primary.

Source: Consul's documentation of WAN federation through mesh gateways.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.checks.programs import Start
from txconsul.agent.joining.discovery import CannotDiscover, Discovery, is_discovered, redact_entry
from txconsul.agent.joining.retry_join import JoinSettings, RetryJoin
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import wan_name_of
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.gateway_instances import exposes_servers, host_and_port
from txconsul.errors import Unavailable
from txconsul.gossip.addresses import BadAddress, parse
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.serf.messages import MemberStatus
from txconsul.state.store import Store
from txconsul.system.scheduling.timers import ReportingMultiService, cancel, in_background
from txconsul.system.throttled_log import ThrottledLog
from txconsul.transports.mesh_gateway.dialing import ANY_SERVER

#: The gateways of one kind that a connection tries, so that many stale ones leave time for the next kind.
GATEWAYS_TRIED_MAX = 3
#: For entries of C{primary_gateways} without a port: that of C{connect envoy -gateway}.
DEFAULT_PORT = 8443
#: The shortest C{primary_gateways_interval}.
LOOKUP_SECONDS_MIN = 1.0
#: Seconds between two looks for this datacenter's gateways after a restart.
LOAD_CHECK_SECONDS = 1.0
#: Gossip wants an address for a join, but the transport uses only the name. This one is never routed (RFC 5737).
_NO_ADDRESS = ("192.0.2.2", 8302)

HostPort = tuple[str, int]


class GatewayFederation(ReportingMultiService):
    """Runs on servers with C{connect.enable_mesh_gateway_wan_federation}."""

    _log = Logger("txconsul.agent.joining")

    def __init__(
        self,
        configuration: AgentConfiguration,
        store: Store,
        pools: Pools,
        network: INetwork,
        start: Start,
        random: Random,
        exhausted: Callable[[Failure], object],
    ) -> None:
        """
        @param start: starts programs; see L{Discovery}.
        @param exhausted: called if the primary datacenter was not joined within C{retry_max_wan} retries.
        """
        super().__init__()
        self._configuration = configuration
        self._primary = configuration.primary_datacenter
        self._store = store
        self._pools = pools
        self._clock = network.clock
        self._find = Discovery(network, start, configuration.plugins).find
        self._random = random
        self._exhausted = exhausted
        self._warnings = ThrottledLog(network.clock, self._log.namespace)
        #: The addresses for each entry of C{primary_gateways}.
        self._configured: dict[str, list[HostPort]] = {}
        self._running: Deferred[None] | None = None
        self._lookup_jobs = {
            entry: Job("primary_gateways", network.clock.seconds, f"entry {number}")
            for number, entry in enumerate(configuration.primary_gateways, 1)
        }

    def _other_jobs(self) -> Iterable[Job]:
        return self._lookup_jobs.values()

    # ---- gateways ----

    def gateways_to(self, datacenter: str) -> list[HostPort]:
        """
        The gateways for a connection to another datacenter, in order: this datacenter's own. For the primary
        datacenter, also its gateways: those in its federation state, then the configured ones. Without these, a new
        datacenter could not start its own gateways, or learn that the primary's have moved.
        """
        address_groups = [_addresses(self._store.catalog.instances_of_kind("mesh-gateway"), wan=False)]
        if datacenter == self._primary:
            state = self._store.tables.federation_states.rows.get(datacenter)
            address_groups.append(_addresses((state and state.mesh_gateways) or (), wan=True))
            address_groups.append([address for addresses in self._configured.values() for address in addresses])
        chosen: list[HostPort] = []
        for group in address_groups:
            candidates = sorted(set(group) - set(chosen))
            chosen += self._random.sample(candidates, min(len(candidates), GATEWAYS_TRIED_MAX))
        return chosen

    async def _look_up(self, entry: str) -> None:
        """Find the addresses for an entry of C{primary_gateways}. Earlier ones stay if there are none now."""
        try:
            address_texts = await self._find(entry) if is_discovered(entry) else [entry]
            addresses = sorted(
                (address.host, address.port) for address in (parse(text, DEFAULT_PORT) for text in address_texts)
            )
        except (CannotDiscover, BadAddress) as error:
            if self.running:
                text = "Cannot find the gateways of an entry of primary_gateways entry={entry}: {error}"
                self._warnings.warn(entry, text, entry=redact_entry(entry), error=error)
                # The error may quote the entry's settings, or the output of its program.
                self._lookup_jobs[entry].failed("no address was found; the agent's log has the cause", lasting=True)
            return
        self._lookup_jobs[entry].succeeded()
        if addresses and addresses != self._configured.get(entry):
            self._configured[entry] = addresses
            found = " ".join(join_address(*address) for address in addresses)
            self._log.info("Mesh gateways of the primary datacenter: {found}", found=found)

    # ---- start and stop ----

    def startService(self) -> None:
        """In a secondary datacenter, join the primary. That one only rejoins the servers that it has known."""
        super().startService()
        if (wan := self._pools.wan) is not None:
            failure = "WAN federation through mesh gateways stopped"
            is_primary = self._primary == self._configuration.datacenter
            self._running = in_background(self._rejoin(wan) if is_primary else self._run(wan), self._log, failure)

    def stopService(self) -> Deferred[list[tuple[bool, object]]]:
        """Stop joining, and looking for gateways."""
        stopped: Deferred[list[tuple[bool, object]]] = super().stopService()
        cancel(self._running)
        return stopped

    async def _run(self, wan: GossipPool) -> None:
        configuration = self._configuration
        entries = configuration.primary_gateways
        await self._look_up_all(entry for entry in entries if not is_discovered(entry))
        await self._pools.when_open()
        discovered = [entry for entry in entries if is_discovered(entry)]
        await self._look_up_all(discovered)
        if self.running:
            self._retry_join(wan).setServiceParent(self)
        while discovered and self.running:
            await deferLater(self._clock, max(configuration.primary_gateways_interval, LOOKUP_SECONDS_MIN))
            await self._look_up_all(discovered)

    async def _look_up_all(self, entries: Iterable[str]) -> None:
        for entry in entries:
            if self.running:
                await self._look_up(entry)

    # ---- joining ----

    async def _rejoin(self, wan: GossipPool) -> None:
        """Repeat the pool's rejoin when a gateway is known. At the start, the catalog has not been loaded yet."""
        await self._pools.when_open()
        while self.running and wan.missing_members():
            await deferLater(self._clock, LOAD_CHECK_SECONDS)
            if _addresses(self._store.catalog.instances_of_kind("mesh-gateway"), wan=False):
                wan.rejoin()
                return

    def _retry_join(self, wan: GossipPool) -> RetryJoin:
        name = wan_name_of(ANY_SERVER, self._primary)
        settings = JoinSettings(
            pool="WAN",
            addresses=(name,),
            interval=self._configuration.retry_interval_wan,
            retries_max=max(self._configuration.retry_max_wan, 0),
        )

        async def join() -> int:
            if not self.gateways_to(self._primary):
                raise Unavailable(f"no mesh gateway of {self._primary} is known: check primary_gateways")
            await wan.join(*_NO_ADDRESS, ignore_old=True, name=name)
            return 1

        def is_lost() -> bool:
            alive = (member for member in wan.core.members if member.status is MemberStatus.ALIVE)
            return not wan.core.is_leaving and all(member.tags.get("dc") != self._primary for member in alive)

        return RetryJoin(
            settings,
            self._find,
            lambda _: Deferred.fromCoroutine(join()),
            is_lost,
            self._clock,
            self._exhausted,
            is_found=lambda: not is_lost(),
        )


def _addresses(gateways: Iterable[CheckServiceNode], *, wan: bool) -> list[HostPort]:
    """The addresses of the gateways that carry the servers' traffic, and have no critical check."""
    return [
        host_and_port(gateway, use_wan=wan)
        for gateway in gateways
        if exposes_servers(gateway.service) and all(check.status != "critical" for check in gateway.checks or ())
    ]
