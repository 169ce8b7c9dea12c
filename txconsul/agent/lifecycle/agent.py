"""
The life of an agent, server or client: its construction, its start, its reloads and its stop.

Everything that touches the machine is an argument: the data directory, the network, randomness and the time of day.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from functools import cached_property, partial
from random import Random
from typing import TYPE_CHECKING, Any

import msgspec
from twisted.internet.defer import Deferred, DeferredList
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul import CONSUL_VERSION, __version__
from txconsul.agent.cache.cache_settings import fetch_limits
from txconsul.agent.certificates.mesh_roots import MeshRoots
from txconsul.agent.environment import Environment
from txconsul.agent.introspection.agent_self import agent_info
from txconsul.agent.joining.retry_join_setup import configured_joins
from txconsul.agent.lifecycle import reloading
from txconsul.agent.lifecycle.graceful_leave import GracefulLeave
from txconsul.agent.lifecycle.installation import InstallationCheck
from txconsul.agent.lifecycle.parts.all_parts import AgentParts
from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.lifecycle.parts.cluster import ClusterParts
from txconsul.agent.lifecycle.parts.local import LocalParts
from txconsul.agent.lifecycle.parts.requests import RequestParts
from txconsul.agent.lifecycle.parts.serving import ServingParts
from txconsul.agent.lifecycle.unapplied_settings import warn_of_unapplied
from txconsul.agent.local.catalog_sync import registration_of
from txconsul.agent.local.check_settings import check_identity, check_tls_limits
from txconsul.agent.logs.file import LogFile
from txconsul.agent.logs.thread import LogThread
from txconsul.agent.monitoring.telemetry import as_text
from txconsul.agent.protection.comparison import EarlierStarts, ProtectionComparison
from txconsul.agent.reloadable import Change, Part, at_once
from txconsul.agent.server.stores import Stores
from txconsul.agent.watches.actions import handler_of
from txconsul.agent.watches.last_reported_state import Cursors
from txconsul.agent.watches.watch_definitions import ConfiguredWatch, configured_watches
from txconsul.agent.watches.watcher import Watcher, Watchers
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import ConfigurationError
from txconsul.interfaces import INetwork
from txconsul.interfaces.features import IFeature
from txconsul.metrics.jobs import Job
from txconsul.net.tls.system_trust import SYSTEM_AUTHORITIES
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.own_process import PidFile
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import ReportingMultiService, cancel

if TYPE_CHECKING:
    from txconsul.agent.auto_config.client import ReceivedConfiguration
    from txconsul.agent.lifecycle.parts.secured import SecuredParts
    from txconsul.agent.secure.secured_agent import SecuredAgent
    from txconsul.agent.server.server import ServerService


def reopen_log(log_file: LogFile | None, worker: Worker) -> None:
    """
    Reopen C{log_file} in the worker thread, since it may have been rotated. An error is logged. Do nothing if the agent
    has no log file, or if an earlier reopening still waits in the worker's queue.
    """
    if log_file is not None and not log_file.awaits_reopening:
        log_file.awaits_reopening = True
        worker.run(log_file.reopen).addErrback(
            lambda failure: Agent._log.error("Cannot reopen log_file: error={error}", error=failure.value)
        )


class Agent(ReportingMultiService):
    """
    One agent, as a Twisted service.

    Its parts are built in groups, by the modules of L{txconsul.agent.lifecycle.parts}. The public attributes are
    mostly shortcuts to these parts.

    @ivar _basic: the parts that need no other agents, such as the clock, the metrics and the data directory.
    @ivar _cluster: the parts that reach other agents: TLS, gossip, connections to servers, and transports. A transport
        is a way to reach other agents, such as a proxy or a tunnel, and may need time to start.
    @ivar _requests: the delegate with its door, and the agent cache.
    @ivar _local_parts: the parts that run the agent's own services and checks, and write them to the catalog.
    @ivar _serving: the HTTP API and the ports for clients.
    @ivar _protection: warns if security settings differ from those of earlier starts. None without a data directory.
    @ivar _certificate: gets the agent's certificate from the servers, with C{auto_encrypt} or C{auto_config}.
    @ivar _starting: the Deferred of L{_start}, which fires when the transports and the child services have started.
        None before L{startService}.
    @ivar stored: the data that a client agent keeps on disk, so that it can restart while no server responds.
    @ivar leaves: the leaf certificates of the agent's services in the service mesh.
    @ivar leaving: makes the agent leave the cluster gracefully.
    @ivar secured_parts: the additional parts in a secured cluster, where each agent has a key and a certificate of its
        own. None in any other cluster.
    """

    _log = Logger("txconsul.agent")
    _is_stopping = False
    _starting: Deferred[None] | None = None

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
        secured: SecuredAgent | None = None,
        *,
        features: Iterable[IFeature],
    ) -> None:
        """
        Build all parts of the agent from its configuration, and connect them. They start with L{startService}.

        @param stores: the opened storage of the data directory, such as the Raft log, and the worker threads for
            blocking work. C{stores.configuration} is the thread that reads configuration files.
        @param network: the object through which the agent listens and connects. It also has the clock.
        @param environment: randomness, the time of day and the process.
        @param failed: called once if the agent cannot continue; it must stop the process.
        @param reread: reads the configuration again, for a reload.
        @param change_log_level: changes the log level; None if a reload does not change it.
        @param ended: called when the agent has left the cluster; it must stop the process.
        @param received: with C{auto_config}, the configuration that the servers have sent. C{configuration} already
            includes its settings.
        @param secured: in a secured cluster, the agent's credentials.
        @param features: what the agent has beside its core.
        """
        super().__init__()
        clock = network.clock
        as_read = configuration
        # A server that has lost its Raft data must not found a second cluster, so restrict() turns `bootstrap` off.
        earlier_starts = EarlierStarts(configuration, stores, secured) if configuration.data_dir else None
        configuration = configuration if earlier_starts is None else earlier_starts.restrict(configuration)
        self._configuration = configuration
        self._received = received
        self.secured = secured
        self._change_log_level = change_log_level
        #: Fires when all services and checks are loaded, from the configuration and the data directory.
        self._loaded: Deferred[None] = Deferred()
        self._pid_file = PidFile(configuration.pid_file)
        self._reload_job = Job("reload", clock.seconds)
        self.reloading = reloading.Reloading(
            configuration,
            reread,
            self._reloadable,
            lambda new: self._requests.token_guard.check_reload(new.acl.tokens),  # may refuse the new configuration
            stores.configuration,
            TimeSlicer(clock).run,
            self._reload_job,
            lambda new: self._on_reloaded(as_read, new),
        )

        def fail(reason: Failure) -> object:
            self.hurry()
            return failed(reason)

        self._basic = basic = BasicParts(self, configuration, stores, network, environment, fail, secured)
        self._cluster = cluster = ClusterParts(basic)
        self._requests = requests = RequestParts(basic, cluster)
        self._local_parts = local = LocalParts(basic, cluster, requests)
        server_leave = requests.delegate.departing
        self.leaving = GracefulLeave(configuration, cluster.pools, clock, ended, server_leave, local.catalog.leave)
        self._serving = serving = ServingParts(basic, cluster, requests, local, self.reloading, self.leaving)
        self._parts = AgentParts(basic, cluster, requests, local, serving, with_servers=[], reloadable=[])
        for feature in features:
            feature.join(self._parts)

        self.local, self.tokens, self.budget = basic.local, basic.tokens, basic.budget
        self.stored = basic.stored
        self.pools, self.tls, self.routing = cluster.pools, cluster.tls, cluster.routing
        self.delegate, self.door, self.context = requests.delegate, requests.door, requests.context
        self.cache, self.leaves = requests.cache, requests.leaves
        self.listeners, self.job_registry = serving.listeners, basic.job_registry

        self._protection = None
        if earlier_starts is not None:
            server = self.server if configuration.server else None
            self._protection = ProtectionComparison(earlier_starts, configuration, basic.warnings, self.pools, server)
        self._add_certificate_parts()
        if configuration.connect.enable_mesh_gateway_wan_federation:
            # Reach other datacenters through mesh gateways. The second argument starts external programs.
            cluster.federate_by_gateways(self.server.store, local.check_environment.start)
        self._make_watchers()
        if configuration.auto_reload_config:
            from txconsul.agent.lifecycle.auto_reload_config import ChangedFiles, files_of

            ChangedFiles(
                lambda: files_of(self.reloading.current, self.reloading.refused_files),
                self.reloading.hang_up,
                clock,
                stores.configuration,
            ).setServiceParent(self)

    def _on_reloaded(self, started: AgentConfiguration, new: AgentConfiguration) -> None:
        """Warn of changed settings that need a restart, and of those that differ from the servers' settings."""
        warn_of_unapplied(self._basic.warnings, started, new)
        self._cluster.shared_settings.reloaded(new)

    def _add_certificate_parts(self) -> None:
        basic, cluster, requests = self._basic, self._cluster, self._requests
        configuration, secured = self._configuration, self.secured
        self._certificate = None
        self.secured_parts: SecuredParts | None = None
        if secured is not None:
            from txconsul.agent.lifecycle.parts.secured import SecuredParts

            self.secured_parts = SecuredParts(
                secured, basic, cluster, requests, self.reloading, self._reloadable_for_new_certificate
            )
            # In a secured cluster, a leave is reported to the servers before gossip announces it.
            self.leaving.report = self.secured_parts.presence.leave
        elif configuration.tls.automatic:
            from txconsul.agent.lifecycle.parts.certificate import add_certificate

            self._certificate = add_certificate(
                basic,
                cluster,
                requests,
                self._local_parts,
                self.reloading,
                self._received,
                self._reloadable_for_new_certificate,
            )
            self._serving.renewals.leaves.append(self._certificate.leaves)
        elif self.tls.is_mutual and not configuration.server:
            # This agent has certificate files, but must also accept agents whose certificates the servers have issued.
            MeshRoots(self.tls, self.pools, self.door, configuration.datacenter, basic.clock).setServiceParent(self)

    def _make_watchers(self) -> None:
        configuration, basic = self._configuration, self._basic
        # The cursors record what each watch has last reported to its handler.
        cursors = Cursors(configuration.data_dir or None, basic.file_writer)
        self._watchers = Watchers(cursors, partial(self._make_watcher, cursors), basic.tokens.default)
        # Watches use the HTTP API, whose listener was added earlier, and so has the new token by then.
        basic.tokens.listen(lambda: self._watchers.change_default_token(basic.tokens.default))
        self._watchers.change(configured_watches(configuration.watches))

    def _make_watcher(self, cursors: Cursors, watch: ConfiguredWatch) -> Watcher:
        """Return the service that runs one of the configuration's C{watches}, and calls its handler for each change."""
        if watch.shell:  # the watch has a shell command in the field `handler`, instead of a list in `args`
            self._log.warn("The 'handler' field in watches has been deprecated and replaced with the 'args' field")
        handler = handler_of(watch, self._local_parts.check_environment.start, self._basic.network)
        return Watcher(watch, self._serving.api, handler, cursors, self._basic.clock, self._basic.servers_back)

    def _other_jobs(self) -> list[Job]:
        return [self._reload_job, *self._serving.auditing.jobs, *self.listeners.jobs]

    @property
    def server(self) -> ServerService:
        """The server of a server agent."""
        assert self._requests.server is not None, "a client agent has no server"
        return self._requests.server

    @cached_property
    def listening(self) -> Deferred[None]:
        """Fires when all ports are open."""
        return Deferred()

    @cached_property
    def ready(self) -> Deferred[object]:
        """Fires when all ports are open, and a server knows a leader or a client has found a server."""
        return DeferredList([self.listening, self._has_servers])  # type: ignore[return-value]

    @cached_property
    def _has_servers(self) -> Deferred[Any]:
        """
        A Deferred that fires when a server knows a leader, or a client agent has found a server. The first server of a
        secured cluster also waits until it has founded the cluster, which creates its tokens.
        """
        ready = self.delegate.ready
        return ready if self.secured is None else DeferredList([ready, self.secured.has_cluster])

    # ---- reloading ----

    def hang_up(self, log_file: LogFile | None) -> None:
        """
        Handle SIGHUP: reopen the log files, which may have been rotated, and reload the configuration. The logs come
        first, since the reload may fail.

        @param log_file: the file of the setting C{log_file}, or None if that is not set.
        """
        if self._is_starting_transports:
            self._log.warn("No reload: the agent still waits for the start of a transport")
            return
        if self.running:  # after the stop, the worker thread accepts no more work
            reopen_log(log_file, self._basic.stores.log_file)
        self._serving.auditing.reopen()
        self.reloading.hang_up()

    def print_metrics(self) -> None:
        """Handle SIGUSR1: write the metrics of the last interval to standard error, in a thread."""
        if sys.__stderr__ is not None:
            self._standard_error.write(as_text(self._basic.metrics.document()))

    @cached_property
    def _standard_error(self) -> LogThread:
        assert sys.__stderr__ is not None
        return LogThread(sys.__stderr__, lambda lost: "")

    def watch_installation(self) -> None:
        """Warn when the installed package changes."""
        basic = self._basic
        InstallationCheck(basic.warnings, basic.stores.configuration, basic.clock).setServiceParent(self)

    def _reloadable(self) -> list[Part]:
        """
        Return the functions that reload the parts of the agent, in their order.

        A reload has two phases. First, each function gets the new configuration, and either raises an error or returns
        a function that applies its change. If none has raised, the changes are then applied. C{at_once} wraps a change
        that has nothing to check in the first phase.
        """
        parts = [
            self._keep_secured,
            # Services and checks change first, because only their change can still fail in the second phase. The other
            # settings must then stay as they are.
            at_once(
                lambda configuration: self._local_parts.registrations.loader.reload_in_steps(
                    configuration.services, configuration.checks
                )
            ),
            self.tls.prepare,
            self._check_identities,  # the TLS settings of health checks
            self._prepare_watches,
            *self._parts.reloadable,
            at_once(lambda configuration: self.cache.limit(fetch_limits(configuration))),
            at_once(self._basic.cache_budget.change),
            at_once(self.routing.change),
            reloading.metric_rules(self._basic.telemetry),
            reloading.check_output(self.local),
            *self.delegate.reloadable(),
            at_once(self._change_node_meta),
            at_once(lambda configuration: self.tokens.configure(configuration.acl.tokens)),
            *self.listeners.reloadable(),
        ]
        if self._protection is not None:
            parts.append(self._protection.prepare)
        if self._change_log_level is not None:
            parts.append(reloading.log_level(self._change_log_level))
        if self.secured_parts is not None:
            parts.append(at_once(self.secured_parts.use_tokens))
        return parts

    def _keep_secured(self, configuration: AgentConfiguration) -> Change:
        """
        Refuse a reload that would turn a secured agent into an unsecured one, or the reverse. For any other reload,
        return a change that does nothing.
        """
        if configuration.is_secured != self._configuration.is_secured:
            raise ConfigurationError("a reload cannot change whether the agent is in a secured cluster", "secure")
        return lambda: None

    def _check_identities(self, configuration: AgentConfiguration) -> Change:
        """Prepare the reload of the TLS settings that health checks use, and return the function that applies them."""
        identity = check_identity(configuration, self.tls.issued_identity)
        SYSTEM_AUTHORITIES.reload()
        return lambda: self._local_parts.check_environment.tls.change(*identity, check_tls_limits(configuration))

    def _reloadable_for_new_certificate(self) -> list[Part]:
        return [self._check_identities, *self.listeners.certificates()]

    def _prepare_watches(self, configuration: AgentConfiguration) -> Change:
        watches = configured_watches(configuration.watches)
        return lambda: self._watchers.change(watches)

    def _change_node_meta(self, configuration: AgentConfiguration) -> None:
        """Apply a reloaded C{node_meta} to what C{/v1/agent/self} shows, and to the node's entry in the catalog."""
        if configuration.node_meta != self._configuration.node_meta:
            new = self._configuration = msgspec.structs.replace(self._configuration, node_meta=configuration.node_meta)
            self._serving.introspection.info = agent_info(new, self._basic.stores.node_id)
            self._local_parts.catalog.change(registration_of(new, self._basic.stores.node_id))

    # ---- starting and stopping ----

    def startService(self) -> None:
        """
        Begin the start, which continues in the background: open the gossip pools, load the services and checks, open
        the ports, and join other agents.

        An error ends the agent through its callback C{failed}. It is ignored during a stop, which cancels the start.
        """
        self._starting = Deferred.fromCoroutine(self._start())
        self._starting.addErrback(lambda reason: None if self._is_stopping else self._basic.failed(reason))

    @property
    def _is_starting_transports(self) -> bool:
        return self._starting is not None and not self._starting.called

    async def _start(self) -> None:
        """
        Do the first half of the start: write the PID file, log the start, and start the transports and then the child
        services. The second half, L{_open}, runs in the background and opens the ports for clients.
        """
        configuration = self._configuration
        # begin() prepares the process and returns its limit of open files, from which the ports get connection limits.
        self._basic.network.divide(self._basic.environment.begin())
        self._pid_file.write()
        self._basic.compare_files()  # checks whether a file that the agent needs was deleted
        if configuration.telemetry.enable_host_metrics:
            self._basic.disk_usage.refresh()
        for warning in configuration.warnings:
            self._log.warn("{text}", text=warning)
        self._log.info(
            "Starting txconsul {version} (speaks Consul {consul}): node={node} id={id} datacenter={dc} data={data}",
            version=__version__,
            consul=CONSUL_VERSION,
            node=configuration.node_name,
            id=self._basic.stores.node_id,
            dc=configuration.datacenter,
            data=configuration.data_dir or "in memory",
        )
        if self._protection is not None:
            self._protection.compare()
        await self._cluster.services.start(*self._cluster.used_networks)  # starts the transports
        super().startService()
        DeferredList([self._has_servers, self.listening]).addCallback(self._notify_systemd_of_readiness)
        DeferredList([self._has_servers, self._loaded]).addCallback(self._start_parts_that_need_servers)
        Deferred.fromCoroutine(self._open()).addErrback(self._basic.failed)

    async def _open(self) -> None:
        """
        Finish the start: load the services and checks, open the ports for clients, and begin to join other agents.

        It first waits for the stored data, the gossip pools and, if the cluster issues one, the agent's certificate.
        """
        if not self._configuration.telemetry.retry_failed_connection:
            # Without retries, a metrics sink that cannot be reached must make the start fail.
            await self._basic.telemetry.connect()
        await self._basic.stored.when_loaded()
        await self._cluster.local_ports.load()
        await self.pools.when_open()
        if self._certificate is not None:
            await self._certificate.first
        if self._is_stopping:
            return
        configuration = self.reloading.current
        self._local_parts.registrations.loader.load(configuration.services, configuration.checks)
        # From now on, stored data that no registered service and no caller needs is deleted.
        self._basic.stored.follow_services(self._basic.owners.is_owner)
        self._loaded.callback(None)
        await self.listeners.open()
        self._cluster.local_ports.reopen()
        if self.secured_parts is not None:
            await self.secured_parts.on_listening()
        self._basic.cache_budget.measure()  # publishes the metrics of the caches, which all exist by now
        if self.running:  # the agent may have stopped while the ports were opened
            joins = configured_joins(
                self._configuration,
                self.pools,
                self._basic.network,
                self._local_parts.check_environment.start,
                # A client agent, and a read replica that has not joined Raft yet, cannot know whether there is a
                # leader. They assume that there is one.
                has_leader=lambda: (
                    not configuration.server or self.pools.waits_as_replica or self.server.context.status.leader_known
                ),
                leads=lambda: configuration.server and self.server.consensus.is_leader,
                # A server that has had a leader is careful with the configured addresses, which may now belong to
                # another cluster. A secured cluster needs no such care, because its keys keep other clusters out.
                has_cluster=lambda: configuration.server and not configuration.is_secured and self.server.ready.called,
                warnings=self._basic.warnings,
                exhausted=self._basic.failed,
                contact=self._requests.contact,
                more_sources=self._cluster.join_sources,
                rng=Random(f"{self._basic.stores.node_id} search"),
            )
            joins.setServiceParent(self)
            # With stored data, the agent's services can start without a server, so systemd need not wait for one.
            if len(self.stored):
                self._basic.environment.notify("READY=1")
            self.listening.callback(None)

    def _notify_systemd_of_readiness(self, _: object) -> None:
        if not self._is_stopping:
            self._basic.environment.notify("READY=1")

    def _start_parts_that_need_servers(self, _: object) -> None:
        """
        Start the parts that need a server: watches, the sync with the catalog, and those of features.
        An agent that has begun to leave does not start them, since the sync would register its node again.
        """
        if self.running and not self.leaving.has_started:
            self._watchers.setServiceParent(self)
            self._local_parts.catalog.setServiceParent(self)
            for service in self._parts.with_servers:
                service.setServiceParent(self)

    def leave_at(self, signal_number: int) -> Deferred[None] | None:
        """See L{GracefulLeave.leave_at<txconsul.agent.lifecycle.graceful_leave.GracefulLeave.leave_at>}."""
        return None if self._is_starting_transports else self.leaving.leave_at(signal_number)

    def hurry(self) -> None:
        """Let the stop go on without a hand-over of client agents, as after a second signal or an error."""
        if self.running:
            self.delegate.hurry()

    def stopService(self) -> Deferred[None]:
        """
        Close the ports, finish the requests under way, and close everything else. Return a Deferred that fires when the
        stop is complete.
        """
        self._is_stopping = True
        self._basic.environment.notify("STOPPING=1")  # for systemd
        self._log.info("Stopping")
        return Deferred.fromCoroutine(self._stop())

    async def _stop(self) -> None:
        """Stop all parts, finish the pending writes of files, and release the transports and the data directory."""
        cancel(self._starting)
        self.reloading.stop()
        try:
            if self.running:  # false if the start has not come as far as the child services
                await self._stop_parts()
            await self._basic.file_writer.flush()
            # The configuration from `auto_config` and the credentials of a secured agent have files of their own.
            if self._received is not None:
                await self._received.flush()
            if self.secured is not None:
                await self.secured.flush()
        finally:
            await self._cluster.services.stop()  # stops the transports
            if self._starting is not None:  # only a start writes the PID file
                self._pid_file.remove()
            await self._basic.stores.close()
        self._log.info("Stopped")

    async def _stop_parts(self) -> None:
        """
        Stop the parts in order: hand over a server's leadership and client agents, close the ports for clients, end
        the requests that wait, let the last responses go out, and then stop the child services.
        """
        self._serving.is_stopping = True
        await self.delegate.hand_over()
        await self.listeners.close()
        self._watchers.stopService()
        for service in self._parts.with_servers:
            await service.stopService()
        # Each of the next six calls makes one kind of blocking query or stream end.
        self.leaves.stopService()
        self.cache.close()
        self.delegate.door.close()
        self.local.wake_watchers()
        self._local_parts.user_events.wake()
        self._serving.introspection.end()
        await self.listeners.finish()  # waits for the HTTP responses
        # A server also waits for its responses to other agents, unless a leave has already allowed time for them.
        if not self.leaving.has_started:
            await self.delegate.finish()
        self._requests.coalescer.close()
        await super().stopService()
