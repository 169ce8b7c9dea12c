"""The settings C{addresses.*}: IP addresses, Unix sockets, and Twisted's endpoint strings."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

import msgspec

from txconsul.configuration.addresses import Expander, ListenAddress, escape_endpoint, parse_address
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.sections.agent import PortsSection
from txconsul.language.host_port import PORT_MAX
from txconsul.records.operator.client_problems import ADDRESS_NOT_FOUND

_LISTENERS = ("dns", "http", "https", "grpc", "grpc_tls")
_ON_BY_DEFAULT = ("dns", "http")
_PROXIED = "haproxy:"
#: The parameters of the kinds that the agent opens itself, in Twisted's order. The first one is required.
_PARAMETERS = {
    "tcp": ("port", "interface", "backlog"),
    "tcp6": ("port", "backlog", "interface"),
    "unix": ("address", "mode", "backlog", "lockfile"),
    "systemd": ("domain", "index", "name"),
}
_PATTERNS = {
    "port": "[0-9]+",
    "backlog": "[0-9]+",
    "index": "0|[1-9][0-9]*",
    "mode": "[0-7]{1,4}",
    "lockfile": "[01]",
    "domain": "INET|INET6|UNIX",
    "interface": ".*",
}


def build_listen_addresses(
    values: MergedValues,
    expander: Expander,
    ports: PortsSection,
    clients: Sequence[str],
    own_hosts: Mapping[str, Sequence[str]],
) -> tuple[PortsSection, dict[str, tuple[ListenAddress, ...]]]:
    """
    Return the ports, and the addresses of each listener by the name of their field.

    A port that is not set is taken from an endpoint string where possible, since it is advertised.

    @param clients: the hosts of C{client_addr}.
    @param own_hosts: those that replace them for some listeners.
    """
    fields: dict[str, tuple[ListenAddress, ...]] = {}
    key_by_endpoint: dict[str, str] = {}
    for name in _LISTENERS:
        key, port_key, port = f"addresses.{name}", f"ports.{name}", getattr(ports, name)
        own_addresses = _parse_setting(key, values, expander)
        configured = own_addresses or [ListenAddress(host) for host in own_hosts.get(name, clients)]
        is_port_set = values.is_configured(port_key) or (port <= 0 and name in _ON_BY_DEFAULT)
        addresses = tuple(
            address if address.description or address.is_unix else ListenAddress(address.host, port)
            for address in configured
            if port > 0 or (address.description and not is_port_set)
        )
        fields[f"{name}_addresses"] = addresses
        values.warn_if(
            addresses and not own_addresses and "{{" in values.string(key),
            f"{key}: its template finds no address, so the listener opens at {', '.join(map(str, addresses))} instead",
            ADDRESS_NOT_FOUND,
        )
        endpoints = [address for address in configured if address.description]
        if not endpoints:
            continue
        values.warn_if(not addresses, f"{key} has no effect, because {port_key} turns the listener off")
        values.warn_if(0 < len(addresses) < len(configured), f"{key}: its plain addresses need {port_key}")
        for address in addresses:
            other = key_by_endpoint.get(address.endpoint())
            values.refuse_if(other, f"{key}: {address} is already configured in {other}", key)
            key_by_endpoint[address.endpoint()] = key
        reachable_ports = [address.port for address in addresses if address.port and not address.is_proxied]
        if not is_port_set and reachable_ports and port not in reachable_ports:
            ports = msgspec.structs.replace(ports, **{name: reachable_ports[0]})
        values.warn_if(
            name.startswith("grpc") and addresses and getattr(ports, name) <= 0,
            f"{key} has no port to advertise: set {port_key} to the port at which clients connect",
        )
    return ports, fields


def _parse_setting(key: str, values: MergedValues, expander: Expander) -> list[ListenAddress]:
    addresses = []
    for word in expander.words(key, values.get(key)):
        try:
            address = parse_address(word) or parse_endpoint(word)
        except ValueError as error:
            expander.errors.append(f"{key}: invalid endpoint string {ListenAddress(description=word)}: {error}")
            return []
        if address is None:
            expander.errors.append(f"{key}: invalid ip address: {ListenAddress(description=word)}")
            return []
        addresses.append(address)
    return addresses


def parse_endpoint(text: str) -> ListenAddress | None:
    """
    Parse an endpoint string; None if the text is of no known kind. The arguments of a plugin's kind are not validated.

    @raise ValueError: it is invalid.

    >>> parse_endpoint("haproxy:tcp:8500:127.0.0.1")
    Address(host='127.0.0.1', port=8500, path='', description='tcp:8500:interface=127.0.0.1', is_proxied=True)
    """
    from txconsul.language.endpoint_strings import parse_description

    is_proxied = text.lower().startswith(_PROXIED)
    description = text[len(_PROXIED) :] if is_proxied else text
    kind, positional, named = parse_description(description)
    kind = kind.lower()
    if kind in _PARAMETERS:
        return _built_in_address(kind, _bind_arguments(kind, positional, named), is_proxied)
    # Inside another kind, Twisted's own wrapper would read the header, and believe every sender.
    if _PROXIED in re.sub(r"\\", "", description.lower()):
        raise ValueError("haproxy: must be at the start, and only there")
    if ":" in description and _is_installed(kind):
        return ListenAddress(description=description, is_proxied=is_proxied)
    if is_proxied:
        raise ValueError("haproxy: must be followed by a known kind, such as tcp:, unix: or systemd:")
    return None


def _is_installed(kind: str) -> bool:
    from twisted.internet.interfaces import IStreamServerEndpointStringParser
    from twisted.plugin import getPlugins

    return kind == "ssl" or any(
        parser.prefix.lower() == kind for parser in getPlugins(IStreamServerEndpointStringParser)
    )


def _bind_arguments(kind: str, positional: Sequence[str], named: Mapping[str, str]) -> dict[str, str]:
    """Give all arguments their names, in the order of the parameters, and validate them."""
    parameters = _PARAMETERS[kind]
    arguments = dict(zip(parameters, positional, strict=False))
    if len(positional) > len(parameters) or arguments.keys() & named.keys():
        raise ValueError("too many arguments; a colon in a value needs a backslash before it")
    arguments.update(named)
    for name, value in arguments.items():
        if name not in parameters:
            raise ValueError(f"unknown argument {name!r}; {kind}: has {', '.join(parameters)}")
        if not re.fullmatch(_PATTERNS.get(name, ".+"), value):
            raise ValueError(f"invalid {name} {value!r}")
    if parameters[0] not in arguments:
        raise ValueError(f"{parameters[0]} is missing")
    return {name: arguments[name] for name in parameters if name in arguments}


def _built_in_address(kind: str, arguments: Mapping[str, str], is_proxied: bool) -> ListenAddress:
    """Build the address of a tcp, tcp6, unix or systemd endpoint, with its string in one form for every network."""
    words = [
        escape_endpoint(value) if name in ("port", "address") else f"{name}={escape_endpoint(value)}"
        for name, value in arguments.items()
    ]
    description = ":".join([kind, *words])
    if kind == "systemd":
        if ("index" in arguments) == ("name" in arguments):
            raise ValueError("it needs either index or name")
        return ListenAddress(description=description, is_proxied=is_proxied)
    if kind == "unix":
        if arguments["address"] == "//":
            raise ValueError("the path is missing")
        return ListenAddress(path=arguments["address"], description=description, is_proxied=is_proxied)
    port = int(arguments["port"])
    if not 0 < port <= PORT_MAX:
        raise ValueError(f"invalid port {port}")
    if kind == "tcp6" and arguments.get("interface") == "":
        raise ValueError("invalid interface ''")
    host = arguments.get("interface") or ("::" if kind == "tcp6" else "0.0.0.0")
    return ListenAddress(host, port, description=description, is_proxied=is_proxied)


def datagram_addresses(streams: Sequence[ListenAddress], clients: Sequence[str], port: int) -> list[ListenAddress]:
    """
    Where DNS listens for UDP: at C{ports.dns} on the hosts of its TCP addresses, or of C{client_addr} if none has one.
    """
    hosts = [address.host for address in streams if address.host] or (clients if streams else ())
    return [ListenAddress(host, port) for host in dict.fromkeys(hosts)]
