"""
The parts of an agent that methods use: gossip pools, local services, events, tokens and certificates.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec
from twisted.internet.defer import Deferred, maybeDeferred, succeed

from txconsul.door.authorizer import Authorizer
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import Unavailable
from txconsul.interfaces import ICaller
from txconsul.metrics.metrics import Exposed
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.coordinates import DatacenterMap, Position
from txconsul.records.catalog.services import NodeService, ServiceDefinition
from txconsul.records.event import UserEvent
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.ca_rotation import CARotationProgress, ConnectedProxies
from txconsul.records.mesh.calls import ProgramCallsRequest
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.mesh.subscriptions import MeshSubscribeRequest
from txconsul.records.operator.client_problems import ReportProblemsReply, ReportProblemsRequest
from txconsul.records.operator.datacenter_links import ReplicationState
from txconsul.records.operator.doctor import AgentReport, Diagnosis, RequestCounts
from txconsul.records.operator.probes import CommittedEntry
from txconsul.records.operator.promotion import PromotionCheck, PromotionCheckRequest
from txconsul.records.operator.timeline import ServerTimeline, Timeline, TimelineRequest
from txconsul.serf.keyring_queries import KeyResults


class MemberPool(typing.Protocol):
    """One gossip pool; L{txconsul.gossip.pool.GossipPool} implements it."""

    def fire(self, name: str, payload: bytes, *, coalesce: bool = True) -> None:
        """
        Send a user event to all members.

        @raise RequestRefused: name and payload are too long.
        """

    def change_keys(self, operation: str, key: bytes = b"", *, relay_factor: int = 0) -> Deferred[KeyResults]:
        """
        Change or list the gossip keys of all members.

        @param operation: C{install}, C{use}, C{remove} or C{list}.
        """


class RotationSurveying(typing.Protocol):
    """The renewals after a change of the mesh's roots; C{txconsul.agent.lockout.rotation_survey} implements it."""

    async def progress(self, token: str, authorizer: Authorizer) -> CARotationProgress:
        """At the leader: ask all agents, and return the answers so far. @param token: to ask the other servers."""

    def connected_proxies(self) -> ConnectedProxies:
        """Return the proxies without an agent that have a stream at this server."""


class MemberPools(typing.Protocol):
    """The pools of an agent; C{txconsul.agent.pools.pools.Pools} implements it."""

    @property
    def lan(self) -> MemberPool:
        """The pool of the datacenter."""

    @property
    def wan(self) -> MemberPool | None:
        """The pool of all datacenters' servers; None if the agent is not in it."""

    def when_open(self) -> Deferred[None]:
        """@return: a Deferred firing when all pools are open; never if one cannot be."""

    @property
    def position(self) -> Position | None:
        """The agent's coordinate in its datacenter; None before the pool is open."""

    def join(self, addresses: Sequence[str], *, wan: bool = False) -> Deferred[int]:
        """
        Join a pool by these addresses.

        @return: fires with the number of members that responded; fails if none did.
        """

    def force_leave(
        self, name: str, *, wan: bool = False, prune: bool = False, was_missed: bool = False
    ) -> Deferred[None]:
        """
        Remove a failed member.

        @return: a Deferred that fires when the other members know it.
        @raise InvalidRequest: there is no member of this name.
        """

    def server_coordinates(self) -> list[DatacenterMap]:
        """The coordinates of servers that this agent knows, by datacenter."""


class EventBuffer(typing.Protocol):
    """The last user events for this agent; L{txconsul.agent.pools.recent_user_events.UserEvents} implements it."""

    def new_id(self) -> str:
        """A random UUID for a new event."""

    def recent(self, name: str = "") -> list[UserEvent]:
        """The buffered user events, the oldest first; only those with a name, if one is given."""

    def watch(self, on_change: Callable[[], object]) -> Callable[[], None]:
        """
        Call back at each new event.

        @return: a function that cancels the watch.
        """


class AgentIntrospection(typing.Protocol):
    """The data about an agent and its machine for C{/v1/agent/self} and similar routes."""

    def document(self) -> Mapping[str, object]:
        """The agent's configuration and statistics, for C{/v1/agent/self}."""

    def members(self, wan: bool = False) -> Iterable[dict[str, Any]] | None:
        """
        The members of the agent's gossip pool, itself included.

        @param wan: those of the WAN pool; None without one.
        """

    def version(self) -> dict[str, str]:
        """The version of the program."""

    def host(self) -> Awaitable[Mapping[str, object]]:
        """The memory, processors and disk of the agent's machine."""

    def metrics(self) -> Mapping[str, object]:
        """All metrics of the agent, for C{/v1/agent/metrics}."""

    def exposed_metrics(self) -> list[Exposed]:
        """All metrics for Prometheus: counters are sums since the start."""

    def follow_metrics(self) -> Iterator[bytes | Deferred[bytes]]:
        """Stream all metrics every ten seconds, as the body of a response; see L{follow_log}."""

    def follow_log(self, level: str, json: bool) -> Iterator[bytes | Deferred[bytes]]:
        """
        The log from now on, as the body of a response: bytes, or a Deferred of the next ones. It ends when the
        agent stops.

        @raise BadRequest: there is no such level.
        """

    def profile(self, name: str, seconds: int, as_text: bool) -> bytes | Deferred[bytes]:
        """
        A profile of the process; see L{ProfileRequest<txconsul.records.catalog.requests.ProfileRequest>}.

        @raise NotFound: there is no such profile, or the configuration allows none.
        """


class LocalPermissions(typing.Protocol):
    """
    Each method raises L{txconsul.errors.PermissionDenied} unless a token may write all services and checks that one
    kind of request changes. L{txconsul.agent.local.permissions.Permissions} implements it.
    """

    def register_service(
        self, definition: ServiceDefinition, authorizer: Authorizer, resolve: Callable[[str], Authorizer]
    ) -> None:
        """@param resolve: returns the permissions of a sidecar's token."""

    def deregister_service(self, id: str, authorizer: Authorizer) -> None:
        """Authorize the removal of a service with its checks and its sidecar."""

    def register_check(self, definition: CheckDefinition, authorizer: Authorizer) -> None:
        """Authorize a new check, and the removal of the one that it replaces."""

    def change_check(self, id: str, authorizer: Authorizer) -> None:
        """Authorize the update or deregistration of a check."""

    def set_maintenance(self, service_id: str, authorizer: Authorizer) -> None:
        """Authorize maintenance mode of a service; of the node if the ID is empty."""


#: The result of a change: a Deferred that fires when it is in the data directory; None if there is nothing to store.
Stored = Deferred[None] | None


class LocalServices(typing.Protocol):
    """
    The services and checks of an agent; L{txconsul.agent.local.registrations.Registrations} implements it.

    @ivar node: the node's name.
    """

    node: str

    @property
    def permissions(self) -> LocalPermissions:
        """Decides which token may make a change."""

    def services(self) -> dict[str, NodeService]:
        """All services, by id."""

    def service(self, id: str) -> NodeService | None:
        """One service; None if there is none with this id."""

    def token_of(self, service_id: str) -> str:
        """The token that a service is registered with; empty if there is no such service."""

    def checks(self) -> dict[str, HealthCheck]:
        """All checks, by id."""

    def checks_of(self, service_id: str) -> Iterable[HealthCheck]:
        """The checks of one service; those of the node if the id is empty."""

    def unmerged_service(self, service_id: str) -> NodeService | None:
        """A proxy as it was registered, without the values of config entries; None if no entries apply to it."""

    def watch(self, service_id: str, on_change: Callable[[], object]) -> Callable[[], None]:
        """
        Call back at each change of a service.

        @return: a function that cancels the watch.
        """

    def register_service(self, definition: ServiceDefinition, token: str, replace_checks: bool) -> Stored:
        """Add a service, or replace it."""

    def deregister_service(self, id: str) -> Stored:
        """Remove a service."""

    def register_check(self, definition: CheckDefinition, token: str) -> Stored:
        """Add a check, or replace it."""

    def deregister_check(self, id: str) -> Stored:
        """Remove a check."""

    def update_check(self, id: str, status: str, output: str) -> Stored:
        """Set the status of a TTL check."""

    def set_service_maintenance(self, service_id: str, enable: bool, reason: str, token: str) -> Stored:
        """Enable or disable maintenance mode of a service."""

    def set_node_maintenance(self, enable: bool, reason: str, token: str) -> Stored:
        """Enable or disable maintenance mode of the node."""


class OwnTokens(typing.Protocol):
    """The tokens of an agent's own requests; L{txconsul.agent.tokens.agent_tokens.TokenGuard} implements it."""

    def set(self, name: str, token: str, caller: str) -> Stored:
        """Replace one of the agent's own tokens, such as C{default} or C{agent}. C{caller} is the request's token."""


class Leaves(typing.Protocol):
    """Leaf certificates; L{txconsul.agent.cache.leaves.leaf_certificates.LeafCertificates} holds them for an agent."""

    def of_service(
        self, name: str, token: str, min_index: int, seconds: float, dns_names: tuple[str, ...] = ()
    ) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
        """
        A service's certificate with its key.

        @param token: the token of the request.
        @param min_index: wait for a certificate that is newer than this; 0 for the present one.
        @param seconds: how long to wait before the old one is returned; 0 for the default.
        @param dns_names: further names in the certificate.
        @return: the response says whether it was cached. It fails if no certificate can be signed.
        """

    def last_dns_names(self, name: str, token: str) -> tuple[str, ...]:
        """Return the DNS names of the service's usable certificate that has any, and was requested last."""

    def of_mesh_gateway(
        self, token: str, min_index: int, seconds: float
    ) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
        """The same for a mesh gateway."""

    def stop_keeping(self, gateway_id: str, name: str) -> None:
        """Undo L{keep_for}, since the gateway no longer represents the service."""
        ...

    def keep_for(self, gateway_id: str, name: str) -> None:
        """Store the certificate of a service for as long as a terminating gateway is registered."""


class AgentExaminer(typing.Protocol):
    """For C{txconsul doctor}; L{txconsul.features.doctor.reports.examiner.Examiner} implements it."""

    def report(self, authorizer: Authorizer) -> Deferred[AgentReport]:
        """This agent's state and that of its connections, with the names that a token may read."""

    def take_report(self, request: ReportProblemsRequest, token: str) -> ReportProblemsReply:
        """
        In a server: keep a client agent's valid report, and pass it on to the other servers with its token.

        @raise InvalidRequest: gossip does not know such an agent.
        """

    def on_coordinate(self, node: str) -> None:
        """This server has accepted the coordinate of a node."""

    async def diagnose(self, datacenter: str, token: str) -> Diagnosis:
        """
        What is wrong in a datacenter. If no server can check the token, only what needs no permission.

        @raise PermissionDenied: the token lacks C{operator:read}, or does not exist.
        """

    def probe_commit(self) -> Deferred[CommittedEntry]:
        """At the leader: commit an entry that changes nothing, unless another one has just been committed."""

    async def replication(self) -> ReplicationState:
        """At the leader: whether this datacenter copies from the primary."""

    def dismiss(self, node: str, *, wan: bool = False) -> str:
        """Stop reporting a failed server or an unseen agent here. The result is empty if it was not reported."""

    async def dismiss_everywhere(self, node: str, token: str, *, wan: bool = False) -> bool:
        """Do that on all servers that respond, and return whether any has reported it."""


class TimelineSource(typing.Protocol):
    """L{txconsul.features.doctor.timeline.collector.TimelineCollector} implements it."""

    def own(self, authorizer: Authorizer, limit: int) -> Deferred[ServerTimeline]:
        """What this server has recorded, as far as a token may read it."""

    async def collect(self, request: TimelineRequest) -> Timeline:
        """
        The timeline of a datacenter, from all its servers that respond.

        @raise NotFound: none of them has one.
        """


class Introduction(msgspec.Struct, frozen=True):
    """
    The TLS settings with which a client agent verifies servers.

    @ivar authorities: the CA certificates, as PEM.
    @ivar verify_server_hostname: whether their certificates must have a server's name.
    """

    authorities: tuple[str, ...]
    verify_server_hostname: bool


def require_part[P](part: P | None, problem: str) -> P:
    """
    Return a part of the agent that may be missing or not started yet.

    @raise Unavailable: the part is None; C{problem} is the message.
    """
    if part is None:
        raise Unavailable(problem)
    return part


class Parser(typing.Protocol):
    """Runs a function that parses a long text, outside of the reactor's thread."""

    def __call__[P](self, parse: Callable[[], P], /) -> Deferred[P]:
        """Return the function's result. It fails with L{Unavailable} if too many are waiting."""


@dataclass(frozen=True, slots=True)
class AgentContext:
    """
    The parts of one agent. Those that it does not have are None.

    @ivar pools: the gossip pools that it belongs to.
    @ivar services: the services and checks that it runs.
    @ivar events: the user events that it received.
    @ivar tokens: those that it uses for its own requests.
    @ivar cache: its cache, as an L{ICaller}.
    @ivar leaves: the certificates of its services.
    @ivar rotation_survey: only on a server.
    @ivar subscribe: returns the stream for a Python program in the mesh.
    @ivar program_reported: takes the calls that such a program has seen, and returns whether its instance is known.
    @ivar call_authorized: called with the service, the caller and the result of C{/v1/agent/connect/authorize}.
    @ivar builtin_proxy_runs: called with the ID of a built-in proxy, its service, and a token that may write that.
    @ivar defaults_known: takes a service's ID, and returns a Deferred if its config entries are about to be merged.
    @ivar introduction: returns the TLS settings for a client agent's first certificate; None if none are signed.
    @ivar intention_policy: C{allow} or C{deny}: whether others may connect to its services where no intention matches;
        empty where C{acl.default_policy} decides.
    @ivar synced: a Deferred that fires when its last changes are in the catalog, or cannot be written soon; None where
        they are there already.
    @ivar examiner: examines the datacenter for a diagnosis.
    @ivar timeline: what has happened in a datacenter.
    @ivar before_scrape: makes the probes whose results are metrics.
    @ivar check_promotion: finds what would be lost if this datacenter became the primary.
    @ivar count_requests: counts the HTTP requests of so many seconds.
    @ivar parse_in_thread: for long texts of users.
    @ivar leave: leaves the pools, then stops the agent; a Deferred that fires with why that is incomplete, if it is.
    @ivar reload: reloads the configuration. Its result has the keys of the changed settings that need a restart.
    @ivar reload_warnings: returns what the last reload has done with tokens that were set by the HTTP API.
    @ivar token_warnings: takes the name of a token that was just set, and returns the warnings about it.
    """

    pools: MemberPools | None = None
    services: LocalServices | None = None
    events: EventBuffer | None = None
    tokens: OwnTokens | None = None
    cache: ICaller | None = None
    leaves: Leaves | None = None
    rotation_survey: RotationSurveying | None = None
    builtin_proxy_runs: Callable[[str, str, str], object] = lambda id, service, token: None
    subscribe: Callable[[MeshSubscribeRequest], Iterator[bytes | Deferred[bytes]]] | None = None
    program_reported: Callable[[ProgramCallsRequest], bool] = lambda request: False
    call_authorized: Callable[[str, str, bool], object] = lambda service, caller, is_allowed: None
    defaults_known: Callable[[str], Deferred[None] | None] = lambda id: None
    introspection: AgentIntrospection | None = None
    introduction: Callable[[], Introduction] | None = None
    intention_policy: str = ""
    synced: Callable[[], Deferred[None] | None] = lambda: None
    examiner: AgentExaminer | None = None
    timeline: TimelineSource | None = None
    before_scrape: Callable[[], Deferred[object]] | None = None
    check_promotion: Callable[[PromotionCheckRequest], Awaitable[PromotionCheck]] | None = None
    count_requests: Callable[[int], Deferred[RequestCounts]] | None = None
    parse_in_thread: Parser = maybeDeferred
    leave: Callable[[], Deferred[str]] = lambda: succeed("")
    reload: Callable[[], Deferred[tuple[str, ...]]] = lambda: succeed(())
    reload_warnings: Callable[[], Sequence[str]] = lambda: ()
    token_warnings: Callable[[str], Sequence[str]] = lambda name: ()
