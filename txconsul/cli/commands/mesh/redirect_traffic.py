"""C{txconsul connect redirect-traffic}: send a service's connections through its transparent proxy."""

from __future__ import annotations

import re
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.mesh.firewall import Firewall
from txconsul.cli.commands.mesh.own_agent import OwnAgent, wants_dual_stack
from txconsul.cli.commands.mesh.redirection_rules import IPNetwork, Redirection, Span
from txconsul.cli.http_flags import CLIENT_FLAGS, TENANCY_FLAGS
from txconsul.connect.proxy_listeners import OUTBOUND_PORT
from txconsul.language.go.flags import BOOL, INT, LIST, STRING, Flag
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.codec.apipath import api_path
from txconsul.records.weak_decode import read_value

_UID_MAX = 2**32 - 2
_SPAN = re.compile(r"([0-9]{1,10})(?:[-:]([0-9]{1,10}))?")
#: The settings of a proxy with addresses that are reached without a certificate.
_METRICS_ADDRESSES = ("envoy_prometheus_bind_addr", "envoy_stats_bind_addr")
_REPEATED = " May be given several times."


class _ProxyPorts(NamedTuple):
    """@ivar exposed: where the proxy listens for clients outside the mesh."""

    inbound: int
    outbound: int
    exposed: tuple[int, ...] = ()


@command(
    Flag("proxy-uid", STRING, "ID or name of the `user` that runs the proxy. Its connections are not redirected."),
    Flag("proxy-id", STRING, "ID of the proxy's registration, which has its ports."),
    Flag("node-name", STRING, "Find -proxy-id on this node of the catalog, where there are no client agents."),
    Flag("proxy-inbound-port", INT, "Port of the proxy's public listener, instead of -proxy-id."),
    Flag("proxy-outbound-port", INT, "Port of its outbound listener, instead of -proxy-id.", default=OUTBOUND_PORT),
    Flag("consul-dns-ip", STRING, "Send all DNS queries to this IP `address`."),
    Flag("consul-dns-port", INT, "Send only the queries for port 53 of -consul-dns-ip, or of loopback, to this port."),
    Flag("exclude-inbound-port", LIST, "Inbound `port`, or range such as 80:90, that is not redirected." + _REPEATED),
    Flag("exclude-outbound-port", LIST, "Outbound `port`, or range, that is not redirected." + _REPEATED),
    Flag("exclude-outbound-cidr", LIST, "IP `network` to which connections are not redirected." + _REPEATED),
    Flag("exclude-uid", LIST, "Another `user` whose connections are not redirected." + _REPEATED),
    Flag("netns", STRING, "`path` of the network namespace that gets the rules, such as /var/run/netns/web."),
    Flag("firewall", STRING, "iptables or nftables. By default iptables if it is installed, otherwise nftables."),
    Flag("dry-run", BOOL, "Show the rules, and change nothing."),
    *CLIENT_FLAGS,
    *TENANCY_FLAGS,
    arguments=0,
)
def run(call: Call) -> None:
    """
    Usage: txconsul connect redirect-traffic [options]

      Adds firewall rules that send all inbound and outbound TCP connections of a
      network namespace through a transparent proxy. They replace those of an
      earlier run. This needs root, and iptables or nft. IPv6 is redirected too
      if the agent's bind_addr is IPv6, or with CONSUL_DUAL_STACK=true.

          $ txconsul connect redirect-traffic -proxy-uid 99 -proxy-id web-proxy
          $ txconsul connect redirect-traffic -proxy-uid 99 \\
              -proxy-inbound-port 20000
    """
    if not sys.platform.startswith("linux"):
        raise Failed("txconsul connect redirect-traffic needs Linux, whose firewall it sets.")
    flags = call.flags
    with failing("==> Failed to create configuration to apply traffic redirection rules", Failed, ValueError):
        redirection = _redirection(call)
    with failing("==> Error setting up traffic redirection rules", Failed):
        firewall = Firewall(flags["firewall"], flags["netns"], call.environment)
        if flags["dry-run"]:
            call.print(firewall.script(redirection).rstrip())
            return
        firewall.apply(redirection)
    if not redirection.dual_stack and firewall.has_ipv6():
        call.print_error("Warning: the network namespace has an IPv6 address. Connections by IPv6 bypass the proxy")
    call.print("    Successfully applied traffic redirection rules")


def _redirection(call: Call) -> Redirection:
    """Read the redirection from the flags and the registration. @raise ValueError: one has an invalid value."""
    flags = call.flags
    call.required_flag("proxy-uid", "-proxy-uid is required")

    def one[T](flag: str, parse: Callable[[str], T], text: object = None) -> T:
        with failing(f"-{flag}", ValueError):
            return parse(str(flags[flag] if text is None else text))

    def each[T](flag: str, parse: Callable[[str], T]) -> list[T]:
        return [one(flag, parse, text) for text in flags[flag]]

    ports, registration = _proxy_ports(call)
    dns_address = one("consul-dns-ip", _address) if flags["consul-dns-ip"] else None
    exposed_ports = [Span(port, port) for port in ports.exposed]
    networks = [network for group in each("exclude-outbound-cidr", _networks) for network in group]
    return Redirection(
        proxy_uid=one("proxy-uid", _uids),
        inbound_port=ports.inbound,
        outbound_port=ports.outbound,
        dns_address=dns_address,
        dns_port=_port("-consul-dns-port", flags["consul-dns-port"]) if flags["consul-dns-port"] else 0,
        excluded_inbound_ports=tuple(dict.fromkeys([*exposed_ports, *each("exclude-inbound-port", _ports)])),
        excluded_outbound_ports=tuple(each("exclude-outbound-port", _ports)),
        excluded_networks=tuple(networks),
        excluded_uids=tuple(each("exclude-uid", _uids)),
        dual_stack=isinstance(dns_address, IPv6Address) or _is_dual_stack(call, registration),
    )


def _is_dual_stack(call: Call, registration: dict[str, Any]) -> bool:
    """Without C{-proxy-id}, the command needs no agent, so it only asks one that the user has named."""
    if registration or call.flags["http-addr"] or call.environment.get("CONSUL_HTTP_ADDR"):
        return OwnAgent(call).is_dual_stack(registration)
    return wants_dual_stack(call)


# ---- the proxy's ports ----


def _proxy_ports(call: Call) -> tuple[_ProxyPorts, dict[str, Any]]:
    """Return the proxy's ports and its registration. Without C{-proxy-id}, use the flags and an empty registration."""
    flags = call.flags
    id, node = flags["proxy-id"], flags["node-name"]
    inbound, outbound = flags["proxy-inbound-port"], flags["proxy-outbound-port"]
    if not id:
        if not inbound:
            raise Failed("either -proxy-id or -proxy-inbound-port are required")
        if node:
            raise Failed("-node-name needs -proxy-id")
        return _ProxyPorts(
            _port("-proxy-inbound-port", inbound), _port("-proxy-outbound-port", outbound or OUTBOUND_PORT)
        ), {}
    if inbound or outbound != OUTBOUND_PORT:
        raise Failed(
            "-proxy-inbound-port or -proxy-outbound-port cannot be provided together with -proxy-id: "
            "the registration has these ports"
        )
    client = call.client()
    service = _in_catalog(client, node, id) if node else _at_agent(client, id)
    if service.get("Kind") != "connect-proxy":
        raise Failed(f"service {id} is not a proxy service")
    proxy = service.get("Proxy") or {}
    config = settings(proxy.get("Config"))
    exposed = [_port(name, str(config[name]).rpartition(":")[2]) for name in _METRICS_ADDRESSES if config.get(name)]
    expose = proxy.get("Expose") or {}
    exposed += [
        _port("ListenerPort", path["ListenerPort"]) for path in expose.get("Paths") or () if path.get("ListenerPort")
    ]
    if expose.get("Checks") and not node:  # only agents have such checks
        exposed += _exposed_check_ports(client, proxy.get("DestinationServiceName", ""))
    bind_port = config.get("bind_port")
    with suppress(ValueError):  # it is reported below
        bind_port = read_value(int, bind_port)
    outbound = (proxy.get("TransparentProxy") or {}).get("OutboundListenerPort") or OUTBOUND_PORT
    return _ProxyPorts(
        _port(f"the port of {id}", service.get("Port", 0)) if bind_port == 0 else _port("bind_port", bind_port),
        _port("OutboundListenerPort", outbound),
        tuple(exposed),
    ), service


def _at_agent(client: APIClient, id: str) -> dict[str, Any]:
    error_prefix = "failed to fetch proxy service from Consul Agent"
    return client.call("GET", api_path("/v1/agent/service", id), error_prefix=error_prefix).fields()


def _in_catalog(client: APIClient, node: str, id: str) -> dict[str, Any]:
    response = client.call(
        "GET",
        api_path("/v1/catalog/node-services", node),
        {"filter": f"ID == {quote(id)}", "merge-central-config": ""},
        error_prefix="failed to fetch proxy service from Consul",
    )
    services: list[dict[str, Any]] = (response.json() or {}).get("Services") or []
    if not services:
        raise Failed(f"proxy service with ID {quote(id)} not found on node {quote(node)}")
    return services[0]


def _exposed_check_ports(client: APIClient, service: str) -> Iterator[int]:
    checks = client.call("GET", "/v1/agent/checks", error_prefix="failed to fetch checks from Consul Agent").fields()
    for check in checks.values():
        if check.get("ServiceName") == service and check.get("ExposedPort"):
            yield _port("ExposedPort", check["ExposedPort"])


# ---- values, as iptables accepts them ----


def _port(what: str, value: object) -> int:
    """One port, from a number or a string. @param what: names the value in the error."""
    match = re.fullmatch(r"([0-9]{1,5})(\.0)?", str(value))
    if match is None or not 0 < int(match[1]) <= PORT_MAX:
        raise ValueError(f"{what}: {value!r} is not a port from 1 to {PORT_MAX}")
    return int(match[1])


def _span(text: str, highest: int) -> Span | None:
    """Parse a number or a range of numbers up to C{highest}. Return None if the text is neither, such as a name."""
    match = _SPAN.fullmatch(text)
    if match is None:
        return None
    span = Span(int(match[1]), int(match[2] or match[1]))
    if not span.first <= span.last <= highest:
        raise ValueError(f"{text} is not a number or an ascending range up to {highest}")
    return span


def _ports(text: str) -> Span:
    """A port, a range, or a name in /etc/services."""
    if span := _span(text, PORT_MAX):
        return span
    try:
        port = socket.getservbyname(text, "tcp")
    except OSError:
        raise ValueError(f"{text!r} is not a port or a range of ports") from None
    return Span(port, port)


def _uids(text: str) -> Span:
    """A user's ID or name, or a range of IDs."""
    from pwd import getpwnam  # type: ignore[attr-defined]  # only Linux comes here

    if span := _span(text, _UID_MAX):
        return span
    try:
        uid = getpwnam(text).pw_uid
    except KeyError:
        raise ValueError(f"there is no user {text!r}") from None
    return Span(uid, uid)


def _address(text: str) -> IPv4Address | IPv6Address:
    try:
        return ip_address(_without_zone(text))
    except ValueError:
        raise ValueError(f"{text!r} is not an IP address") from None


def _without_zone(text: str) -> str:
    """The zone of an IPv6 address may be any text, which must not reach a script. @raise ValueError: there is one."""
    if "%" in text:
        raise ValueError(text)
    return text


def _networks(text: str) -> list[IPNetwork]:
    """Parse networks, addresses or host names with commas between them. A name stands for its present addresses."""
    networks: list[IPNetwork] = []
    for part in text.split(","):
        try:
            if re.fullmatch(r"[A-Za-z][\w.-]*", part):
                resolved = socket.getaddrinfo(part, None, type=socket.SOCK_STREAM)
                networks += dict.fromkeys(ip_network(_without_zone(str(result[4][0]))) for result in resolved)
            else:
                networks.append(ip_network(_without_zone(part), strict=False))
        except ValueError, OSError:
            raise ValueError(f"{part!r} is not an IP network, or the name of a host with an address") from None
    return networks
