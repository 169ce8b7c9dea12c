"""The settings of the HTTP API, prepared for responses."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network, IPv6Network

from txconsul.api.http.other_sites import OtherSites
from txconsul.api.http.request_target import ReadDefaults
from txconsul.records.txn import TXN_OPS


def _canonical(name: str) -> str:
    """A header's name as Go writes it: C{x-custom} becomes C{X-Custom}."""
    return "-".join(word[:1].upper() + word[1:].lower() for word in name.split("-"))


class HTTPSettings:
    """
    @ivar common_head: encoded header lines for every API response, each ending in CRLF.
    @ivar index_head: the same for responses outside the API, which do not contain the default ACL policy.
    @ivar translate_wan_addrs: return WAN addresses for nodes and services of other datacenters.
    @ivar domains: the DNS domains.
    @ivar is_server: whether this agent is a server.
    @ivar write_networks: the networks of clients that may write; empty for all.
    @ivar other_sites: refuses what a browser sends for a page of another site.
    @ivar blocked: path prefixes of blocked endpoints.
    @ivar body_bytes_max: C{limits.http_max_request_body_size}; 0 if it is not set.
    @ivar prometheus: whether metrics are available in Prometheus' format.
    @ivar coordinates: whether network coordinates are enabled.
    """

    def __init__(
        self,
        *,
        node_name: str,
        datacenter: str,
        response_headers: Mapping[str, str],
        blocked: Iterable[str],
        write_networks: Iterable[IPv4Network | IPv6Network],
        default_policy: str,
        translate_wan_addrs: bool,
        read_defaults: ReadDefaults,
        kv_max_value_size: int,
        txn_max_req_len: int,
        always_pretty: bool,
        keep_unprintable: bool,
        txn_max_ops: int = TXN_OPS,
        body_bytes_max: int = 0,
        prometheus: bool = False,
        coordinates: bool = True,
        is_server: bool = True,
        domains: Iterable[str] = ("consul.",),
        allowed_hosts: Iterable[str] = (),
        has_acls: bool = False,
    ) -> None:
        custom_headers = b"".join(
            b"%b: %b\r\n" % (_canonical(name).encode(), value.encode()) for name, value in response_headers.items()
        )
        self.index_head = custom_headers
        self.common_head = (
            custom_headers + b"X-Consul-Default-Acl-Policy: %b\r\nVary: Accept-Encoding\r\n" % default_policy.encode()
        )
        if translate_wan_addrs:
            self.common_head += b"X-Consul-Translate-Addresses: true\r\n"
        self.translate_wan_addrs = translate_wan_addrs
        self.node_name = node_name
        self.domains = tuple(domains)
        self.datacenter = datacenter
        self.blocked = tuple(prefix.encode() for prefix in blocked)
        self.write_networks = tuple(write_networks)
        self.other_sites = OtherSites(
            allowed_hosts=allowed_hosts,
            domains=self.domains,
            response_headers=response_headers,
            denies_by_default=has_acls and default_policy == "deny",
        )
        self.read_defaults = read_defaults
        self.kv_max_value_size = kv_max_value_size
        self.txn_max_req_len = max(txn_max_req_len, kv_max_value_size)
        self.txn_max_ops = txn_max_ops
        self.body_bytes_max = body_bytes_max
        self.always_pretty = always_pretty
        self.keep_unprintable = keep_unprintable
        self.prometheus = prometheus
        self.coordinates = coordinates
        self.is_server = is_server
