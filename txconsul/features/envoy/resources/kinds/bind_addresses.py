"""The addresses on which a proxy or a gateway listens."""

from __future__ import annotations

from txconsul.connect.proxies.proxy_config import HostPort, Invalid
from txconsul.connect.proxies.unsupported_listeners import DEFAULTS_UNKNOWN
from txconsul.connect.proxy_listeners import DUAL_ANY, bound_hosts, wildcard_host
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.output import Output
from txconsul.language.ip_addresses import ANY_IPV4, canonical_address


def default_host(proxy: Proxy) -> str:
    """The address on which a proxy listens."""
    return proxy.settings.bind_address or proxy.service.address or wildcard_host(proxy.options.dual_stack)


def gateway_addresses(out: Output, proxy: Proxy) -> dict[str, HostPort]:
    """The addresses on which a gateway listens, by name, without duplicates. Invalid ones are logged."""
    if proxy.lacks_defaults:  # they may have the gateway's addresses
        out.closed(proxy.service.service, DEFAULTS_UNKNOWN)
        return {}
    service, settings = proxy.service, proxy.settings.gateway
    addresses: dict[str, HostPort] = {}
    if settings.binds_default:
        addresses["default"] = default_host(proxy), service.port
    if settings.binds_tagged_addresses:
        addresses |= {name: (tagged.address, tagged.port) for name, tagged in (service.tagged_addresses or {}).items()}
    for name, host_port in settings.bind_addresses.items():
        if isinstance(host_port, Invalid):
            addresses.pop(name, None)
            out.closed(name, host_port.why)
        else:
            addresses[name] = host_port
    addresses = {name: (canonical_address(host), port) for name, (host, port) in addresses.items()}
    hosts = {host for host, _ in addresses.values()}
    if DUAL_ANY in hosts and not hosts.isdisjoint(bound_hosts(DUAL_ANY)):  # Envoy refuses an address twice
        addresses["default"] = ANY_IPV4, service.port
    name_by_address = {addresses[name]: name for name in sorted(addresses, reverse=True)}
    return {name: addresses[name] for name in sorted(name_by_address.values())}
