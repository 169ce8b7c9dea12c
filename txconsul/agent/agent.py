"""The life of an agent, server or client: its start, its reloads and its stop."""

from __future__ import annotations

from functools import cached_property

import msgspec
from twisted.internet.defer import Deferred, DeferredList
from twisted.python.failure import Failure

from txconsul import CONSUL_VERSION, __version__
from txconsul.agent import reloading
from txconsul.agent.catalog_sync import registration_of
from txconsul.agent.configuration.agent_configuration import AgentConfiguration
from txconsul.agent.introspection.agent_self import agent_info
from txconsul.agent.joining.retry_join_setup import configured_joins
from txconsul.agent.logs.file import LogFile
from txconsul.agent.parts import AgentParts
from txconsul.agent.requests.cache_settings import fetch_limits
from txconsul.agent.watches.watch_definitions import configured_watches
from txconsul.storage.disk_thread import Worker


def reopen_log(log_file: LogFile | None, worker: Worker) -> None:
    """Reopen C{log_file}, which may have been moved. An error is logged."""
    if log_file is not None:
        worker.run(log_file.reopen).addErrback(
            lambda failure: Agent._log.error("Cannot reopen log_file: error={error}", error=failure.value)
        )


class Agent(AgentParts):
    """One agent, as a Twisted service. See L{AgentParts} for its arguments and attributes."""

    _is_stopping = False

    @cached_property
    def listening(self) -> Deferred[None]:
        """Fires when all ports are open."""
        return Deferred()

    @cached_property
    def ready(self) -> Deferred[object]:
        """Fires when all ports are open, and a server knows a leader or a client has found a server."""
        return DeferredList([self.listening, self.delegate.ready])  # type: ignore[return-value]

    # ---- reloading ----

    def hang_up(self, log_file: LogFile | None) -> None:
        """Handle SIGHUP. Logs that were moved are reopened first, since the reload may fail."""
        if self.running:
            reopen_log(log_file, self._stores.configuration)
        self._auditing.reopen()
        self.reloading.hang_up()

    def _reloadable(self) -> list[reloading.Part]:
        parts = [
            # This comes first, since a definition may still be refused when it is applied.
            reloading.at_once(
                lambda configuration: self._registrations.reload_in_steps(configuration.services, configuration.checks)
            ),
            self.tls.prepare,
            self._check_identities,
            self._configured_watches,
            reloading.at_once(lambda configuration: self.cache.limit(fetch_limits(configuration))),
            reloading.at_once(self._cache_budget.change),
            reloading.at_once(self.routing.change),
            reloading.metric_rules(self._telemetry),
            reloading.check_output(self.local),
            *self.delegate.reloadable(),
            reloading.at_once(self._change_node_meta),
            reloading.at_once(lambda configuration: self.tokens.configure(configuration.acl.tokens)),
            *self.listeners.reloadable(),
        ]
        if self._change_log_level is not None:
            parts.append(reloading.log_level(self._change_log_level))
        return parts

    def _configured_watches(self, configuration: AgentConfiguration) -> reloading.Change:
        watches = configured_watches(configuration.watches)
        return lambda: self._watchers.change(watches)

    def _change_node_meta(self, configuration: AgentConfiguration) -> None:
        if configuration.node_meta != self._configuration.node_meta:
            now = self._configuration = msgspec.structs.replace(self._configuration, node_meta=configuration.node_meta)
            self._introspection.info = agent_info(now, self._stores.node_id)
            self.catalog.change(registration_of(now, self._stores.node_id))

    # ---- starting and stopping ----

    def startService(self) -> None:
        """
        Join the gossip pools, start services and checks, open the ports, and only then write to the catalog. An error
        ends the agent.
        """
        try:
            self._start()
        except Exception:
            self._failed(Failure())

    def _start(self) -> None:
        configuration = self._configuration
        self._network.divide(self._environment.begin())
        self._pid_file.write()
        for warning in configuration.warnings:
            self._log.warn("{text}", text=warning)
        self._log.info(
            "Starting txconsul {version} (speaks Consul {consul}): node={node} id={id} datacenter={dc} data={data}",
            version=__version__,
            consul=CONSUL_VERSION,
            node=configuration.node_name,
            id=self._stores.node_id,
            dc=configuration.datacenter,
            data=configuration.data_dir or "in memory",
        )
        super().startService()
        self.delegate.ready.addCallback(self._servers_ready)
        DeferredList([self.delegate.ready, self._loaded]).addCallback(self._write_to_catalog)
        Deferred.fromCoroutine(self._open()).addErrback(self._failed)

    async def _open(self) -> None:
        if not self._configuration.telemetry.retry_failed_connection:
            await self._telemetry.connect()
        await self.pools.when_open()
        if self._certificate is not None:
            await self._certificate.first
        if self._is_stopping:
            return
        configuration = self.reloading.current
        self._registrations.load(configuration.services, configuration.checks)
        self._loaded.callback(None)
        await self.listeners.open()
        self._cache_budget.measure()
        if self.running:
            joins = configured_joins(
                self._configuration,
                self.pools,
                self._network,
                self._check_environment.start,
                has_leader=lambda: (
                    not configuration.server or self.pools.waits_as_replica or self.server.context.status.leader_known
                ),
                exhausted=self._failed,
            )
            joins.setServiceParent(self)
            self.listening.callback(None)

    def _servers_ready(self, _: object) -> None:
        if not self._configuration.retry_join:  # otherwise that calls this
            self._notify_ready()

    def _write_to_catalog(self, _: object) -> None:
        if self.running and not self.leaving.has_started:
            self._watchers.setServiceParent(self)
            self.catalog.setServiceParent(self)

    def leave_at(self, signal_number: int) -> Deferred[None] | None:
        """See L{GracefulLeave.leave_at<txconsul.agent.graceful_leave.GracefulLeave.leave_at>}."""
        return self.leaving.leave_at(signal_number)

    def stopService(self) -> Deferred[None]:
        """Close the ports, finish the requests under way, and close everything else."""
        self._is_stopping = True
        self._environment.notify("STOPPING=1")
        self._log.info("Stopping")
        return Deferred.fromCoroutine(self._stop())

    async def _stop(self) -> None:
        self.reloading.stop()
        try:
            if self.running:
                await self._stop_parts()
            await self._file_writer.flush()
            if self._received is not None:
                await self._received.flush()
        finally:
            await self._stores.close()
        self._log.info("Stopped")

    async def _stop_parts(self) -> None:
        await self.delegate.hand_over()
        await self.listeners.close()
        self._watchers.stopService()
        self.leaves.stopService()
        self.cache.close()
        self.delegate.door.close()
        self.local.wake_watchers()
        self._user_events.wake()
        self._introspection.end()
        await self.listeners.finish()
        if not self.leaving.has_started:  # a leave has already given the other agents time
            await self.delegate.finish()
        self._coalescer.close()
        await super().stopService()
        self._pid_file.remove()
