"""Create the DNS server from the agent's configuration."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from txconsul.agent.environment import Environment
from txconsul.agent.reloadable import Change, Part
from txconsul.api.dns.catalog_lookups import IDoor
from txconsul.api.dns.server import DNSServer
from txconsul.api.dns.settings import DNSSettings, valid_ttl
from txconsul.basics.sized_cache import Budget
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.errors import ConfigurationError
from txconsul.interfaces import INetwork
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.metrics.metrics import Metrics
from txconsul.net.host_names import datagram_address
from txconsul.net.lookups import look_up
from txconsul.system.scheduling.load_meter import Load

#: The default port of DNS servers.
DNS_PORT = 53
#: The timeout for a C{recursor_timeout} of 0, as in Consul.
RECURSOR_SECONDS = 2.0


def recursor_address(address: str) -> tuple[str, int]:
    """
    Parse an address and port: C{HOST}, C{HOST:PORT} or C{[IPV6]:PORT}. A host name is resolved once, by the system's
    resolver.

    @raise ValueError: the port is invalid, or the host name cannot be resolved.
    """
    host, port = address, str(DNS_PORT)
    if address.startswith("["):
        host, _, rest = address[1:].partition("]")
        port = rest.removeprefix(":") or port
    elif address.count(":") == 1:
        host, _, port = address.partition(":")
    if not (port.isascii() and port.isdigit() and 0 < int(port) < 65536):
        raise ValueError(f"invalid recursor address: {address}")
    if ip := parse_ip(host):
        return str(unmapped(ip)), int(port)
    try:
        return datagram_address(look_up(host)), int(port)
    except OSError as error:
        raise ValueError(f"invalid recursor address: {address}: {error}") from error


def dns_settings(configuration: AgentConfiguration) -> DNSSettings:
    """
    Return the settings from C{dns_config} and related keys.

    @raise ValueError: a domain or a recursor is invalid.
    """
    settings = configuration.dns
    return DNSSettings(
        datacenter=configuration.datacenter,
        node_name=configuration.node_name,
        dual_stack=configuration.is_dual_stack,
        domain=configuration.domain,
        alternative=configuration.alt_domain,
        node_ttl=valid_ttl(settings.node_ttl),
        service_ttl={name: valid_ttl(ttl) for name, ttl in settings.service_ttl.items()},
        only_passing=settings.only_passing,
        node_meta_txt=settings.node_meta_txt,
        allow_stale=settings.allow_stale,
        max_stale=settings.max_stale,
        use_cache=settings.use_cache,
        cache_max_age=settings.cache_max_age,
        a_record_limit=settings.a_record_limit,
        use_weights=settings.use_weights,
        udp_answer_limit=settings.udp_answer_limit,
        enable_truncate=settings.enable_truncate,
        disable_compression=settings.disable_compression,
        translate_wan_addrs=configuration.translate_wan_addrs,
        soa_refresh=settings.soa.refresh,
        soa_retry=settings.soa.retry,
        soa_expire=settings.soa.expire,
        soa_minimum=settings.soa.min_ttl,
        recursors=tuple([recursor_address(address) for address in settings.recursors]),
        recursor_timeout=settings.recursor_timeout or RECURSOR_SECONDS,
        recursor_random=settings.recursor_strategy == "random",
    )


def dns_server(
    configuration: AgentConfiguration,
    door: IDoor,
    network: INetwork,
    metrics: Metrics,
    environment: Environment,
    budget: Budget,
    hides_all: Callable[[], bool | None],
    load: Load,
) -> DNSServer:
    """Create the DNS server, which does not listen yet."""
    return DNSServer(
        door,
        dns_settings(configuration),
        network,
        rng=environment.fork_random(),
        secret_rng=environment.random,
        now_utc=environment.now_utc,
        metrics=metrics,
        node=configuration.node_name,
        budget=budget,
        hides_all=hides_all,
        load=load,
    )


def reloadable_dns(server: DNSServer, started: AgentConfiguration) -> Part:
    """Reloads C{dns_config} and C{recursors}. Other settings stay as in C{started}."""

    def prepare(configuration: AgentConfiguration) -> Change:
        try:
            settings = dns_settings(configuration)
        except ValueError as error:
            raise ConfigurationError(str(error)) from error
        settings = replace(
            settings,
            datacenter=started.datacenter,
            node_name=started.node_name,
            translate_wan_addrs=started.translate_wan_addrs,
        )
        return lambda: server.change(settings)

    return prepare
