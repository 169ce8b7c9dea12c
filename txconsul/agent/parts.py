"""
Construct the parts of an agent from its configuration, and connect them.

Each part gets what it needs in its constructor. If it needs a part that is made later, because that one depends on it,
it gets a function that returns or calls the later part. It must not call this function in its constructor.

An optional part is imported where it is made, so that other agents do not load its code.

Everything that touches the machine is an argument: the data directory, the network, randomness and the time of day.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent import reloading
from txconsul.agent.catalog_sync import CatalogSync, registration_of
from txconsul.agent.certificates.expiry import CertificateExpiry
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.certificates.mesh_roots import MeshRoots
from txconsul.agent.client_delegate import ClientDelegate
from txconsul.agent.configuration.agent_configuration import AgentConfiguration
from txconsul.agent.doctor.examiner import Examiner
from txconsul.agent.doctor.port_probes import PortProbes
from txconsul.agent.doctor.reporter import Reporter
from txconsul.agent.environment import Environment
from txconsul.agent.graceful_leave import GracefulLeave
from txconsul.agent.introspection.agent_self import Introspection, agent_info, agent_stats
from txconsul.agent.introspection.host_info import DiskUsage, host_gauges
from txconsul.agent.introspection.profiles import Profiles
from txconsul.agent.joining.retry_join_setup import resolve_entries
from txconsul.agent.links import Links, make_links, transports_in_use
from txconsul.agent.listeners.audit_log import Auditing
from txconsul.agent.listeners.grpc_tls import GRPCTLSPort
from txconsul.agent.listeners.http import http_routes, http_settings
from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.agent.listeners.listeners import Listeners
from txconsul.agent.local.check_settings import check_environment, check_identity, check_limits
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registrations import Registrations
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.local_state import LocalState
from txconsul.agent.mesh.leaf_certificates import LeafCertificates, SigningContext
from txconsul.agent.mesh.proxy_sources import ProxySources
from txconsul.agent.monitoring.debug_config import debug_config
from txconsul.agent.monitoring.gauges import disk_gauges, runtime_gauges
from txconsul.agent.monitoring.metric_sinks import sinks_for
from txconsul.agent.monitoring.telemetry import Telemetry, metrics_for
from txconsul.agent.pools.metrics import PoolMetrics
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.recent_user_events import UserEvents
from txconsul.agent.pools.wan_encryption import WANEncryption
from txconsul.agent.pools.wan_servers import WANServers
from txconsul.agent.requests.cache_settings import CacheBudget, agent_cache, measure
from txconsul.agent.requests.default_token import with_token
from txconsul.agent.requests.proxy_tokens import ProxyTokens
from txconsul.agent.requests.query_coalescing import QueryCoalescer
from txconsul.agent.requests.routing import Routing
from txconsul.agent.server.last_seen import LastSeen, last_seen_file
from txconsul.agent.server.stores import Stores
from txconsul.agent.streaming.health_streams import HealthStreams
from txconsul.agent.timers import ReportingMultiService
from txconsul.agent.tokens import AgentTokens, token_file
from txconsul.agent.watches.actions import handler_of
from txconsul.agent.watches.last_reported_state import Cursors
from txconsul.agent.watches.watch_definitions import ConfiguredWatch, configured_watches
from txconsul.agent.watches.watcher import Watcher, Watchers
from txconsul.api.request_dispatch import API
from txconsul.dns.server import DNSServer
from txconsul.door.agent_context import AgentContext
from txconsul.driver import TimeSlicer
from txconsul.interfaces import INetwork
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import Job, JobRegistry
from txconsul.process import PidFile
from txconsul.rpc.dialer import Dialer
from txconsul.storage.file_writer import FileWriter
from txconsul.storage.limited_worker import LimitedWorker
from txconsul.system.host import CPUTimes

if TYPE_CHECKING:
    from txconsul.agent.auto_config.client import ReceivedConfiguration
    from txconsul.agent.certificates.automatic import AutomaticCertificate
    from txconsul.agent.public_grpc import PublicServices
    from txconsul.agent.server.delegate import ServerDelegate
    from txconsul.agent.server.gateway_federation import GatewayFederation
    from txconsul.agent.server.server import ServerService


class AgentParts(ReportingMultiService, ABC):
    """
    The parts of one agent. L{txconsul.agent.agent.Agent} starts, reloads and stops them.

    @ivar delegate: its role in the datacenter, server or client.
    @ivar door: gets all its requests, through the rate limits; C{context} is what the door needs.
    @ivar pools: its gossip pools.
    @ivar tls: the TLS settings for connections to servers.
    @ivar routing: the servers that it can call.
    @ivar leaving: its graceful leave.
    @ivar reloading: reloads the configuration.
    @ivar local: its services and checks.
    @ivar catalog: writes these to the catalog (anti-entropy).
    @ivar cache: the agent cache.
    @ivar budget: the memory for all its caches.
    @ivar leaves: the leaf certificates of its services.
    @ivar tokens: the tokens of its own requests.
    @ivar listeners: its HTTP, DNS and gRPC ports.
    @ivar job_registry: the status of its background jobs.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        configuration: AgentConfiguration,
        stores: Stores,
        network: INetwork,
        environment: Environment,
        failed: Callable[[Failure], object],
        reread: Callable[[], AgentConfiguration] | None = None,
        change_log_level: Callable[[str], object] | None = None,
        ended: Callable[[], object] = lambda: None,
        received: ReceivedConfiguration | None = None,
    ) -> None:
        """
        @param environment: randomness, the time of day and the process.
        @param failed: called once if the agent cannot continue; it must stop the process.
        @param reread: reads the configuration again, for a reload.
        @param change_log_level: changes the log level; None if another part decides that.
        @param ended: called when the agent has left; it must stop the process.
        @param received: with C{auto_config}, the response of the servers. Its settings are in C{configuration}.
        """
        super().__init__()
        self._configuration = configuration
        self._stores = stores
        self._network = network = LimitedNetwork(network, configuration)
        self._clock = network.clock
        self._environment = environment
        self._failed = failed
        self._received = received
        self._reload_job = Job("reload", self._clock.seconds)
        self.reloading = reloading.Reloading(
            configuration, reread, self._reloadable, stores.configuration, TimeSlicer(self._clock).run, self._reload_job
        )
        self._file_writer = FileWriter(stores.files)
        self._disk_usage = DiskUsage(configuration.data_dir, stores.files, self._clock)
        self._change_log_level = change_log_level
        #: Fires when all services and checks are loaded, from the configuration and the data directory.
        self._loaded: Deferred[None] = Deferred()
        self._pid_file = PidFile(configuration.pid_file)
        self.job_registry = JobRegistry(lambda: self.jobs, self._clock.seconds, environment.now_utc)
        self._telemetry = self._make_telemetry()
        self._telemetry.setServiceParent(self)
        self._cache_budget = CacheBudget(configuration, self._clock, self._telemetry.metrics, self._count_instances)
        self._cache_budget.setServiceParent(self)
        self.budget = self._cache_budget.budget
        self._proxy_tokens = ProxyTokens(lambda id: id in self.local.services and not self.local.services[id].deleted)
        self._rng = environment.fork_random()
        self.tls = InternalTLS(configuration)
        wan_servers = WANServers()
        unlimited = make_links(
            configuration, network, self.tls, self._telemetry.metrics, wan_servers.server_at, self._gateways_to
        )
        self._links = links = Links(*map(network.with_same_limits, unlimited))
        self.pools = self._make_pools()
        if self.pools.wan is not None:
            self.pools.listen(lambda pool, event: wan_servers.on_event(event) if pool is self.pools.wan else None)
        self._wan_encryption = WANEncryption(configuration, unlimited, self.pools, self.tls)
        self.pools.setServiceParent(self)
        PoolMetrics(self.pools, self._telemetry.metrics, configuration.datacenter, self._clock).setServiceParent(self)
        self._grpc_tls = GRPCTLSPort(configuration, links.clients)
        self._watch_expiry()
        self._dialer = Dialer(
            links.rpc,
            self.tls.outgoing,
            bind_address=configuration.rpc_source_address,
            # The limits are for listeners only, and their wrapper would hide that a network is an IServerNetwork.
            network_to=lambda datacenter: (
                links.rpc if datacenter in ("", configuration.datacenter) else unlimited.wan_calls
            ),
        )
        self.routing = self._make_routing()
        self.routing.setServiceParent(self)
        self._coalescer = QueryCoalescer(
            self.routing.forwarder,
            self._clock,
            configuration.default_query_time,
            configuration.max_query_time,
            self.budget,
        )
        acl = configuration.acl
        self.tokens = AgentTokens(
            acl.tokens,
            token_file(configuration.data_dir, acl.enable_token_persistence),
            self._file_writer,
            self._on_tokens_changed,
        )
        self._introspection = self._make_introspection()
        self.delegate = self._make_delegate()
        self.delegate.setServiceParent(self)
        self.door, self.context = self.delegate.rate_limiters.own, self.delegate.context
        self.pools.listen(self.delegate.on_event)
        last_seen_path = last_seen_file(configuration)
        if last_seen_path is not None:
            LastSeen(last_seen_path, environment.now_utc, self._clock, stores.worker).setServiceParent(self)
        self.leaving = GracefulLeave(
            configuration, self.pools, self._clock, ended, self.delegate.departing, lambda: self.catalog.leave()
        )
        self.cache = agent_cache(configuration, self.door, self._clock, self._rng, self.budget, self._proxy_tokens.has)
        measure(self.cache, self._telemetry.metrics)
        signing = SigningContext(
            stores.signing, environment.random.randbytes, self._rng, environment.now_utc, self._clock
        )
        self.leaves = LeafCertificates(
            configuration.datacenter, self.cache, signing, wait=configuration.default_query_time, budget=self.budget
        )
        self.leaves.setServiceParent(self)
        self._certificate = self._make_certificate(signing) if configuration.tls.automatic else None
        if self.tls.is_mutual and not configuration.server and self._certificate is None:
            MeshRoots(self.tls, self.pools, self.door, configuration.datacenter, self._clock).setServiceParent(self)
        self.local = LocalState(configuration.check_update_interval, configuration.discard_check_output, self._rng)
        self._check_environment = check_environment(configuration, network)
        self._federation = self._make_federation() if configuration.connect.enable_mesh_gateway_wan_federation else None
        self._running_checks = self._make_running_checks()
        self._service_entries = ServiceEntries(
            with_token(self.door, lambda: self.tokens.agent, acl),
            configuration.datacenter,
            self._clock,
            enabled=configuration.enable_central_service_config,
        )
        self._service_entries.setServiceParent(self)
        self._registrations = self._make_registrations()
        self._registrations.setServiceParent(self)
        self.catalog = self._make_catalog_sync()
        self._user_events = self._make_user_events()
        self._agent_context: AgentContext = self._make_context()
        self._api = self._make_api()
        self.listeners = self._make_listeners()
        if acl.sends_tokens:
            self._on_tokens_changed()
        self._cursors = Cursors(configuration.data_dir or None, self._file_writer)
        self._watchers = Watchers(self._cursors, self._make_watcher)
        self._watchers.change(configured_watches(configuration.watches))
        if configuration.auto_reload_config:
            from txconsul.agent.auto_reload_config import ChangedFiles, files_of

            files = ChangedFiles(
                lambda: files_of(self.reloading.current), self.reloading.hang_up, self._clock, stores.configuration
            )
            files.setServiceParent(self)

    def _other_jobs(self) -> list[Job]:
        return [self._reload_job, *self._auditing.jobs, *self.listeners.jobs]

    def _watch_expiry(self) -> None:
        """Log and measure when the certificate of this agent expires."""
        expiry = CertificateExpiry(
            lambda: self.tls.certificate,
            self._environment.now_utc,
            self._clock,
            renewed=self._configuration.tls.automatic,
        )
        expiry.setServiceParent(self)
        self._telemetry.metrics.gauges(expiry.gauges)

    def _make_certificate(self, signing: SigningContext) -> AutomaticCertificate:
        """The certificate that the servers issue, by C{auto_encrypt} or C{auto_config}."""
        from txconsul.agent.certificates.automatic import AutomaticCertificate, InitialRequest

        configuration = self._configuration
        request: InitialRequest
        if self._received is None:
            from txconsul.agent.certificates.auto_encrypt import AutoEncryptRequest

            request = AutoEncryptRequest(
                configuration.datacenter, self._dialer, self._clock, self.tokens, self._server_addresses
            )
        else:
            from txconsul.agent.auto_config.client import AutoConfigRequest

            request = AutoConfigRequest(
                configuration,
                self._received,
                self._network,
                self._dialer,
                self._stores.configuration,
                current=lambda: self.reloading.current,
                known_servers=self._known_servers,
                tokens=self.tokens,
            )
        certificate = AutomaticCertificate(
            configuration,
            self.tls,
            request,
            with_token(self.cache, lambda: self.tokens.agent, configuration.acl),
            signing,
            changed=lambda: self.reloading.renew(lambda: [self._check_identities, *self.listeners.certificates()]),
        )
        certificate.setServiceParent(self)
        return certificate

    def _make_federation(self) -> GatewayFederation:
        from txconsul.agent.server.gateway_federation import GatewayFederation

        federation = GatewayFederation(
            self._configuration,
            self.server.store,
            self.pools,
            self._network,
            self._check_environment.start,
            self._environment.fork_random(),
            self._failed,
        )
        federation.setServiceParent(self)
        return federation

    def _gateways_to(self, datacenter: str) -> list[tuple[str, int]]:
        return [] if self._federation is None else self._federation.gateways_to(datacenter)

    def _make_catalog_sync(self) -> CatalogSync:
        return CatalogSync(
            self._configuration,
            registration_of(self._configuration, self._stores.node_id),
            self.local,
            self._service_entries,
            self.delegate,
            self.pools,
            self.tokens,
            self._network,
            self._rng,
        )

    def _make_context(self) -> AgentContext:
        configuration = self._configuration
        return AgentContext(
            pools=self.pools,
            services=self._registrations,
            events=self._user_events,
            tokens=self.tokens,
            cache=self.cache,
            leaves=self.leaves,
            introduction=self.tls.introduction if configuration.auto_encrypt.allow_tls else None,
            intention_policy=configuration.default_intention_policy,
            synced=self.catalog.when_synced,
            examiner=self._make_examiner(),
            count_requests=lambda seconds: Deferred.fromCoroutine(
                self.delegate.rate_limiters.add_limited(self.listeners.count_requests(seconds))
            ),
            parse_in_thread=LimitedWorker(self._stores.configuration, 16, "the parser").run,
            leave=self.leaving.leave,
            reload=self.reloading.reload,
        )

    def _make_examiner(self) -> Examiner:
        wall_ns = self._environment.wall_ns
        reporter = Reporter(
            self._configuration,
            self.pools,
            self.context,
            wall_ns,
            probes=PortProbes(self._links.lan, self._dialer),
            tls=self.tls,
            listener_certificates=lambda: self.listeners.configured_certificates(),
            refused=self.catalog.anti_entropy.refused,
            syncs=self.server.consensus.recent_syncs if self._configuration.server else lambda seconds: (),
            disk_usage=self._disk_usage,
            unencrypted_wan=self._wan_encryption.unencrypted,
            jobs=self.job_registry.statuses,
            directory=self._stores.serf,
            writer=self._file_writer,
        )
        return Examiner(reporter, self.pools, self.routing, self.context, wall_ns)

    def _make_api(self) -> API:
        configuration = self._configuration
        return API(
            self.door,
            http_settings(configuration),
            http_routes(configuration, self._network, self._stores.configuration),
            self.cache,
            self._telemetry.metrics,
            do_long=self.context.slices.result,
            parse_in_thread=self._agent_context.parse_in_thread,
            budget=self.budget,
        )

    def _make_telemetry(self) -> Telemetry:
        configuration = self._configuration
        environment = self._environment
        metrics = metrics_for(configuration.telemetry, environment.hostname, environment.now_utc())
        telemetry = Telemetry(
            metrics,
            self._clock,
            environment.now_utc,
            environment.collector_callbacks,
            sinks_for(configuration.telemetry, self._network, configuration.plugins),
        )
        metrics.gauges(lambda: runtime_gauges(telemetry))
        metrics.gauges(lambda: self.delegate.gauges())
        metrics.gauges(self.job_registry.gauges)
        if configuration.server:
            metrics.gauges(lambda: disk_gauges(self.server, self._disk_usage))
        if configuration.telemetry.enable_host_metrics:
            times = CPUTimes()
            self._disk_usage.refresh()
            metrics.gauges(lambda: host_gauges(times, self._disk_usage))
        return telemetry

    def _make_pools(self) -> Pools:
        return Pools(
            self._configuration,
            self._stores.node_id,
            self._network,
            lan_network=self._links.lan,
            wan_network=self._links.wan_gossip,
            failed=self._failed,
            random=self._environment.fork_random(),
            entropy=self._environment.random.randbytes,
            directory=self._stores.serf,
            worker=self._stores.worker,
            nameserver=self._environment.nameserver,
            joined=self._notify_ready,
            is_new_replica=self._configuration.read_replica and not self._stores.log.last,
        )

    def _make_routing(self) -> Routing:
        return Routing(
            self._configuration,
            self._network,
            self._dialer,
            self.pools,
            self._environment.fork_random(),
            lambda: self.delegate.leader_address(),
            self._telemetry.metrics,
            self._stores.configuration,
            self.budget,
        )

    def _make_introspection(self) -> Introspection:
        waiting = getattr(self._clock, "getDelayedCalls", list)
        profiles = Profiles(self._clock, self._environment.wall_ns, waiting)
        transports = transports_in_use(self._configuration)
        return Introspection(
            agent_info(self._configuration, self._stores.node_id),
            lambda: debug_config(self.reloading.current, self._stores.node_id),
            lambda: None if self._configuration.disable_coordinates else self.context.position,
            lambda: agent_stats(self.delegate, self.pools, self.local, self._running_checks, transports),
            self._telemetry,
            self.pools,
            lambda: profiles if self.reloading.current.enable_debug or self._configuration.acl.enabled else None,
            self._stores.configuration,
        )

    def _make_delegate(self) -> ServerDelegate | ClientDelegate:
        metrics = self._telemetry.metrics
        if not self._configuration.server:
            return ClientDelegate(
                self._configuration,
                self._network,
                self._environment,
                pools=self.pools,
                routing=self.routing,
                forwarder=self._make_streams() if self._configuration.use_streaming_backend else self._coalescer,
                introspection=self._introspection,
                metrics=metrics,
                budget=self.budget,
                is_proxy_token=self._proxy_tokens.has,
                get_agent=lambda: self._agent_context,
            )
        from txconsul.agent.server.delegate import ServerDelegate  # client agents do not load the code of servers

        return ServerDelegate(
            self._configuration,
            self._stores,
            self._network,
            self._environment,
            rpc_network=self._links.rpc,
            dialer=self._dialer,
            tls=self.tls,
            grpc_tls=self._grpc_tls,
            pools=self.pools,
            routing=self.routing,
            forwarder=self._coalescer,
            tokens=self.tokens,
            introspection=self._introspection,
            metrics=metrics,
            budget=self.budget,
            registration=registration_of(self._configuration, self._stores.node_id),
            failed=self._failed,
            get_agent=lambda: self._agent_context,
        )

    def _make_streams(self) -> HealthStreams:
        streams = HealthStreams(
            self._configuration,
            self._coalescer,
            self.routing.router,
            self._dialer,
            self._clock,
            rng=self._rng,
            metrics=self._telemetry.metrics,
            importer=self._stores.configuration,
            budget=self.budget,
        )
        streams.setServiceParent(self)
        self.pools.listen(streams.on_event)
        return streams

    @property
    def server(self) -> ServerService:
        """The server of a server agent."""
        assert not isinstance(self.delegate, ClientDelegate), "a client agent has no server"
        return self.delegate.server

    def _count_instances(self) -> int:
        """The service instances in a server's catalog; none while the server is made."""
        return len(self.server.store.tables.services.rows) if self.running else 0

    async def _server_addresses(self) -> list[str]:
        """The addresses of servers: those in the gossip pool, or else those that are configured to join."""
        configuration, start = self._configuration, self._check_environment.start
        return self._known_servers() or await resolve_entries(
            configuration.retry_join, configuration, self._network, start, keep_ports=False
        )

    def _known_servers(self) -> list[str]:
        return [server.address for server in self.routing.router.locals()]

    def _make_running_checks(self) -> RunningChecks:
        configuration = self._configuration
        return RunningChecks(
            self.local,
            with_token(self.door, lambda: self.tokens.default, configuration.acl),
            self._check_environment,
            configuration.datacenter,
            self._rng,
            check_limits(configuration),
            lambda id, status, output: self.local.update_check(id, status, output, self._clock.seconds()),
        )

    def _make_listeners(self) -> Listeners:
        configuration = self._configuration
        policy = configuration.default_intention_policy or configuration.acl.default_policy
        self._auditing = Auditing(
            self._api,
            self.context.authorizer,
            configuration.log.syslog_facility,
            self._clock,
            self._environment,
            self._stores.audit,
        )
        return Listeners(
            configuration,
            self._network,
            self._environment,
            self._api,
            ports_network=self._links.clients,
            dns_door=with_token(self.cache, lambda: self.tokens.dns, configuration.acl),
            proxies=ProxySources(
                self._registrations,
                self.leaves,
                self.cache,
                configuration.datacenter,
                policy == "allow",
                self._clock,
                self.context.authorizer,
                self._registrations.exposed_checks,
                configuration.advertise_address,
                self._stores.signing,
                configuration.domain.removesuffix(".").lower(),
                alt_domain=configuration.alt_domain.removesuffix(".").lower(),
                is_server=configuration.server,
                locality=configuration.locality,
                on_authorized=self._proxy_tokens.add,
            ),
            grpc_services=self._make_grpc_services,
            server=self.server.context if configuration.server else None,
            tls=self.tls,
            grpc_tls=self._grpc_tls,
            metrics=self._telemetry.metrics,
            log=self._introspection.log,
            auditing=self._auditing,
        )

    def _make_grpc_services(self, dns: DNSServer) -> PublicServices:
        from txconsul.agent.public_grpc import PublicServices

        server = self.server if self._configuration.server else None
        return PublicServices(self._configuration, self.door, self.context, dns, self.routing, server)

    def _make_registrations(self) -> Registrations:
        configuration = self._configuration
        return Registrations(
            configuration.node_name,
            self.local,
            self._running_checks,
            self._service_entries,
            DefinitionFiles(configuration.data_dir or None, self._file_writer),
            self._clock,
            self._environment.now_utc,
            (configuration.ports.sidecar_min, configuration.ports.sidecar_max),
            (configuration.ports.expose_min, configuration.ports.expose_max),
            int(configuration.connect.default_deregister_critical_service_after * SECOND),
        )

    def _on_tokens_changed(self) -> None:
        """When a token has changed: repeat what was refused, and drop what was cached."""
        self._api.change_token(self.tokens.default)
        if self.context.token_resolver is not None:
            self.context.token_resolver.recover_with(self.tokens.recovery)
        if self.listeners.dns is not None:
            self.listeners.dns.forget()
        self.catalog.anti_entropy.compare_soon()

    def _make_user_events(self) -> UserEvents:
        configuration = self._configuration
        run_command = None
        if not configuration.disable_remote_exec:
            from txconsul.agent.remote_exec import RemoteExec

            commands = RemoteExec(
                with_token(self.door, lambda: self.tokens.agent, configuration.acl),
                configuration.datacenter,
                configuration.node_name,
                self._check_environment.start,
                self._clock,
            )
            commands.setServiceParent(self)
            run_command = commands.run
        events = UserEvents(
            configuration.node_name,
            self._registrations.services,
            self._environment.new_id,
            self.catalog.anti_entropy.leader_changed,
            run_command,
            self._clock.seconds,
        )
        events.listen_to(self.pools)
        return events

    def _make_watcher(self, watch: ConfiguredWatch) -> Watcher:
        if watch.shell:
            self._log.warn("The 'handler' field in watches has been deprecated and replaced with the 'args' field")
        handler = handler_of(watch, self._check_environment.start, self._network)
        return Watcher(watch, self._api, handler, self._cursors, self._clock)

    def _check_identities(self, configuration: AgentConfiguration) -> reloading.Change:
        identity = check_identity(configuration, self.tls.issued_identity)
        return lambda: self._check_environment.tls.change(*identity)

    def _notify_ready(self) -> None:
        self._environment.notify("READY=1")

    @abstractmethod
    def _reloadable(self) -> list[reloading.Part]:
        """Return the parts that a reload changes, in their order."""
