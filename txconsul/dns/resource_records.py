"""
Resource records of nodes and services.

Source: Consul's page on DNS; RFC 1464 for metadata in TXT; RFC 2782 for SRV.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from struct import Struct

from msgspec.structs import replace

from txconsul.dns.message import AAAA, ANY, NS, SRV, TXT, A, BadName, Name, Record, make_name, txt_data
from txconsul.dns.settings import DNSSettings
from txconsul.endpoints.catalog.translate_addresses import reachable_address, reachable_port
from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService, Weights
from txconsul.records.health import CRITICAL, MAINTENANCE, PASSING, WARNING

Address = IPv4Address | IPv6Address

_SRV = Struct("!3H")
_PRIORITY = 1
#: For metadata keys with this prefix, the TXT record has the value only.
_BARE = "rfc1035-"
_STATUSES = frozenset({PASSING, WARNING, CRITICAL, MAINTENANCE})
#: IDs of the checks of maintenance mode.
_NODE_MAINTENANCE, _SERVICE_MAINTENANCE = "_node_maintenance", "_service_maintenance:"
#: Query types that match addresses of both families.
_ANY_ADDRESS = frozenset({SRV, ANY, NS, TXT})


def parse_address(string: str) -> Address | None:
    """Parse an address; None for a host name. IPv4-mapped addresses become IPv4."""
    if "%" in string:
        return None
    try:
        address = ip_address(string)
    except ValueError:
        return None
    if isinstance(address, IPv6Address):
        return address.ipv4_mapped or address
    return address


def _uses_wan(settings: DNSSettings, datacenter: str) -> bool:
    """Whether to use the WAN addresses of a datacenter."""
    return settings.translate_wan_addrs and datacenter != settings.datacenter


def node_address(settings: DNSSettings, node: Node, kind: int) -> str:
    """The address of a node for a query type."""
    wan = _uses_wan(settings, node.datacenter)
    return reachable_address(node.address, node.tagged_addresses, wan, kind != AAAA, kind != A)


def service_address(settings: DNSSettings, service: NodeService, datacenter: str, kind: int) -> str:
    """The address of an instance for a query type; empty if its node's address is used."""
    tagged = service.tagged_addresses
    if not tagged:
        return service.address
    addresses = {tag: address.address for tag, address in tagged.items()}
    return reachable_address(service.address, addresses, _uses_wan(settings, datacenter), kind != AAAA, kind != A)


def service_port(settings: DNSSettings, service: NodeService, datacenter: str) -> int:
    """The port of an instance, which can differ for other datacenters."""
    return reachable_port(service.port, service.tagged_addresses, _uses_wan(settings, datacenter))


def at_port(instances: Iterable[CheckServiceNode], name: str) -> Iterator[CheckServiceNode]:
    """
    The instances that have a port with this name, with this port as their only one.

    @param name: in lower case.
    """
    for instance in instances:
        service = instance.service
        assert service is not None
        for port in service.ports:
            if port.name.lower() == name:
                yield replace(instance, service=service if port.default else _with_port(service, port.port))
                break


def _with_port(service: NodeService, port: int) -> NodeService:
    """A service with another port. Ports of tagged addresses belong to the default port."""
    tagged = service.tagged_addresses and {
        tag: replace(address, port=port) for tag, address in service.tagged_addresses.items()
    }
    return replace(service, port=port, tagged_addresses=tagged)


def weight_of(instance: CheckServiceNode) -> int:
    """
    The weight of an instance, by the worst status of its and its node's checks. It is 0 in maintenance mode, and 1 if a
    check has an unknown status.
    """
    service = instance.service
    assert service is not None
    weights = service.weights or Weights(passing=1, warning=1)
    statuses = {PASSING}
    for check in instance.checks or ():
        if check.service_name in ("", service.service):
            statuses.add(MAINTENANCE if _is_maintenance(check.check_id) else check.status)
    if statuses == {PASSING}:
        return weights.passing
    if not statuses <= _STATUSES:
        return 1
    return weights.warning if statuses <= {PASSING, WARNING} else 0


def _is_maintenance(check_id: str) -> bool:
    return check_id == _NODE_MAINTENANCE or check_id.startswith(_SERVICE_MAINTENANCE)


def address_record(name: Name, address: Address, ttl: int, kind: int) -> Record | None:
    """The record of an address; None if it does not match the query type."""
    record_type = A if isinstance(address, IPv4Address) else AAAA
    if kind != record_type and kind not in _ANY_ADDRESS:
        return None
    return Record(name, record_type, ttl, (address.packed,))


def srv_record(name: Name, ttl: int, instance: CheckServiceNode, port: int, target: Name) -> Record:
    """The SRV record of an instance."""
    return Record(name, SRV, ttl, (_SRV.pack(_PRIORITY, weight_of(instance) & PORT_MAX, port & PORT_MAX), target))


def node_name(node: Node, domain: Name) -> Name:
    """
    The DNS name of a node, with its datacenter or cluster peer.

    @raise BadName: the node's name is not valid in DNS.
    """
    location = (*make_name(node.peer_name), b"peer") if node.peer_name else make_name(node.datacenter)
    return _check_length((*make_name(node.node), b"node", *location, *domain))


def address_name(address: Address, node: Node, domain: Name) -> Name:
    """The C{addr} name of an address, with the node's datacenter unless it is of a cluster peer."""
    location = () if node.peer_name else make_name(node.datacenter)
    return _check_length((address.packed.hex().encode(), b"addr", *location, *domain))


def _check_length(name: Name) -> Name:
    if sum(map(len, name)) + len(name) >= 255:
        raise BadName(b".".join(name))
    return name


def metadata_records(name: Name, node: Node, ttl: int) -> Iterator[Record]:
    """TXT records with a node's metadata."""
    for key, value in (node.meta or {}).items():
        string = value if key.lower().startswith(_BARE) else _attribute(key, value)
        yield Record(name, TXT, ttl, (txt_data(string.encode("utf-8", "surrogateescape")),))


def _attribute(key: str, value: str) -> str:
    """RFC 1464: a grave accent quotes itself, an equals sign, and blanks around the key."""
    key = key.replace("`", "``").replace("=", "`=")
    inner = key.strip(" ")
    if inner != key:
        before = len(key) - len(key.lstrip(" "))
        key = "` " * before + inner + "` " * (len(key) - before - len(inner))
    return key + "=" + value.replace("`", "``")
