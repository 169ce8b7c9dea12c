"""The parts that run the agent's own services and checks, and write them to the catalog."""

from __future__ import annotations

from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.lifecycle.parts.cluster import ClusterParts
from txconsul.agent.lifecycle.parts.requests import RequestParts
from txconsul.agent.local.catalog_sync import CatalogSync, registration_of
from txconsul.agent.local.check_settings import check_environment, check_limits
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.agent.local.registrations import Registrations
from txconsul.agent.local.running_checks import RunningChecks
from txconsul.agent.pools.recent_user_events import UserEvents
from txconsul.agent.tokens.default_token import with_token
from txconsul.api.methods.mesh.central_config import resolve_service_config
from txconsul.language.duration import SECOND
from txconsul.records.operator.client_problems import LOST_REGISTRATION, UNSTORED_CHANGE
from txconsul.records.operator.entrances import CHECKS
from txconsul.records.query import ReadRequest


class LocalParts:
    """
    What runs on this node: services, checks, and the commands of user events.

    @ivar entries: merges config entries into the registrations of proxies.
    @ivar catalog: anti-entropy. It has no parent yet: it must not start before all services are loaded.
    """

    def __init__(self, basic: BasicParts, cluster: ClusterParts, requests: RequestParts) -> None:
        configuration, clock, local, tokens = basic.configuration, basic.clock, basic.local, basic.tokens
        datacenter, node, ports = configuration.datacenter, configuration.node_name, configuration.ports
        as_agent = with_token(requests.door, lambda: tokens.agent, configuration.acl)
        self.check_environment = check_environment(configuration, basic.network)
        self.running_checks = RunningChecks(
            local,
            with_token(requests.door, lambda: tokens.default, configuration.acl),
            self.check_environment,
            datacenter,
            basic.rng,
            check_limits(configuration),
            basic.metrics.entrances[CHECKS],
            basic.servers_back,
        )

        self.entries = entries = _service_entries(basic, requests)
        entries.setServiceParent(basic.parent)
        self.registrations = Registrations(
            node,
            local,
            self.running_checks,
            entries,
            _definition_files(basic),
            clock,
            basic.environment.now_utc,
            (ports.sidecar_min, ports.sidecar_max),
            (ports.expose_min, ports.expose_max),
            int(configuration.connect.default_deregister_critical_service_after * SECOND),
            configuration.is_dual_stack,
        )
        self.registrations.change_default_token(tokens.default)
        self.registrations.setServiceParent(basic.parent)
        self._make_catalog_sync(basic, cluster, requests)

        run_command = None
        if not configuration.disable_remote_exec:
            from txconsul.agent.remote_exec import RemoteExec

            commands = RemoteExec(
                as_agent, datacenter, node, self.check_environment.start, clock, basic.stores.configuration
            )
            commands.setServiceParent(basic.parent)
            run_command = commands.run
        leader_changed = self.catalog.anti_entropy.leader_changed
        self.user_events = UserEvents(
            node, self.registrations.services, basic.environment.new_id, leader_changed, run_command, clock.seconds
        )
        self.user_events.listen_to(cluster.pools)

    def _make_catalog_sync(self, basic: BasicParts, cluster: ClusterParts, requests: RequestParts) -> None:
        own_node = registration_of(basic.configuration, basic.stores.node_id)
        delegate = requests.delegate
        self.catalog = CatalogSync(
            basic.configuration,
            own_node,
            basic.local,
            self.entries,
            delegate.rate_limiters.own,
            delegate.context,
            delegate.register,
            cluster.pools,
            basic.tokens,
            basic.network,
            basic.rng,
        )
        self.catalog.anti_entropy.on_unreachable = basic.servers_back.report_failure
        basic.servers_back.listen(self.catalog.anti_entropy.compare_soon)
        if requests.server is not None:
            requests.server.autopilot.on_metadata_missing = self.catalog.anti_entropy.compare_soon


def _service_entries(basic: BasicParts, requests: RequestParts) -> ServiceEntries:
    configuration, tokens = basic.configuration, basic.tokens

    def keep_defaults(id: str, token: str, request: ReadRequest) -> None:
        token = token or (tokens.agent if configuration.acl.sends_tokens else "")
        requests.proxy_tokens.add(id, token, "defaults")
        requests.cache.keep_for(id, token, resolve_service_config.name, request)

    # A server has the entries itself.
    source = requests.door if configuration.server else requests.cache
    return ServiceEntries(
        with_token(source, lambda: tokens.agent, configuration.acl),
        configuration.datacenter,
        basic.clock,
        enabled=configuration.enable_central_service_config,
        keep=None if configuration.server else keep_defaults,
    )


def _definition_files(basic: BasicParts) -> DefinitionFiles:
    def warn_of_damage(is_damaged: bool) -> None:
        if is_damaged:
            basic.warnings.add(LOST_REGISTRATION, "A service or a check is missing, because its file is damaged")
        else:
            basic.warnings.remove(LOST_REGISTRATION)

    def warn_of_unstored(is_unstored: bool) -> None:
        if is_unstored:
            basic.warnings.add(UNSTORED_CHANGE, "A change of a service or a check was not stored")
        else:
            basic.warnings.remove(UNSTORED_CHANGE)

    return DefinitionFiles(basic.configuration.data_dir or None, basic.file_writer, warn_of_damage, warn_of_unstored)
