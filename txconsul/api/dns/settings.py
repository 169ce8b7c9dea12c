"""
The settings of the DNS server, from C{dns_config} and related keys.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from txconsul.api.dns.message import make_name
from txconsul.language.dns_names import Name, Zone


class DNSSettings(msgspec.Struct, frozen=True, kw_only=True):
    """
    @ivar domain: a dotted name, like C{alternative}, which may be empty.
    @ivar node_name: of the agent's own node.
    @ivar node_ttl: seconds.
    @ivar service_ttl: seconds by service name; a C{*} at the end matches any rest.
    @ivar recursors: C{(host, port)} of the DNS servers for other domains.
    @ivar recursor_timeout: seconds for each of them.
    @ivar max_stale: seconds that a response may be behind the leader.
    @ivar use_cache: answer from the agent's cache. Results that are not refreshed in the background are at most
        C{cache_max_age} seconds old; 0 for the default of that cache.
    @ivar a_record_limit: addresses in a response; 0 for no limit.
    @ivar use_weights: choose the addresses of a service by the weights of its instances.
    @ivar udp_answer_limit: records in a small UDP response.
    @ivar dual_stack: whether virtual names also have IPv6 addresses.
    @ivar soa_minimum: seconds that resolvers may cache negative responses.
    """

    datacenter: str
    node_name: str = ""
    domain: str = "consul."
    alternative: str = ""
    node_ttl: int = 0
    service_ttl: Mapping[str, int] = {}
    only_passing: bool = False
    node_meta_txt: bool = True
    allow_stale: bool = True
    max_stale: float = 87600 * 3600.0
    use_cache: bool = False
    cache_max_age: float = 0.0
    a_record_limit: int = 0
    use_weights: bool = False
    udp_answer_limit: int = 3
    enable_truncate: bool = False
    disable_compression: bool = False
    translate_wan_addrs: bool = False
    dual_stack: bool = False
    soa_refresh: int = 3600
    soa_retry: int = 600
    soa_expire: int = 86400
    soa_minimum: int = 0
    recursors: tuple[tuple[str, int], ...] = ()
    recursor_timeout: float = 2.0
    recursor_random: bool = False

    def zone(self) -> Zone:
        """The domains of this server."""
        return Zone(_lowercase_name(self.domain), _lowercase_name(self.alternative))


def valid_ttl(seconds: float) -> int:
    """Return the nearest TTL that a record can have (RFC 2181 8)."""
    return min(max(int(seconds), 0), 0x7FFFFFFF)


def _lowercase_name(domain: str) -> Name:
    return make_name(domain.lower())


class ServiceTTLs:
    """The TTL of each service: that of its name, or of the longest matching C{*}. Letter case does not matter."""

    def __init__(self, configured: Mapping[str, int]) -> None:
        self._exact = {name.lower(): ttl for name, ttl in configured.items() if not name.endswith("*")}
        prefixes = [(name[:-1].lower(), ttl) for name, ttl in configured.items() if name.endswith("*")]
        self._prefixes = sorted(prefixes, key=lambda prefix: len(prefix[0]), reverse=True)

    def __call__(self, service: str, default: int = 0) -> int:
        """
        The TTL of a service in seconds.

        @param default: for a service that no name matches.
        """
        service = service.lower()
        exact = self._exact.get(service)
        if exact is not None:
            return exact
        for prefix, ttl in self._prefixes:
            if service.startswith(prefix):
                return ttl
        return default
