"""
Address templates, such as C{{{ GetPrivateIP }}}: Go's templates with go-sockaddr's functions.

Sources give addresses of this machine's interfaces, filters choose among them, C{attr} and C{join} format them.

Departures, where go-sockaddr does not do what its documentation says: C{exclude} with several networks, types or RFCs
leaves out what is in any of them; C{include "flags" "down"} gives what is down; C{GetInterfaceIP "lo"} gives the
loopback address; addresses within 2001::/16 are public unless RFC 6890 names them.

Source: the documentation of go-sockaddr's template package, and its results.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby

from txconsul.configuration.host.network_interfaces import Interface
from txconsul.configuration.host.rfc_networks import IPInterface, is_forwardable, is_private, networks_of
from txconsul.errors import InvalidRequest
from txconsul.language.go.printf import plain
from txconsul.language.regexp.matching import Allowance, Pattern
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.language.template.evaluation import Caller, render
from txconsul.language.template.functions import BadTemplate, arguments


def expand(text: str, interfaces: Callable[[], Sequence[Interface]]) -> str:
    """
    Replace the templates in a string by their results.

    @param interfaces: called only if there is a template.
    @raise BadTemplate: the message says what is not understood.
    """
    if "{{" not in text:
        return text
    all_interfaces = list(interfaces())
    return render(text, Caller(_FUNCTIONS | _source_functions(all_interfaces), _field, _format), all_interfaces)


def _format(value: object) -> str:
    if isinstance(value, list | Interface):
        raise BadTemplate('an action gives interfaces, not a string; end it with | attr "address"')
    return plain(value)


def _field(holder: object, name: str, args: list[object]) -> object:
    """Evaluate a field of a network interface in a template, such as C{.Name} or C{.Attr "address"}."""
    if isinstance(holder, Interface):
        if name == "Attr" and len(args) == 1:
            return _attribute(str(args[0]), holder)
        if name in ("Name", "String", "Type") and not args:
            return _attribute(name.lower(), holder)
    raise BadTemplate(f"can't evaluate field {name}")


# ---- sources ----


def _source_functions(interfaces: list[Interface]) -> dict[str, Callable[..., object]]:
    usable = [interface for interface in interfaces if interface.up and is_forwardable(interface.address)]

    def by_name(pattern: object) -> list[Interface]:
        return _sort("type,size", _include("name", pattern, interfaces))

    def private() -> list[Interface]:
        return _sort("default,type,size", [interface for interface in usable if is_private(interface.address)])

    def public() -> list[Interface]:
        return _sort("default,type,size", [interface for interface in usable if not is_private(interface.address)])

    def join_all(keep: Callable[[IPInterface], bool]) -> str:
        return _join("address", " ", [item for item in _sort("type,size", interfaces) if keep(item.address)])

    functions: dict[str, tuple[int, Callable[..., object]]] = {
        "GetAllInterfaces": (0, lambda: interfaces),
        "GetDefaultInterfaces": (0, lambda: [interface for interface in interfaces if interface.default]),
        "GetPrivateInterfaces": (0, private),
        "GetPublicInterfaces": (0, public),
        "GetPrivateIP": (0, lambda: _first_address(private())),
        "GetPrivateIPs": (0, lambda: join_all(lambda address: is_private(address) and is_forwardable(address))),
        "GetPublicIP": (0, lambda: _first_address(public())),
        "GetPublicIPs": (0, lambda: join_all(lambda address: not is_private(address))),
        "GetInterfaceIP": (
            1,
            lambda name: _first_address(
                [interface for interface in by_name(name) if interface.loopback or is_forwardable(interface.address)]
            ),
        ),
        "GetInterfaceIPs": (1, lambda name: _join("address", " ", by_name(name))),
    }
    return {name: arguments(name, number)(function) for name, (number, function) in functions.items()}


def _first_address(interfaces: list[Interface]) -> str:
    return str(interfaces[0].address.ip) if interfaces else ""


# ---- choosing ----


def _include(by: object, value: object, interfaces: object) -> list[Interface]:
    """Interfaces that match. For several networks or RFCs, those that match the first one come first."""
    by, value = _as_string(by).lower(), _as_string(value)
    selected: list[Interface] = []
    for matches in [_selector(by, part) for part in (value.split("|") if by in _MULTI_VALUED else [value])]:
        selected += [item for item in _as_interfaces("include", interfaces) if matches(item) and item not in selected]
    return selected


def _exclude(by: object, value: object, interfaces: object) -> list[Interface]:
    candidates = _as_interfaces("exclude", interfaces)
    left_out = _include(by, value, candidates)
    return [interface for interface in candidates if interface not in left_out]


def _selector(by: str, value: str) -> Callable[[Interface], bool]:
    """Return a test of whether an interface's property C{by} matches C{value}. Raise L{BadTemplate} if invalid."""
    if by in ("name", "address"):
        pattern = _compile_pattern(value)
        attribute = "name" if by == "name" else "string"
        return lambda interface: pattern.search(_attribute(attribute, interface))
    if by == "type":
        versions = [_look_up(_VERSIONS, word, "type") for word in value.lower().split("|")]
        return lambda interface: any(interface.address.version in ip_versions for ip_versions in versions)
    if by in ("flag", "flags"):
        return _flag_selector(value.lower().split("|"))
    if by == "network":
        try:
            network = ipaddress.ip_network(value.strip(), strict=False)
        except ValueError:
            raise BadTemplate(f'unable to parse network "{value}"') from None
        # the whole network of the address must be in it
        return lambda interface: (
            interface.address.version == network.version and interface.address.network.subnet_of(network)  # type: ignore[arg-type]
        )
    if by == "size":
        bits = _parse_integer(value.lstrip("/"), "size")
        return lambda interface: interface.address.network.prefixlen == bits
    if by in ("rfc", "rfcs"):
        networks = networks_of(_parse_integer(value, "RFC"))
        if not networks:
            raise BadTemplate(f"unsupported RFC {value}")
        return lambda interface: any(
            interface.address.version == net.version and interface.address.ip in net for net in networks
        )
    if by == "port":
        pattern = _compile_pattern(value)
        return lambda interface: pattern.search("0")
    raise BadTemplate(f'cannot select interfaces by {by} "{value}"')


#: Selectors whose value may be several networks or RFCs, separated by "|".
_MULTI_VALUED = ("network", "rfc", "rfcs")
_VERSIONS = {"ip": (4, 6), "ipv4": (4,), "ipv6": (6,), "unix": ()}
#: Flags from the kernel: an interface must have all that are given.
_INTERFACE_FLAGS: dict[str, Callable[[Interface], bool]] = {
    "up": lambda interface: interface.up,
    "down": lambda interface: not interface.up,
    "loopback": lambda interface: interface.loopback,
    "broadcast": lambda interface: "broadcast" in interface.flags,
    "multicast": lambda interface: "multicast" in interface.flags,
    "point-to-point": lambda interface: "point-to-point" in interface.flags,
}
#: Properties of the address: one is enough, even if the interface is down.
_ADDRESS_FLAGS: dict[str, Callable[[Interface], bool]] = {
    "forwardable": lambda interface: is_forwardable(interface.address),
    "global unicast": lambda interface: (
        not (
            interface.address.is_loopback
            or interface.address.is_link_local
            or interface.address.is_multicast
            or interface.address.is_unspecified
        )
    ),
    "interface-local multicast": lambda interface: (
        interface.address.version == 6 and interface.address.ip.packed[:2] == b"\xff\x01"
    ),
    "link-local multicast": lambda interface: (
        interface.address.ip.packed[:3] == b"\xe0\0\0" or interface.address.ip.packed[:2] == b"\xff\2"
    ),
    "link-local unicast": lambda interface: interface.address.is_link_local,
    "loopback": lambda interface: interface.address.is_loopback,
    "multicast": lambda interface: interface.address.is_multicast,
    "unspecified": lambda interface: interface.address.is_unspecified,
}


def _flag_selector(names: list[str]) -> Callable[[Interface], bool]:
    for word in names:
        _look_up(_INTERFACE_FLAGS | _ADDRESS_FLAGS, word, "interface flag")
    interface_tests = [_INTERFACE_FLAGS[word] for word in names if word in _INTERFACE_FLAGS]
    address_tests = [_ADDRESS_FLAGS[word] for word in names if word in _ADDRESS_FLAGS]
    return lambda interface: (
        (bool(interface_tests) and all(flag(interface) for flag in interface_tests))
        or any(flag(interface) for flag in address_tests)
    )


def _limit(number: object, interfaces: object) -> list[Interface]:
    if type(number) is not int or number < 0:
        raise BadTemplate("limit needs a number that is not negative")
    return _as_interfaces("limit", interfaces)[:number]


def _offset(number: object, interfaces: object) -> list[Interface]:
    """Skip the first interfaces; a negative number counts from the end."""
    if type(number) is not int:
        raise BadTemplate("offset needs a number")
    candidates = _as_interfaces("offset", interfaces)
    if abs(number) > len(candidates):
        raise BadTemplate(f"offset {number} exceeds the number of interfaces ({len(candidates)})")
    return candidates[number:]


def _unique(by: object, interfaces: object) -> list[Interface]:
    """Leave out interfaces that equal their predecessor."""
    if _as_string(by).lower() not in ("address", "name"):
        raise BadTemplate(f'unsupported unique constraint "{by}"')
    attribute = "name" if _as_string(by).lower() == "name" else "string"
    return [next(equal) for _, equal in groupby(_as_interfaces("unique", interfaces), partial(_attribute, attribute))]


# ---- order ----


def _sort(by: object, interfaces: object) -> list[Interface]:
    """
    Sort interfaces by several keys.

    Addresses and sizes are only compared within one version of IP, so there may be no total order. This insertion sort
    then has the same result as go-sockaddr.
    """
    comparisons = []
    for clause in _as_string(by).lower().split(","):
        word = clause.strip()
        comparisons.append((_look_up(_ORDERS, word.lstrip("+-"), "order"), -1 if word.startswith("-") else 1))

    def is_before(first: Interface, second: Interface) -> bool:
        return next((result < 0 for order, sign in comparisons if (result := sign * order(first, second))), False)

    ordered = list(_as_interfaces("sort", interfaces))
    for start in range(1, len(ordered)):
        position = start
        while position and is_before(ordered[position], ordered[position - 1]):
            ordered[position], ordered[position - 1] = ordered[position - 1], ordered[position]
            position -= 1
    return ordered


def _compare_by[Key: (int, str)](key: Callable[[Interface], Key]) -> Callable[[Interface, Interface], int]:
    return lambda first, second: (key(first) > key(second)) - (key(first) < key(second))


def _compare_within_version(key: Callable[[Interface], int]) -> Callable[[Interface, Interface], int]:
    compare = _compare_by(key)
    return lambda first, second: compare(first, second) if first.address.version == second.address.version else 0


def _private_first(first: Interface, second: Interface) -> int:
    if first.address.version != second.address.version:
        return -int(is_private(first.address))
    return is_private(second.address) - is_private(first.address)


_ORDERS: dict[str, Callable[[Interface, Interface], int]] = {
    "address": _compare_within_version(lambda interface: int(interface.address.ip)),
    "default": _compare_by(lambda interface: not interface.default),
    "name": _compare_by(lambda interface: interface.name),
    "port": lambda interface, second: 0,
    "private": _private_first,
    "size": _compare_within_version(lambda interface: interface.address.network.prefixlen),
    "type": _compare_by(lambda interface: interface.address.version),
}


# ---- arithmetic ----


def _math(operation: object, value: object, interfaces: object) -> list[Interface]:
    """Calculate other addresses from those of the interfaces."""
    return [
        _calculate(_as_string(operation).lower(), _as_string(value), interface)
        for interface in _as_interfaces("math", interfaces)
    ]


def _calculate(operation: str, value: str, interface: Interface) -> Interface:
    address, bits = interface.address, interface.address.max_prefixlen
    if operation == "mask":
        length = _parse_integer(value, "mask")
        if length > bits:
            raise BadTemplate(f"a mask of an IPv{address.version} address must be between 0 and {bits}")
        network = ipaddress.ip_network(f"{address.ip}/{length}", strict=False)
        masked = network.network_address, min(length, address.network.prefixlen)
        return replace(interface, address=type(address)(masked))
    if operation not in ("address", "network"):
        raise BadTemplate(f'unsupported math operation: "{operation}"')
    if value.strip()[:1] not in ("+", "-"):
        raise BadTemplate(f'sign (+/-) is required for operation "{operation}"')
    number = _parse_integer(value.strip()[1:], "number") * (-1 if value.strip()[0] == "-" else 1)
    if operation == "address":
        result = (int(address.ip) + number) % 2**bits
    else:  # within the network, from its start or its end
        result = int(address.network.network_address) + number % address.network.num_addresses
    return replace(interface, address=type(address)((result, address.network.prefixlen)))


# ---- formatting ----


def _attr(name: object, holder: object) -> str:
    if isinstance(holder, Interface):
        return _attribute(_as_string(name), holder)
    candidates = _as_interfaces("attr", holder)
    return _attribute(_as_string(name), candidates[0]) if candidates else ""


def _join(name: object, separator: object, interfaces: object) -> str:
    return _as_string(separator).join(
        [_attribute(_as_string(name), interface) for interface in _as_interfaces("join", interfaces)]
    )


def _attribute(name: str, interface: Interface) -> str:
    address, network = interface.address, interface.address.network
    reserved = int(address.version == 4 and network.prefixlen < 31)  # the network's own address, and the broadcast's
    packed = address.ip.packed
    values: dict[str, Callable[[], object]] = {
        "address": lambda: address.ip,
        "binary": lambda: "".join(f"{byte:08b}" for byte in packed),
        "first_usable": lambda: network.network_address + reserved,
        "flags": lambda: "|".join(word.replace("-", "") for word in _FLAG_NAMES if _is_flagged(interface, word)) or "0",
        "hex": packed.hex,
        "host": lambda: address.ip,
        "last_usable": lambda: network.broadcast_address - reserved,
        "mask_bits": lambda: network.prefixlen,
        "name": lambda: interface.name,
        "netmask": lambda: network.netmask,
        "network": lambda: network.network_address,
        "octets": lambda: " ".join(map(str, packed)),
        "port": lambda: 0,
        "size": lambda: network.num_addresses,
        "string": lambda: address.ip if network.prefixlen == address.max_prefixlen else address,
        "type": lambda: f"IPv{address.version}",
        f"uint{address.max_prefixlen}": lambda: int(address.ip),
    }
    if address.version == 4:
        values["broadcast"] = lambda: network.broadcast_address
    return str(_look_up(values, name.lower(), "attribute")())


_FLAG_NAMES = ("up", "broadcast", "loopback", "point-to-point", "multicast", "running")


def _is_flagged(interface: Interface, word: str) -> bool:
    return word in interface.flags or (word == "up" and interface.up) or (word == "loopback" and interface.loopback)


# ---- arguments ----


def _as_interfaces(name: str, value: object) -> list[Interface]:
    if not isinstance(value, list):
        raise BadTemplate(
            f"{name} needs interfaces, and was given {'one' if isinstance(value, Interface) else 'a string'}"
        )
    return value


def _as_string(value: object) -> str:
    if not isinstance(value, str):
        raise BadTemplate(f"expected a string, got {plain(value) if not isinstance(value, list) else 'a list'}")
    return value


def _parse_integer(text: str, what: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 40):
        raise BadTemplate(f'"{text}" is not a valid {what}')
    return int(text)


def _look_up[T](table: dict[str, T], name: str, what: str) -> T:
    if name not in table:
        raise BadTemplate(f'unsupported {what} "{name}"')
    return table[name]


def _compile_pattern(text: str) -> Pattern:
    try:
        return Pattern(text, Allowance())
    except BadRegexp, InvalidRequest:
        raise BadTemplate(f'unable to compile regexp "{text}"') from None


_FUNCTIONS: dict[str, Callable[..., object]] = {
    name: arguments(name, number)(function)
    for name, number, function in (
        ("attr", 2, _attr),
        ("exclude", 3, _exclude),
        ("include", 3, _include),
        ("join", 3, _join),
        ("limit", 2, _limit),
        ("math", 3, _math),
        ("offset", 2, _offset),
        ("sort", 2, _sort),
        ("unique", 2, _unique),
    )
}
