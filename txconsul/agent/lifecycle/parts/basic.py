"""The parts that need neither other agents nor requests."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.python.failure import Failure

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.cache.cache_settings import CacheBudget
from txconsul.agent.environment import Environment
from txconsul.agent.introspection.host_info import DiskUsage, host_gauges
from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.monitoring.gauges import runtime_gauges
from txconsul.agent.monitoring.lost_files import DataFiles, SocketFiles
from txconsul.agent.monitoring.metric_sinks import sinks_for
from txconsul.agent.monitoring.telemetry import Telemetry, metrics_for
from txconsul.agent.server.stores import Stores
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.owners import ItemOwners
from txconsul.agent.stored.unconfirmed import UnconfirmedItems
from txconsul.agent.tokens.agent_tokens import AgentTokens, token_file
from txconsul.agent.tokens.proxy_tokens import ProxyTokens
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.own_files import SECURED_AGENT_FILE
from txconsul.interfaces import INetwork
from txconsul.metrics.jobs import JobRegistry
from txconsul.records.operator.entrances import CONNECTIONS
from txconsul.storage.file_writer import FileWriter
from txconsul.system.host import CPUTimes
from txconsul.system.scheduling.query_loop import ServersBack
from txconsul.system.scheduling.timers import ReportingMultiService

if TYPE_CHECKING:
    from txconsul.agent.secure.secured_agent import SecuredAgent


class BasicParts:
    """
    What all other groups use: the agent's surroundings, its metrics, and its own state.

    @ivar parent: starts and stops the services of all groups.
    @ivar configuration: that of the start. A reload does not change it.
    @ivar secured: the agent's credentials; None unless the cluster is secured.
    @ivar budget: the memory for all caches.
    @ivar stored: what a client agent keeps in its data directory for a restart without servers.
    """

    def __init__(
        self,
        parent: ReportingMultiService,
        configuration: AgentConfiguration,
        stores: Stores,
        network: INetwork,
        environment: Environment,
        failed: Callable[[Failure], object],
        secured: SecuredAgent | None,
    ) -> None:
        self.secured = secured
        self.parent = parent
        self.configuration = configuration
        self.stores = stores
        self.clock = clock = network.clock
        self.metrics = metrics = metrics_for(
            configuration.telemetry, environment.hostname, environment.now_utc(), clock.seconds
        )
        self.network = LimitedNetwork(network, configuration, metrics.entrances[CONNECTIONS])
        self.environment = environment
        self.failed = failed
        self.warnings = AgentWarnings(configuration.warning_codes)
        self.servers_back = ServersBack(clock)
        self.file_writer = FileWriter(stores.files, stores.own_directory)
        self.disk_usage = DiskUsage(configuration.data_dir, stores.files, clock)
        self.job_registry = JobRegistry(lambda: parent.jobs, clock.seconds, environment.now_utc)

        self._add_telemetry_and_file_checks()
        self.cache_budget = CacheBudget(configuration, clock, metrics)
        self.cache_budget.setServiceParent(parent)
        self.budget = self.cache_budget.budget
        self.rng = environment.fork_random()
        self.local = LocalState(configuration.check_update_interval, configuration.discard_check_output, self.rng)
        self.stored = stored = StoredItems(
            stores.cache,
            clock,
            environment.now_utc,
            configuration.datacenter,
            stores.node_id,
            configuration.cache.persist_max_age,
            is_enabled=configuration.cache.persist and not configuration.server,
        )
        stored.setServiceParent(parent)
        self.local.on_service_removed = stored.on_service_removed
        metrics.gauges(stored.gauges)
        if stored.is_enabled:
            metrics.counted("cache.stored.written_bytes", lambda: stored.bytes_written)
        file = token_file(configuration.data_dir, configuration.acl.enable_token_persistence)
        is_secondary = configuration.primary_datacenter not in ("", configuration.datacenter)
        self.tokens = AgentTokens(configuration.acl.tokens, file, self.file_writer, is_secondary=is_secondary)
        if secured is not None:
            self.tokens.use_issued(secured.tokens(configuration))
        self.proxy_tokens = ProxyTokens(lambda id: id in self.local.services and not self.local.services[id].deleted)
        self.owners = ItemOwners(self.local, self.tokens.in_use, self.proxy_tokens.has, clock)
        self.unconfirmed = UnconfirmedItems(stored, clock)
        if stored.is_enabled:
            self.local.on_service_added = self.owners.add_service
            self.owners.setServiceParent(parent)
            self.unconfirmed.setServiceParent(parent)

    def _add_telemetry_and_file_checks(self) -> None:
        configuration, stores, environment, metrics = self.configuration, self.stores, self.environment, self.metrics
        sinks = sinks_for(configuration.telemetry, self.network, configuration.plugins)
        self.telemetry = Telemetry(metrics, self.clock, environment.now_utc, environment.collector_callbacks, sinks)
        self.telemetry.setServiceParent(self.parent)
        raft_stores = (stores.log, stores.stable, stores.snapshots)
        texts = _own_texts(configuration, stores, self.secured)
        self._data_files = DataFiles(
            stores.data_directory, raft_stores, texts, stores.files, self.warnings, stores.foreign_reason
        )
        addresses = (*configuration.http_addresses, *configuration.https_addresses, *configuration.grpc_addresses)
        self._socket_files = SocketFiles([one.path for one in addresses if one.path], stores.files, self.warnings)
        self.telemetry.listen(lambda _: self.compare_files())
        metrics.gauges(lambda: runtime_gauges(self.telemetry, environment.memory_blocks))
        metrics.gauges(self.job_registry.gauges)
        if configuration.telemetry.enable_host_metrics:
            times = CPUTimes()
            metrics.gauges(lambda: host_gauges(times, self.disk_usage))

    def compare_files(self) -> None:
        """Start a background check of whether a file that the agent needs was deleted."""
        self._data_files.compare()
        self._socket_files.compare()


def _own_texts(configuration: AgentConfiguration, stores: Stores, secured: SecuredAgent | None) -> dict[str, str]:
    """Return the file from which the next start takes the agent's identity, with a text that it must contain."""
    if secured is not None:
        return {SECURED_AGENT_FILE: secured.file.private_key.splitlines()[2].lower()}  # a line without escapes in JSON
    return {} if configuration.node_id else {"node-id": stores.node_id}
