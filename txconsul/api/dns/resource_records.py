"""
Resource records of nodes and services.

Source: Consul's page on DNS; RFC 1464 for metadata in TXT; RFC 2782 for SRV.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from socket import AF_INET, AF_INET6, inet_pton
from struct import Struct

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.api.dns.message import (
    AAAA,
    ANY,
    NAME_MAX,
    NS,
    ROOT,
    SRV,
    TXT,
    A,
    BadName,
    Question,
    ResourceRecord,
    make_name,
    txt_data,
)
from txconsul.api.dns.settings import DNSSettings
from txconsul.api.methods.catalog.translate_addresses import reachable_address, reachable_instance
from txconsul.language.dns_names import Name, ParsedName, lower_name
from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService, Weights
from txconsul.records.health import CRITICAL, MAINTENANCE, PASSING, WARNING

_SRV = Struct("!3H")
_PRIORITY = 1
#: The start of an IPv4-mapped IPv6 address.
_MAPPED = bytes(10) + b"\xff\xff"
_DEFAULT_WEIGHTS = Weights(passing=1, warning=1)
#: For metadata keys with this prefix, the TXT record has the value only.
_BARE = "rfc1035-"
_STATUSES = frozenset({PASSING, WARNING, CRITICAL, MAINTENANCE})
#: IDs of the checks of maintenance mode.
_NODE_MAINTENANCE, _SERVICE_MAINTENANCE = "_node_maintenance", "_service_maintenance:"
#: The sizes of the addresses that match a query type.
_ADDRESS_SIZES = {A: (4,), AAAA: (16,)} | dict.fromkeys((SRV, ANY, NS), (4, 16))

_log = Logger("txconsul.dns")


def parse_address(string: str) -> bytes | None:
    """The bytes of an address; None for a host name. IPv4-mapped addresses become IPv4."""
    try:
        if ":" not in string:
            return inet_pton(AF_INET, string)
        address = None if "%" in string else inet_pton(AF_INET6, string)
    except OSError, ValueError:
        return None
    return address[len(_MAPPED) :] if address is not None and address.startswith(_MAPPED) else address


def datacenter_of(settings: DNSSettings, lookup: ParsedName) -> str:
    """The datacenter of the instances of a lookup; empty for a peer's, which may have the same name as this one."""
    return "" if lookup.kind == "service" and lookup.peer else lookup.datacenter or settings.datacenter


def _uses_wan(settings: DNSSettings, datacenter: str) -> bool:
    """Whether to use the WAN addresses of a datacenter."""
    return settings.translate_wan_addrs and datacenter != settings.datacenter


def node_address(settings: DNSSettings, node: Node, datacenter: str, kind: int) -> str:
    """The address of a node for a query type. @param datacenter: empty for that of a cluster peer."""
    if not node.tagged_addresses:
        return node.address
    wan = _uses_wan(settings, datacenter)
    return reachable_address(node.address, node.tagged_addresses, wan, kind != AAAA, kind != A)


def service_address(settings: DNSSettings, service: NodeService, datacenter: str, kind: int) -> tuple[str, int]:
    """The address of an instance for a query type, and the port there. The address is empty if its node's is used."""
    tagged = service.tagged_addresses
    if not tagged:
        return service.address, service.port
    wan = _uses_wan(settings, datacenter)
    return reachable_instance(service.address, service.port, tagged, wan, kind != AAAA, kind != A)


def instance_host(
    settings: DNSSettings, instance: CheckServiceNode, datacenter: str, question: Question
) -> tuple[bytes | str, bool]:
    """
    Where an instance is reached: at its own address or host name, else at its node's. A host name that is the name in
    the question does not count, if the node has an address.

    @return: an address, or a host name, which may be invalid or empty; and whether it is the plain address of the node.
    """
    node, service = instance.node, instance.service
    assert node is not None and service is not None
    service_host, _ = service_address(settings, service, datacenter, question.type)
    if service_host and (address := parse_address(service_host)):
        return address, False
    host = node_address(settings, node, datacenter, question.type)
    address = parse_address(host)
    if not service_host:
        return address or host, host == node.address
    if address and lower_name(host_name(service_host)) == lower_name(question.name):
        return address, True
    return service_host, False


def host_name(host: str) -> Name:
    """Parse a host name; empty if it is not valid in DNS."""
    try:
        return make_name(host)
    except BadName:
        _log.debug("not a valid DNS name: {name}", name=host)
        return ROOT


def instance_addresses(
    settings: DNSSettings, instances: Iterable[CheckServiceNode], datacenter: str, question: Question
) -> list[bytes]:
    """The addresses of those instances that have one for the query type."""
    sizes = _ADDRESS_SIZES.get(question.type, ())
    addresses = []
    for instance in instances:
        host, _ = instance_host(settings, instance, datacenter, question)
        if type(host) is bytes and len(host) in sizes:
            addresses.append(host)
    return addresses


def healthy(instances: Iterable[CheckServiceNode]) -> Iterator[CheckServiceNode]:
    """The instances without a critical check."""
    for instance in instances:
        for check in instance.checks or ():
            if check.status == CRITICAL:
                break
        else:
            yield instance


def usable(instances: Iterable[CheckServiceNode], port: str) -> Iterator[CheckServiceNode]:
    """
    The healthy instances.

    @param port: only those with a port of this name; see L{at_port}. It may be empty.
    """
    return at_port(healthy(instances), port) if port else healthy(instances)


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
    weights = service.weights or _DEFAULT_WEIGHTS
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


def has_type(address: bytes, kind: int) -> bool:
    """Whether an address matches a query type."""
    return len(address) in _ADDRESS_SIZES.get(kind, ())


def address_record(name: Name, address: bytes, ttl: int) -> ResourceRecord:
    """The A or AAAA record of an address."""
    return ResourceRecord(name, A if len(address) == 4 else AAAA, ttl, (address,))


def srv_record(name: Name, ttl: int, instance: CheckServiceNode, port: int, target: Name) -> ResourceRecord:
    """The SRV record of an instance."""
    return ResourceRecord(
        name, SRV, ttl, (_SRV.pack(_PRIORITY, weight_of(instance) & PORT_MAX, port & PORT_MAX), target)
    )


def node_name(node: Node, domain: Name) -> Name:
    """The DNS name of a node, with its datacenter or cluster peer; empty if it is not valid in DNS."""
    location = f"{node.peer_name}.peer" if node.peer_name else node.datacenter
    return _name_in(domain, f"{node.node.removesuffix('.')}.node.{location}")


def address_name(address: bytes, node: Node, domain: Name) -> Name:
    """The C{addr} name of an address, with the node's datacenter unless it is of a cluster peer; see L{node_name}."""
    return _name_in(domain, f"{address.hex()}.addr.{'' if node.peer_name else node.datacenter}")


def _name_in(domain: Name, dotted: str) -> Name:
    labels = host_name(dotted)
    name = labels + domain
    return name if labels and len(b".".join(name)) + 2 <= NAME_MAX else ROOT


def metadata_records(name: Name, node: Node, ttl: int) -> list[ResourceRecord]:
    """TXT records with a node's metadata."""
    return [ResourceRecord(name, TXT, ttl, _metadata(key, value)) for key, value in (node.meta or {}).items()]


def _metadata(key: str, value: str) -> tuple[bytes]:
    string = value if key.lower().startswith(_BARE) else _attribute(key, value)
    return (txt_data(string.encode("utf-8", "surrogateescape")),)


def _attribute(key: str, value: str) -> str:
    """Format C{key=value} as in RFC 1464: a grave accent escapes itself and, in the key, C{=} and outer blanks."""
    key = key.replace("`", "``").replace("=", "`=")
    stripped = key.strip(" ")
    if stripped != key:
        leading_blanks = len(key) - len(key.lstrip(" "))
        key = "` " * leading_blanks + stripped + "` " * (len(key) - leading_blanks - len(stripped))
    return key + "=" + value.replace("`", "``")
