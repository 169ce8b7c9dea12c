"""
The domains of a gateway's virtual hosts.

A client names the port that it has connected to in its Host header. Behind a load balancer, that is not the listener's
port. So any port is accepted, except for a host that is configured with one.

Source: Envoy's API reference of C{VirtualHost} and C{RouteConfiguration}.
"""

from __future__ import annotations

from collections.abc import Sequence


def assign_domains(groups: Sequence[Sequence[str]], port: int) -> tuple[list[list[str]], bool]:
    """
    Return the domains of each virtual host, and whether Envoy can ignore the port of a Host header.

    Envoy refuses all routes if a domain occurs twice, so the first virtual host keeps it. Where ports matter, a host
    with a wildcard gets only the listener's port, since a domain has at most one wildcard.

    @param groups: the hosts of each virtual host, in lower case.
    @param port: that of the listener.

    >>> assign_domains([["a"], ["*.b"]], 80)
    ([['a', 'a:80'], ['*.b', '*.b:80']], True)
    >>> assign_domains([["a"], ["a:80"], ["*.b"]], 80)
    ([['a', 'a:*'], ['a:80'], ['*.b', '*.b:80']], False)
    """
    owners: dict[str, int] = {}
    for at, hosts in enumerate(groups):
        for host in hosts:
            owners.setdefault(host, at)
    ignores_port = all(owners.get(_without_port(host)) == at for host, at in owners.items())
    for host, at in [*owners.items()]:
        if host != "*" and host == _without_port(host):
            owners.setdefault(f"{host}:{port}", at)
            if not ignores_port and "*" not in host:
                owners.setdefault(f"{host}:*", at)
    domains: list[list[str]] = [[] for _ in groups]
    for domain, at in owners.items():
        domains[at].append(domain)
    return domains, ignores_port


def _without_port(host: str) -> str:
    return host if host.endswith("]") or ":" not in host else host.rpartition(":")[0]
