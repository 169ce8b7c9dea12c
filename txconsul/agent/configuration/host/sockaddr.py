"""
Address templates, such as C{{{ GetPrivateIP }}}: Go's templates with go-sockaddr's functions.

Sources give addresses of this machine's interfaces, filters choose among them, C{attr} and C{join} make texts of them.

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
from typing import TypeVar

from txconsul.agent.configuration.host.network_interfaces import Interface
from txconsul.agent.configuration.host.rfc_networks import is_forwardable, is_private, networks_of
from txconsul.errors import InvalidRequest
from txconsul.language.go.printf import plain
from txconsul.language.regexp.matching import Allowance, Pattern
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.language.template.evaluation import Caller, render
from txconsul.language.template.functions import BadTemplate, arguments

T = TypeVar("T")
Key = TypeVar("Key", int, str)


def expand(text: str, interfaces: Callable[[], Sequence[Interface]]) -> str:
    """
    Replace the templates in a text by their results.

    @param interfaces: called only if there is a template.
    @raise BadTemplate: the message says what is not understood.
    """
    if "{{" not in text:
        return text
    read = list(interfaces())
    return render(text, Caller(_FUNCTIONS | _sources(read), _field, _show), read)


def _show(value: object) -> str:
    if isinstance(value, list | Interface):
        raise BadTemplate('an action gives interfaces, not a text; end it with | attr "address"')
    return plain(value)


def _field(holder: object, name: str, given: list[object]) -> object:
    """C{.Name} and C{.Attr "address"} of an interface."""
    if isinstance(holder, Interface):
        if name == "Attr" and len(given) == 1:
            return _attribute(str(given[0]), holder)
        if name in ("Name", "String", "Type") and not given:
            return _attribute(name.lower(), holder)
    raise BadTemplate(f"can't evaluate field {name}")


# ---- sources ----


def _sources(interfaces: list[Interface]) -> dict[str, Callable[..., object]]:
    usable = [interface for interface in interfaces if interface.up and is_forwardable(interface.address)]

    def named(pattern: object) -> list[Interface]:
        return _sort("type,size", _include("name", pattern, interfaces))

    def private() -> list[Interface]:
        return _sort("default,type,size", [interface for interface in usable if is_private(interface.address)])

    def public() -> list[Interface]:
        return _sort("default,type,size", [interface for interface in usable if not is_private(interface.address)])

    def all_private() -> list[Interface]:
        return [
            interface
            for interface in _sort("type,size", interfaces)
            if is_private(interface.address) and is_forwardable(interface.address)
        ]

    functions: dict[str, tuple[int, Callable[..., object]]] = {
        "GetAllInterfaces": (0, lambda: interfaces),
        "GetDefaultInterfaces": (0, lambda: [interface for interface in interfaces if interface.default]),
        "GetPrivateInterfaces": (0, private),
        "GetPublicInterfaces": (0, public),
        "GetPrivateIP": (0, lambda: _first(private())),
        "GetPrivateIPs": (0, lambda: _join("address", " ", all_private())),
        "GetPublicIP": (0, lambda: _first(public())),
        "GetPublicIPs": (
            0,
            lambda: _join(
                "address",
                " ",
                [interface for interface in _sort("type,size", interfaces) if not is_private(interface.address)],
            ),
        ),
        "GetInterfaceIP": (
            1,
            lambda name: _first(
                [interface for interface in named(name) if interface.loopback or is_forwardable(interface.address)]
            ),
        ),
        "GetInterfaceIPs": (1, lambda name: _join("address", " ", named(name))),
    }
    return {name: arguments(name, number)(function) for name, (number, function) in functions.items()}


def _first(interfaces: list[Interface]) -> str:
    return str(interfaces[0].address.ip) if interfaces else ""


# ---- choosing ----


def _include(by: object, wanted: object, interfaces: object) -> list[Interface]:
    """Interfaces that match. For several networks or RFCs, those that match the first one come first."""
    parts = [_selector(_text(by).lower(), part) for part in _parts(_text(by), _text(wanted))]
    found: list[Interface] = []
    for selected in parts:
        found += [
            interface
            for interface in _interfaces("include", interfaces)
            if selected(interface) and interface not in found
        ]
    return found


def _exclude(by: object, wanted: object, interfaces: object) -> list[Interface]:
    candidates = _interfaces("exclude", interfaces)
    left_out = _include(by, wanted, candidates)
    return [interface for interface in candidates if interface not in left_out]


def _parts(by: str, wanted: str) -> list[str]:
    return wanted.split("|") if by.lower() in ("network", "rfc", "rfcs") else [wanted]


def _selector(by: str, wanted: str) -> Callable[[Interface], bool]:
    """@raise BadTemplate: the selector is unknown."""
    if by in ("name", "address"):
        pattern = _pattern(wanted)
        attribute = "name" if by == "name" else "string"
        return lambda interface: pattern.search(_attribute(attribute, interface))
    if by == "type":
        versions = [_known(_VERSIONS, word, "type") for word in wanted.lower().split("|")]
        return lambda interface: any(interface.address.version in some for some in versions)
    if by in ("flag", "flags"):
        return _flags(wanted.lower().split("|"))
    if by == "network":
        try:
            network = ipaddress.ip_network(wanted.strip(), strict=False)
        except ValueError:
            raise BadTemplate(f'unable to parse network "{wanted}"') from None
        # the whole network of the address must be in it
        return lambda interface: (
            interface.address.version == network.version and interface.address.network.subnet_of(network)  # type: ignore[arg-type]
        )
    if by == "size":
        bits = _whole(wanted.lstrip("/"), "size")
        return lambda interface: interface.address.network.prefixlen == bits
    if by in ("rfc", "rfcs"):
        networks = networks_of(_whole(wanted, "RFC"))
        if not networks:
            raise BadTemplate(f"unsupported RFC {wanted}")
        return lambda interface: any(
            interface.address.version == net.version and interface.address.ip in net for net in networks
        )
    if by == "port":
        pattern = _pattern(wanted)
        return lambda interface: pattern.search("0")
    raise BadTemplate(f'cannot select interfaces by {by} "{wanted}"')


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


def _flags(wanted: list[str]) -> Callable[[Interface], bool]:
    for word in wanted:
        _known(_INTERFACE_FLAGS | _ADDRESS_FLAGS, word, "interface flag")
    together = [_INTERFACE_FLAGS[word] for word in wanted if word in _INTERFACE_FLAGS]
    enough = [_ADDRESS_FLAGS[word] for word in wanted if word in _ADDRESS_FLAGS]
    return lambda interface: (
        (bool(together) and all(flag(interface) for flag in together)) or any(flag(interface) for flag in enough)
    )


def _limit(number: object, interfaces: object) -> list[Interface]:
    if type(number) is not int or number < 0:
        raise BadTemplate("limit needs a number from 0 on")
    return _interfaces("limit", interfaces)[:number]


def _offset(number: object, interfaces: object) -> list[Interface]:
    """Skip the first interfaces; a negative number counts from the end."""
    if type(number) is not int:
        raise BadTemplate("offset needs a number")
    given = _interfaces("offset", interfaces)
    if abs(number) > len(given):
        raise BadTemplate(f"offset {number} exceeds the number of interfaces ({len(given)})")
    return given[number:]


def _unique(by: object, interfaces: object) -> list[Interface]:
    """Leave out interfaces that equal their predecessor."""
    if _text(by).lower() not in ("address", "name"):
        raise BadTemplate(f'unsupported unique constraint "{by}"')
    attribute = "name" if _text(by).lower() == "name" else "string"
    return [next(equal) for _, equal in groupby(_interfaces("unique", interfaces), partial(_attribute, attribute))]


# ---- order ----


def _sort(by: object, interfaces: object) -> list[Interface]:
    """
    Sort interfaces by several keys.

    Addresses and sizes are only compared within one version of IP, so there may be no total order. This insertion sort
    then has the same result as go-sockaddr.
    """
    comparisons = []
    for clause in _text(by).lower().split(","):
        word = clause.strip()
        comparisons.append((_known(_ORDERS, word.lstrip("+-"), "order"), -1 if word.startswith("-") else 1))

    def is_before(one: Interface, other: Interface) -> bool:
        return next((found < 0 for order, sign in comparisons if (found := sign * order(one, other))), False)

    found = list(_interfaces("sort", interfaces))
    for begin in range(1, len(found)):
        at = begin
        while at and is_before(found[at], found[at - 1]):
            found[at], found[at - 1] = found[at - 1], found[at]
            at -= 1
    return found


def _compared(key: Callable[[Interface], Key]) -> Callable[[Interface, Interface], int]:
    return lambda one, other: (key(one) > key(other)) - (key(one) < key(other))


def _of_one_version(key: Callable[[Interface], int]) -> Callable[[Interface, Interface], int]:
    compare = _compared(key)
    return lambda one, other: compare(one, other) if one.address.version == other.address.version else 0


def _by_privacy(one: Interface, other: Interface) -> int:
    if one.address.version != other.address.version:
        return -int(is_private(one.address))
    return is_private(other.address) - is_private(one.address)


_ORDERS: dict[str, Callable[[Interface, Interface], int]] = {
    "address": _of_one_version(lambda interface: int(interface.address.ip)),
    "default": _compared(lambda interface: not interface.default),
    "name": _compared(lambda interface: interface.name),
    "port": lambda interface, other: 0,
    "private": _by_privacy,
    "size": _of_one_version(lambda interface: interface.address.network.prefixlen),
    "type": _compared(lambda interface: interface.address.version),
}


# ---- arithmetic ----


def _math(operation: object, value: object, interfaces: object) -> list[Interface]:
    """Calculate other addresses from those of the interfaces."""
    return [
        _counted(_text(operation).lower(), _text(value), interface) for interface in _interfaces("math", interfaces)
    ]


def _counted(operation: str, value: str, interface: Interface) -> Interface:
    address, bits = interface.address, interface.address.max_prefixlen
    if operation == "mask":
        length = _whole(value, "mask")
        if length > bits:
            raise BadTemplate(f"a mask of an IPv{address.version} address must be between 0 and {bits}")
        network = ipaddress.ip_network(f"{address.ip}/{length}", strict=False)
        masked = network.network_address, min(length, address.network.prefixlen)
        return replace(interface, address=type(address)(masked))
    if operation not in ("address", "network"):
        raise BadTemplate(f'unsupported math operation: "{operation}"')
    if value.strip()[:1] not in ("+", "-"):
        raise BadTemplate(f'sign (+/-) is required for operation "{operation}"')
    number = -_whole(value.strip()[1:], "number") if value.strip()[0] == "-" else _whole(value.strip()[1:], "number")
    if operation == "address":
        counted = (int(address.ip) + number) % 2**bits
    else:  # within the network, from its beginning or its end
        counted = int(address.network.network_address) + number % address.network.num_addresses
    return replace(interface, address=type(address)((counted, address.network.prefixlen)))


# ---- to texts ----


def _attr(name: object, holder: object) -> str:
    if isinstance(holder, Interface):
        return _attribute(_text(name), holder)
    given = _interfaces("attr", holder)
    return _attribute(_text(name), given[0]) if given else ""


def _join(name: object, separator: object, interfaces: object) -> str:
    return _text(separator).join([_attribute(_text(name), interface) for interface in _interfaces("join", interfaces)])


def _attribute(name: str, interface: Interface) -> str:
    address, network = interface.address, interface.address.network
    beside = int(address.version == 4 and network.prefixlen < 31)  # the network's own address, and the broadcast's
    packed = address.ip.packed
    values: dict[str, Callable[[], object]] = {
        "address": lambda: address.ip,
        "binary": lambda: "".join(f"{byte:08b}" for byte in packed),
        "first_usable": lambda: network.network_address + beside,
        "flags": lambda: "|".join(word.replace("-", "") for word in _FLAG_NAMES if _is_flagged(interface, word)) or "0",
        "hex": packed.hex,
        "host": lambda: address.ip,
        "last_usable": lambda: network.broadcast_address - beside,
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
    return str(_known(values, name.lower(), "attribute")())


_FLAG_NAMES = ("up", "broadcast", "loopback", "point-to-point", "multicast", "running")


def _is_flagged(interface: Interface, word: str) -> bool:
    return word in interface.flags or (word == "up" and interface.up) or (word == "loopback" and interface.loopback)


# ---- arguments ----


def _interfaces(name: str, value: object) -> list[Interface]:
    if not isinstance(value, list):
        raise BadTemplate(
            f"{name} needs interfaces, and was given {'one' if isinstance(value, Interface) else 'a text'}"
        )
    return value


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise BadTemplate(f"a text is needed, and {plain(value) if not isinstance(value, list) else 'a list'} given")
    return value


def _whole(text: str, what: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 40):
        raise BadTemplate(f'"{text}" is no {what}')
    return int(text)


def _known(table: dict[str, T], name: str, what: str) -> T:
    if name not in table:
        raise BadTemplate(f'unsupported {what} "{name}"')
    return table[name]


def _pattern(text: str) -> Pattern:
    try:
        return Pattern(text, Allowance())
    except (BadRegexp, InvalidRequest):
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
