"""
The firewall rules that send a service's connections through its transparent proxy, for iptables and for nftables.

This module does no I/O. All values are numbers or addresses, so no text of a user or a registration reaches a script.

Source: Consul's documentation of C{connect redirect-traffic}. The chains have Consul's names and rules, because other
tools add their own rules to them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network
from typing import NamedTuple

from txconsul.language.host_port import join_address

_INBOUND = "CONSUL_PROXY_INBOUND"
_INBOUND_REDIRECT = "CONSUL_PROXY_IN_REDIRECT"
_OUTBOUND = "CONSUL_PROXY_OUTPUT"
_OUTBOUND_REDIRECT = "CONSUL_PROXY_REDIRECT"
_DNS = "CONSUL_DNS_REDIRECT"
_OWN_CHAINS = (_INBOUND, _INBOUND_REDIRECT, _OUTBOUND, _OUTBOUND_REDIRECT, _DNS)
#: The chains that the kernel calls.
_PREROUTING, _OUTPUT = "PREROUTING", "OUTPUT"

#: The table of nftables that has all rules: for IPv4, and for both families.
NFT_TABLE, NFT_DUAL_TABLE = "ip consul_proxy", "inet consul_proxy"
#: The priority of destination NAT. Older versions of nft accept its name only for prerouting.
_NFT_PRIORITY = -100
_NFT_FAMILIES = {4: "ip", 6: "ip6"}

IPAddress = IPv4Address | IPv6Address
IPNetwork = IPv4Network | IPv6Network
#: By the version of IP.
_LOCALHOST: dict[int, IPAddress] = {4: IPv4Address("127.0.0.1"), 6: IPv6Address("::1")}


class Span(NamedTuple):
    """Ports or user IDs from the first to the last, inclusive."""

    first: int
    last: int

    def text(self, separator: str) -> str:
        """One number, or both with the separator."""
        return str(self.first) if self.first == self.last else f"{self.first}{separator}{self.last}"


class Redirection(NamedTuple):
    """
    What is redirected, and where to.

    @ivar dns_address: without C{dns_port}, all DNS queries of its family go to this address.
    @ivar dns_port: queries for port 53 of C{dns_address}, or of loopback, go to this port; 0 for none.
    @ivar dual_stack: whether IPv6 is redirected too.
    """

    proxy_uid: Span
    inbound_port: int
    outbound_port: int
    dns_address: IPAddress | None = None
    dns_port: int = 0
    excluded_inbound_ports: tuple[Span, ...] = ()
    excluded_outbound_ports: tuple[Span, ...] = ()
    excluded_networks: tuple[IPNetwork, ...] = ()
    excluded_uids: tuple[Span, ...] = ()
    dual_stack: bool = False


class _Rule(NamedTuple):
    """
    @ivar target: RETURN, REDIRECT, DNAT, or a chain.
    @ivar to: the port for REDIRECT, the address for DNAT.
    @ivar version: that of IP for a rule about DNS.
    """

    chain: str
    target: str
    to: str = ""
    protocol: str = ""
    network: IPNetwork | None = None
    ports: Span | None = None
    uids: Span | None = None
    version: int = 0


def _rules(redirection: Redirection, versions: Sequence[int]) -> Iterator[_Rule]:
    """All rules for these versions of IP, in their order within each chain."""
    yield _Rule(_PREROUTING, _INBOUND, protocol="tcp")
    for ports in redirection.excluded_inbound_ports:
        yield _Rule(_INBOUND, "RETURN", protocol="tcp", ports=ports)
    yield _Rule(_INBOUND, _INBOUND_REDIRECT, protocol="tcp")
    yield _Rule(_INBOUND_REDIRECT, "REDIRECT", str(redirection.inbound_port), protocol="tcp")

    for version in versions:  # first, so that queries by TCP do not go to the proxy
        yield from _dns_rules(redirection, version)
    yield _Rule(_OUTPUT, _OUTBOUND, protocol="tcp")
    for uids in redirection.excluded_uids:
        yield _Rule(_OUTBOUND, "RETURN", uids=uids)
    for network in redirection.excluded_networks:
        if network.version in versions:
            yield _Rule(_OUTBOUND, "RETURN", network=network)
    for ports in redirection.excluded_outbound_ports:
        yield _Rule(_OUTBOUND, "RETURN", protocol="tcp", ports=ports)
    yield _Rule(_OUTBOUND, "RETURN", uids=redirection.proxy_uid)
    for version in versions:
        yield _Rule(_OUTBOUND, "RETURN", network=ip_network(_LOCALHOST[version]))
    yield _Rule(_OUTBOUND, _OUTBOUND_REDIRECT)
    yield _Rule(_OUTBOUND_REDIRECT, "REDIRECT", str(redirection.outbound_port), protocol="tcp")


def _dns_rules(redirection: Redirection, version: int) -> Iterator[_Rule]:
    address = redirection.dns_address or _LOCALHOST[version]
    if address.version != version:
        return
    if redirection.dns_port:
        network, destination = ip_network(address), join_address(address, redirection.dns_port)
    elif redirection.dns_address is not None:
        network, destination = None, str(redirection.dns_address)
    else:
        return
    for protocol in ("udp", "tcp"):
        yield _Rule(_OUTPUT, _DNS, "", protocol, network, Span(53, 53), version=version)
        yield _Rule(_DNS, "DNAT", destination, protocol, network, Span(53, 53), version=version)


# ---- iptables ----


def iptables_script(redirection: Redirection, present: str, version: int = 4) -> str:
    """
    The input for C{iptables-restore --noflush} that replaces earlier rules of this module in one step.

    @param present: the output of C{iptables -t nat -S}.
    @param version: 6 for C{ip6tables}.
    """
    lines = [_iptables_line(rule) for rule in _rules(redirection, [version])]
    old_jumps, new_jumps = _jumps(present.splitlines()), _jumps(lines)
    if old_jumps == new_jumps:  # they keep their places among the rules of others
        return _restore_input([line for line in lines if line not in new_jumps])
    return _restore_input([*map(_deletion, old_jumps), *lines])


def iptables_removal(present: str) -> str:
    """The input for C{iptables-restore --noflush} after which nothing is redirected; empty if nothing is."""
    jumps = _jumps(present.splitlines())
    return _restore_input([*map(_deletion, jumps)]) if jumps else ""


def _restore_input(lines: list[str]) -> str:
    """To declare a chain creates it, or empties it."""
    return "\n".join(["*nat", *[f":{chain} - [0:0]" for chain in _OWN_CHAINS], *lines, "COMMIT", ""])


def _jumps(lines: list[str]) -> list[str]:
    """The rules that lead from the kernel's chains to ours."""
    starts = (f"-A {_PREROUTING} ", f"-A {_OUTPUT} ")
    ends = tuple(f" -j {chain}" for chain in _OWN_CHAINS)
    return [line for line in lines if line.startswith(starts) and line.endswith(ends)]


def _deletion(line: str) -> str:
    return "-D" + line.removeprefix("-A")


def _iptables_line(rule: _Rule) -> str:
    """A rule as iptables itself prints it."""
    words = ["-A", rule.chain]
    if rule.network is not None:
        words += ["-d", str(rule.network)]
    if rule.protocol:
        words += ["-p", rule.protocol]
    if rule.ports is not None:
        words += ["-m", rule.protocol, "--dport", rule.ports.text(":")]
    if rule.uids is not None:
        words += ["-m", "owner", "--uid-owner", rule.uids.text("-")]
    words += ["-j", rule.target]
    if rule.to:
        words += ["--to-destination" if rule.target == "DNAT" else "--to-ports", rule.to]
    return " ".join(words)


# ---- nftables ----


def nft_removal(table: str) -> str:
    """The input for C{nft -f} that removes a table. It is added first, since a missing one cannot be deleted."""
    return f"add table {table}\ndelete table {table}\n"


def nft_script(redirection: Redirection) -> str:
    """The input for C{nft -f} that replaces earlier rules in the same table in one step."""
    table, versions = (NFT_DUAL_TABLE, [4, 6]) if redirection.dual_stack else (NFT_TABLE, [4])
    lines = [f"add table {table}"]
    for chain in (_PREROUTING, _OUTPUT):
        lines.append(f"add chain {table} {chain} {{ type nat hook {chain.lower()} priority {_NFT_PRIORITY}; }}")
    lines += [f"add chain {table} {chain}" for chain in _OWN_CHAINS]
    lines += [_nft_line(table, rule) for rule in _rules(redirection, versions)]
    return nft_removal(table) + "\n".join([*lines, ""])


def _nft_line(table: str, rule: _Rule) -> str:
    words, dnat = ["add rule", table, rule.chain], "dnat"
    if rule.version and table == NFT_DUAL_TABLE:
        words.append(f"meta nfproto ipv{rule.version}")
        dnat = f"dnat {_NFT_FAMILIES[rule.version]}"
    if rule.network is not None:
        words += [_NFT_FAMILIES[rule.network.version], "daddr", str(rule.network)]
    if rule.ports is not None:
        words += [rule.protocol, "dport", rule.ports.text("-")]
    elif rule.protocol:
        words += ["meta l4proto", rule.protocol]
    if rule.uids is not None:
        words += ["meta skuid", rule.uids.text("-")]
    verdicts = {"RETURN": "return", "REDIRECT": f"redirect to :{rule.to}", "DNAT": f"{dnat} to {rule.to}"}
    return " ".join([*words, verdicts.get(rule.target, f"jump {rule.target}")])
