"""
The state from which a proxy's configuration is computed. Each kind adds its own, in
L{txconsul.features.envoy.resources.kinds}.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.basics.steps import Steps
from txconsul.connect.ca.root_records import active_closing_mark
from txconsul.connect.proxies.admin_address import AdminAddress, admin_address
from txconsul.connect.proxies.proxy_config import ProxySettings, proxy_settings, unused_timeouts
from txconsul.features.envoy.resources.access_logs import usable_access_logs
from txconsul.features.envoy.resources.builders.inbound import Inbound, add_rules_of_old_chain
from txconsul.features.envoy.resources.builders.intention_filters import add_later_denies, chains_by_service
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.call_log import CallLog
from txconsul.features.envoy.resources.envoy_json import NOT_INSTALLED, EnvoyAPI
from txconsul.features.envoy.resources.extensions.preparing import customized_options
from txconsul.features.envoy.resources.extensions.versions import satisfies
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.resources.proxy_options import ProxyOptions
from txconsul.records.base import Record
from txconsul.records.catalog.services import ExposePath, NodeService
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.rate_limits import InstanceLevelRateLimits
from txconsul.records.mesh.certificate_requests import IndexedCARoots

#: The most old filter chains of one service that get new rules. Any others keep theirs until they have drained.
OLD_CHAINS_MAX = 64
#: The versions of Envoy with which C{sourced_metadata} is tested. One that lacks it would reject the listener.
_WITH_SOURCED_METADATA = ">= 1.36"


class Proxy(Record, frozen=True):
    """
    What is known about every kind of proxy.

    @ivar service: its registration, merged with config entries.
    @ivar lacks_defaults: whether these entries are unknown. They may restrict access.
    @ivar rate_limits: those of its C{service-defaults}.
    @ivar check_paths: the checks that its agent sends through it; None if it is only in the catalog.
    @ivar agent_address: the address that this agent advertises.
    @ivar envoy_version: empty if it is unknown.
    @ivar admin: the address of Envoy's admin interface; None if it is unknown.
    @ivar reserved_hosts: those of a gateway that its certificate cannot have.
    @ivar call_log: by which it reports its callers, if it does.
    """

    service: NodeService
    lacks_defaults: bool
    settings: ProxySettings
    roots: IndexedCARoots
    options: ProxyOptions
    admin: AdminAddress | None
    rate_limits: InstanceLevelRateLimits = InstanceLevelRateLimits()
    check_paths: tuple[ExposePath, ...] | None = None
    agent_address: str = ""
    envoy_version: str = ""
    reserved_hosts: frozenset[str] = frozenset()
    call_log: CallLog | None = None


def make_proxy(
    service: NodeService,
    roots: IndexedCARoots,
    mesh: MeshConfigEntry,
    datacenter: str,
    default_allow: bool,
    admin_text: str,
    lacks_defaults: bool = False,
    envoy_api: EnvoyAPI = NOT_INSTALLED,
    envoy_version: str = "",
    dual_stack: bool = False,
) -> Proxy:
    """Parse the settings of a registration. @param admin_text: the admin interface's address, from Envoy."""
    settings = proxy_settings(service.proxy.config)
    admin = admin_address(admin_text, service.kind)
    if service.kind != "connect-proxy":  # sidecars share what they build from equal settings
        settings = settings._replace(gateway=settings.gateway._replace(admin=admin))
    options = ProxyOptions(
        trust_domain=roots.trust_domain,
        datacenter=datacenter,
        default_allow=default_allow,
        mesh=mesh,
        fetch_timeout=settings.fetch_timeout,
        max_request_headers_kb=settings.max_request_headers_kb,
        long_idle_timeout=settings.long_idle_timeout,
        access_logs=usable_access_logs(service.proxy.access_logs)[0],
        envoy_api=envoy_api,
        dual_stack=dual_stack,
        has_sourced_metadata=bool(envoy_version) and satisfies(envoy_version, _WITH_SOURCED_METADATA),
        closing_mark=active_closing_mark(roots.roots),
    )
    return Proxy(
        service=service,
        lacks_defaults=lacks_defaults,
        settings=settings,
        roots=roots,
        options=options,
        admin=admin,
        envoy_version=envoy_version,
    )


class ConfigSnapshot(Record, frozen=True):
    """The complete state of a proxy; a subclass for each kind."""

    proxy: Proxy

    def build(self, out: Output) -> Steps[None]:
        """Add the resources. This runs at each update, so all real work belongs in parts."""
        raise NotImplementedError

    def routings(self) -> Sequence[UpstreamRouting]:
        """The upstreams that extensions can name."""
        return ()

    def lacks_intentions(self) -> bool:
        """Whether a listener is closed because its intentions are unknown."""
        return False

    def inbound(self, out: Output, service: str) -> Inbound | None:
        """
        Return who may connect to a service; None if the proxy does not serve it.

        @param service: empty for that of a sidecar.
        """
        return None

    def configure_old_chains(self, out: Output, names: Iterable[str]) -> Steps[None]:
        """
        Add the rules for the filter chains that Envoy still drains. A service that is no longer served needs none,
        since its cluster is removed.

        @param names: of the rules to which Envoy subscribes, and which L{configure} has not added.
        """
        for service, chains in chains_by_service(names).items():
            if (inbound := self.inbound(out, service)) is None:
                continue
            for chain in chains[:OLD_CHAINS_MAX]:
                yield
                part = chain.resource_name("the old filter chain ")
                if not out.part(add_rules_of_old_chain, part, chain, inbound):
                    out.part(add_later_denies, part, chain)

    def configure(self, out: Output) -> Steps[None]:
        """Add the resources, and name the settings that have no effect."""
        proxy = self.proxy.service.proxy
        if self.proxy.rate_limits.is_set and self.proxy.service.kind != "connect-proxy":
            out.missing("RateLimits have no effect at a gateway")
        for name in self.proxy.settings.unused:
            out.missing(f"Config.{name} is not supported")
        for name in unused_timeouts(self.proxy.settings, self.proxy.service.kind):
            out.missing(f"Config.{name} has no effect for the kind {self.proxy.service.kind}")
        for problem in self.proxy.settings.problems:
            out.problem(f"Config.{problem}")
        for host in sorted(self.proxy.reserved_hosts):
            out.problem(f"the host {host} is left out of the gateway's certificate: it covers the name of a server")
        if problem := usable_access_logs(proxy.access_logs)[1]:
            out.problem(problem)
        if proxy.expose.checks and self.proxy.check_paths is None:
            out.missing("Expose.Checks has no effect, because no agent runs this proxy's checks")
        service, settings = self.proxy.service, self.proxy.settings
        if proxy.envoy_extensions or settings.tracing_json is not None:
            arguments = (service.kind, proxy.envoy_extensions or (), settings, self.proxy.envoy_version)
            options = out.part(customized_options, "the configuration", *arguments, self.routings())
            if options is None:
                return
            out.options = options
        yield from self.build(out)
