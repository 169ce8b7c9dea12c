"""
The builder of all listeners.

Source: Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.connect.proxies.envoy_protobuf import LISTENER, Message
from txconsul.connect.proxy_listeners import bound_hosts
from txconsul.features.envoy.resources.access_logs import listener_access_logs
from txconsul.features.envoy.resources.builders.addresses import address as socket_address
from txconsul.features.envoy.resources.builders.addresses import is_ip
from txconsul.features.envoy.resources.builders.filters import envoy_filter
from txconsul.features.envoy.resources.call_log import CallLog
from txconsul.features.envoy.resources.output import Output
from txconsul.language.host_port import PORT_MAX

#: Lets the server name (SNI) select the filter chain.
TLS_INSPECTOR = envoy_filter("listener.tls_inspector", "TlsInspector")


def add_listener(
    out: Output,
    prefix: str,
    address: Message,
    chains: Sequence[Message],
    direction: str | None = None,
    *,
    listener_filters: Sequence[Message] = (),
    default_chain: Message | None = None,
    exact_balance: bool = False,
    authorizes: bool = False,
    call_log: CallLog | None = None,
) -> None:
    """
    Add a listener. One with an invalid address stays closed, because Envoy would refuse the others with it.

    @param prefix: of its name, which ends with the address.
    @param chains: Envoy's C{FilterChain}s; C{default_chain}: for connections that none of them matches.
    @param exact_balance: whether Envoy's threads get equal numbers of connections.
    @param authorizes: whether it applies intentions.
    """
    name, socket = listener_name(prefix, address), address.get("socket_address")
    hosts = bound_hosts(socket["address"]) if socket else ()
    if socket and not is_ip(hosts[0]):
        out.closed(name, f"{socket['address']} is no IP address")
    elif socket and not 0 < socket["port_value"] <= PORT_MAX:
        out.closed(name, f"there is no port {socket['port_value']}")
    else:
        main_address, *others = [socket_address(host, socket["port_value"]) for host in hosts] if socket else [address]
        message: Message = {
            "name": name,
            "address": main_address,
            "additional_addresses": [{"address": other} for other in others],
            "filter_chains": [*chains],
            "default_filter_chain": default_chain,
            "listener_filters": [*listener_filters],
            "traffic_direction": direction,
            "access_log": listener_access_logs(out.options.access_logs) + ([call_log.access_log()] if call_log else []),
            "connection_balance_config": {"exact_balance": {}} if exact_balance else None,
        }
        out.add(LISTENER, message if authorizes else with_mark_in_metadata(out, message), authorizes=authorizes)


def with_mark_in_metadata(out: Output, listener: Message) -> Message:
    """
    Return a listener with the closing mark, if there is one. One with intentions has it in the name of its roots.

    Any change outside the filter chains drains them all, and so ends calls to an instance with a stolen certificate.
    """
    if not out.options.closing_mark:
        return listener
    metadata, mark = listener.get("metadata", {}), {"txconsul": {"closing_mark": str(out.options.closing_mark)}}
    return {**listener, "metadata": {**metadata, "filter_metadata": {**metadata.get("filter_metadata", {}), **mark}}}


def listener_name(prefix: str, address: Message) -> str:
    """The name of a listener."""
    socket = address.get("socket_address")
    if not socket:
        return f"{prefix}:{address['pipe']['path']}"
    return f"{prefix}:{bound_hosts(socket['address'])[0]}:{socket['port_value']}"


def usable_server_names(names: Iterable[str]) -> list[str]:
    """
    The server names that can select a filter chain, sorted. Envoy rejects wildcards, and names that differ only in
    case; of these, one in lower case is preferred.
    """
    return sorted({name.lower(): name for name in sorted(names) if "*" not in name}.values())
