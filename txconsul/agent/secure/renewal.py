"""When a secured agent renews its credentials, and how it finds its servers again."""

from __future__ import annotations

from contextlib import suppress

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.destination_worker import HANG_SECONDS, HANGS
from txconsul.agent.environment import Environment
from txconsul.agent.joining.server_search import HostPort
from txconsul.agent.pools.pools import Pools
from txconsul.agent.secure.given_invitation import read_invitation
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.agent.secure.server_calls import SetupCalls, configured_servers
from txconsul.basics.backoff import Backoff, spread_seconds
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.ca.agents_authority import fingerprint, server_name
from txconsul.errors import TxconsulError, Unavailable
from txconsul.gossip.addresses import parse
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.metrics.jobs import Job
from txconsul.records.operator.client_problems import REMOVED_AGENT
from txconsul.records.secure.cluster import ServerAddresses
from txconsul.records.secure.setup import RENEW, SetupRefused, SetupRequest
from txconsul.rpc.dialer import Peer
from txconsul.rpc.setup.client import ExpectedServer
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.storage.disk_thread import Worker
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel, in_background

#: The gossip tag with the version of the authority that an agent uses.
VERSION_TAG = "authority"
#: Seconds between two looks at the time of day, which may jump.
CHECK_SECONDS = 5.0
#: Between attempts that do not end the need for a renewal. In a large pool, a spread is added.
RETRY = Backoff(1.0, 20.0, jitter=0.3)
#: Seconds after a final refusal.
REFUSED_SECONDS = 300.0
#: Seconds after which the same error is logged again.
REMIND_SECONDS = 3600.0
#: The least seconds between two renewals after errors of TLS. Their cause may be at the other side.
TLS_ERROR_SECONDS = 10.0

_log = Logger("txconsul.agent")


def version_of(member: Member) -> int:
    """Return the version of the authority that a member announces; 0 for none."""
    tag = member.tags.get(VERSION_TAG, "")
    return int(tag[:18]) if tag.isascii() and tag.isdigit() else 0


class CredentialsRenewal(Service):
    """
    Renews a secured agent's certificate, gossip keys and tokens.

    It asks the servers at the start, when the certificate needs a renewal, when a server announces newer roots or keys
    in its gossip tags, and when TLS with a server fails. It also asks while no other server is alive, since the gossip
    key may have changed. A server signs its own certificate instead, if it can.

    The credentials are stored in the background, so no renewal waits for the disk.

    @ivar is_removed: whether a server has said that this agent was removed.
    """

    def __init__(
        self,
        secured: SecuredAgent,
        configuration: AgentConfiguration,
        pools: Pools,
        network: INetwork,
        environment: Environment,
        worker: Worker,
        tls: InternalTLS,
        warnings: AgentWarnings,
    ) -> None:
        """
        Prepare the renewal of the agent's credentials, and subscribe to the gossip events about servers.

        @param network: reaches the server ports.
        @param worker: reads the file of the invitation.
        """
        self._secured, self._configuration, self._pools = secured, configuration, pools
        self._network, self._environment, self._worker = network, environment, worker
        self._warnings = warnings
        self._clock = network.clock
        self._rng = environment.fork_random()
        self._calls = SetupCalls(network, secured.file.private_key, configuration, environment, tls)
        self._alarm = Alarm(self._clock, self._check)
        self._job = Job("secure_credentials", self._clock.seconds)
        self.jobs = [self._job]
        self.is_removed = False
        #: The other servers that are alive, with the versions in their tags.
        self._alive: dict[str, tuple[ServerAddresses, int]] = {}
        self._is_starting = not secured.is_new
        self._has_tls_error = False
        self._ignores_tls_errors_until = 0.0
        self._attempts = 0
        self._next_attempt: float | None = None
        self._last_error, self._logged_at = "", 0.0
        self._work: Deferred[None] | None = None
        self._joining: Deferred[None] | None = None
        self._reading: Deferred[None] | None = None
        self._given_addresses: tuple[str, ...] = ()
        #: When the running write of the credentials began; None if there is none.
        self._storing_since: float | None = None
        pools.listen(self._on_event)

    def startService(self) -> None:
        """
        Start checking in the background whether this agent's credentials need a renewal.

        Once the gossip pools are open, also join the servers at the addresses that the agent has stored.
        """
        super().startService()
        self._pools.when_open().addCallback(self._on_open)

    def _on_open(self, _: None) -> None:
        if self.running:
            self._join()
            self._next_attempt = self._clock.seconds() + (CHECK_SECONDS if self._secured.is_new else 0)
            self._check()

    def stopService(self) -> None:
        """
        Stop checking whether the credentials need a renewal. Cancel a running renewal, and a running attempt to join
        the servers.
        """
        super().stopService()
        self._alarm.close()
        cancel(self._work)
        cancel(self._joining)

    def on_tls_error(self, server: Peer) -> None:
        """
        Schedule a renewal of this agent's credentials, because a TLS connection to C{server} has failed.

        Do nothing if the server is in another datacenter, or if such an error has caused a renewal within the last
        L{TLS_ERROR_SECONDS}.
        """
        now = self._clock.seconds()
        is_own = server.datacenter in ("", self._configuration.datacenter)
        if self.running and is_own and now >= self._ignores_tls_errors_until:
            # The servers may have stopped trusting this agent's root certificate, or may have removed the agent.
            self._has_tls_error, self._ignores_tls_errors_until = True, now + TLS_ERROR_SECONDS
            self._alarm.start(0)

    # ---- gossip ----

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if pool is not self._pools.lan or not isinstance(event, MemberEvent):
            return
        member, server = event.member, server_of(event.member)
        if server is None or member.name == self._configuration.node_name:
            return
        self._alive.pop(member.name, None)
        if member.status is MemberStatus.ALIVE:
            addresses = ServerAddresses(
                name=member.name, rpc=server.address, lan=join_address(server.host, member.port)
            )
            self._alive[member.name] = addresses, version_of(member)
        if self.running:
            self._alarm.start(0)

    def _stored_servers(self) -> list[ServerAddresses]:
        return [server for server in self._secured.credentials.servers if server.name != self._configuration.node_name]

    async def gossip_addresses(self) -> list[HostPort]:
        """
        Return the LAN gossip addresses of the other servers from the agent's stored credentials. The agent tries them
        when it searches for servers.
        """
        parsed = [parse(server.lan, 0) for server in self._stored_servers() if server.lan]
        return [(address.host, address.port) for address in parsed]

    def _join(self) -> None:
        addresses = [server.lan for server in self._stored_servers() if server.lan]
        if addresses and not self._alive and not self._pools.lan.core.is_leaving:
            cancel(self._joining)
            self._joining = in_background(self._join_quietly(addresses), _log, "Joining the servers failed")

    async def _join_quietly(self, addresses: list[str]) -> None:
        with suppress(TxconsulError):  # the search for servers goes on
            await self._pools.join(addresses, takes_turns=True)

    # ---- deciding ----

    @property
    def _is_behind(self) -> bool:
        return any(version > self._secured.trust.version for _, version in self._alive.values())

    @property
    def _is_outdated(self) -> bool:
        """Whether the credentials must be renewed, so that a failure is a fault."""
        return self._is_behind or (self._secured.is_due and not self._secured.can_sign)

    @property
    def _needs_server(self) -> bool:
        is_only_server = self._secured.can_sign and not self._stored_servers()
        is_lost = self._is_starting or self._has_tls_error or not (self._alive or self._pools.lan.core.is_leaving)
        return not self.is_removed and (self._is_outdated or (is_lost and not is_only_server))

    def _moved_servers(self) -> list[ServerAddresses]:
        stored = {(server.name, server.rpc, server.lan) for server in self._secured.credentials.servers}
        alive = [server for server, _ in self._alive.values()]
        return alive if any((one.name, one.rpc, one.lan) not in stored for one in alive) else []

    def _spread(self) -> float:
        """A random delay, since all agents of a pool see the same event."""
        return self._rng.random() * (spread_seconds(len(self._pools.lan.core.members)) - spread_seconds(0) + 0.5)

    def _check(self) -> None:
        if self._work is not None and not self._work.called:
            return
        now, secured = self._clock.seconds(), self._secured
        if not self._needs_server:
            self._attempts, self._next_attempt, self._is_starting = 0, None, False
            if secured.is_stored and not self.is_removed:
                self._job.idle()
        elif self._next_attempt is None:
            self._next_attempt = now + self._spread()
        asks = self._next_attempt is not None and self._next_attempt <= now
        if asks or (secured.is_due and secured.can_sign) or self._moved_servers():
            self._work = in_background(self._renew(asks), _log, "The renewal of the agent's credentials failed")
            self._work.addCallback(lambda _: self._schedule())
        else:
            self._schedule()

    def _schedule(self) -> None:
        now = self._clock.seconds()
        if self.running:
            self._store_if_changed()
            self._alarm.set(min(now + CHECK_SECONDS, max(now + 0.01, self._next_attempt or now + CHECK_SECONDS)))

    # ---- storing ----

    def _store_if_changed(self) -> None:
        now = self._clock.seconds()
        if self._storing_since is None and not self._secured.is_stored:
            self._storing_since = now
            in_background(self._store(), _log, "Storing the agent's credentials failed")
        elif self._storing_since is not None and now >= self._storing_since + HANG_SECONDS:
            self._on_error(Unavailable(f"the newest ones are in use, but not stored, because the disk hangs: {HANGS}"))

    async def _store(self) -> None:
        secured = self._secured
        try:
            while self.running and not secured.is_stored:
                self._storing_since = self._clock.seconds()
                await secured.store()
        except TxconsulError as error:
            self._on_error(error)
        else:
            if not (self._is_outdated or self.is_removed):
                self._on_success()
        finally:
            self._storing_since = None

    # ---- renewing ----

    async def _renew(self, asks: bool) -> None:
        secured, version = self._secured, self._secured.trust.version
        pause = RETRY.pause(self._attempts + 1, self._rng) + self._spread()
        self._job.started()
        try:
            secured.remember_servers(self._moved_servers())
            if asks:
                self._store_if_changed()  # the servers may not respond for a long time
                await self._ask_servers()
        except TxconsulError as error:
            if self._reading is None or self._reading.called:
                self._reading = in_background(self._read_invitation(), _log, "Reading the invitation failed")
            if self._on_error(error):
                pause = REFUSED_SECONDS
        else:
            if secured.is_stored:
                self._on_success()
        finally:
            if asks:
                self._attempts = 0 if secured.trust.version != version else self._attempts + 1
                self._next_attempt = self._clock.seconds() + (pause if self._attempts else 0)

    async def _read_invitation(self) -> None:
        """Read the addresses of the present invitation for the next attempts. They do not wait for its disk."""
        with suppress(TxconsulError):  # the file is no longer needed
            given = await self._worker.run(read_invitation, self._configuration, self._environment.environment)
            self._given_addresses = () if given is None else given.addresses

    def _on_success(self) -> None:
        self._job.succeeded()
        self._last_error = ""

    def _on_error(self, error: TxconsulError) -> bool:
        """Report an error, and return whether it is final."""
        is_final = isinstance(error, SetupRefused) and error.is_final
        if is_final or self._is_outdated or not self._secured.is_stored:  # an outage alone has its own findings
            self._job.failed(error, lasting=is_final)
        else:
            self._job.idle()
        now = self._clock.seconds()
        if str(error) != self._last_error or now >= self._logged_at + REMIND_SECONDS:
            self._last_error, self._logged_at = str(error), now
            (_log.error if is_final else _log.warn)(
                "Cannot renew the agent's credentials: certificate_ends={end}: {error}",
                end=self._secured.certificate.not_valid_after_utc.strftime("%Y-%m-%dT%H:%M:%SZ"),
                error=error,
            )
        if isinstance(error, SetupRefused) and error.is_removed:
            self.is_removed = True
            self._warnings.add(REMOVED_AGENT, "This agent was removed, and serves no requests for the cluster. Stop it")
            self._joining = in_background(self._pools.leave(), _log, "Leaving the gossip pools failed")
        return is_final

    async def _ask_servers(self) -> None:
        secured = self._secured
        credentials, authority = secured.credentials, secured.credentials.authority
        request = SetupRequest(kind=RENEW, node_name=secured.file.node_name, token=credentials.agent_token)
        name = server_name(authority.datacenter, credentials.domain)
        expected = ExpectedServer(name, set(map(fingerprint, authority.roots)), secured.trust.removed_keys)
        self._has_tls_error = False
        response = await self._calls.first_response(await self._addresses(), request, expected)
        self._is_starting = False
        if response.credentials is not None:
            secured.apply(response.credentials)
            self._join()

    async def _addresses(self) -> list[str]:
        """Return the RPC addresses of servers to try, first those of alive servers with the newest version."""
        alive, stored = list(self._alive.values()), [server.rpc for server in self._stored_servers()]
        self._rng.shuffle(alive)
        self._rng.shuffle(stored)
        addresses = [server.rpc for server, _ in sorted(alive, key=lambda entry: -entry[1])] + stored
        if self._attempts:
            known_addresses = [*stored, *self._secured.file.invitation_addresses, *self._given_addresses]
            addresses += await configured_servers(self._configuration, self._network, known_addresses)
        own = str(self._configuration.rpc_advertise) if self._configuration.server else ""
        return [address for address in addresses if address != own]
