"""
Connections from the mesh, at sidecars and terminating gateways: mutual TLS, then the intentions, then the proxy.

Source: Consul's documentation of intentions and of C{mesh} entries; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.connect.envoy_validation import changed_header_problem
from txconsul.connect.proxies.envoy_protobuf import Message, encode, prebuilt
from txconsul.connect.rbac.policies import denial_reason, denying_other_domains, rbac_rules, without_requirements
from txconsul.features.envoy.resources.builders.allowed_certificates import allowed_ids, allows_any
from txconsul.features.envoy.resources.builders.ambiguous_certificates import ambiguity_filters
from txconsul.features.envoy.resources.builders.filters import (
    REMOVE_HEADER,
    envoy_filter,
    http_connection_manager,
    normalization_fields,
    tcp_proxy,
)
from txconsul.features.envoy.resources.builders.intention_filters import (
    ChainFeatures,
    add_later_denies,
    add_rules,
    chain_metadata,
    digest,
    intention_filters,
    permissions_guard,
)
from txconsul.features.envoy.resources.builders.jwt_providers import JWTProviders, add_jwt_providers, jwt_filters
from txconsul.features.envoy.resources.builders.path_normalization import mesh_normalization, normalizes_paths
from txconsul.features.envoy.resources.builders.secrets import add_roots, downstream_tls
from txconsul.features.envoy.resources.call_log import COUNTING_FILTER, CallLog
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.mesh import MeshHTTPConfig, RequestNormalizationMeshConfig
from txconsul.records.mesh.certificate_requests import IndexedCARoots
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust

#: A service's SPIFFE ID in the header with the client's certificate, and the names of its groups.
_IDENTITY = r".*URI=spiffe://([^/]+.[^/]+)(?:/ap/([^/]+))?/ns/([^/]+)/dc/([^/]+)/svc/([^/;,]+).*"
_IDENTITY_KEYS = ("trust-domain", "partition", "namespace", "datacenter", "service")
_TRUST_DOMAIN = re.compile(r"[\w.-]{1,255}", re.ASCII)


class Inbound(Record, frozen=True):
    """
    Who may connect to a service.

    @ivar intentions: those for the service, by precedence.
    @ivar leaf: the name of the secret with its certificate; C{roots}: of that which verifies clients.
    @ivar peers: the trust domains of the peers whose services may connect, by the peers' names.
    @ivar is_sidecar: as in Consul, only a sidecar offers ALPN, and gives later HTTP filters the client's identity.
    @ivar rate_limit: the HTTP filter that limits the requests that the intentions allow, if any.
    @ivar jwt_providers: those that the intentions name.
    @ivar idle_timeout: of TCP connections, in ns; 0 for no limit, None for Envoy's default.
    @ivar max_request_headers_kb: 0 for the proxy's own setting.
    @ivar service: what the proxy's messages call the service.
    @ivar call_log: by which the proxy reports its callers, if it does.
    """

    protocol: str
    intentions: Sequence[Intention]
    leaf: str
    roots: str
    peers: dict[str, str] = {}
    is_sidecar: bool = False
    rate_limit: Sequence[Message] = ()
    jwt_providers: JWTProviders = {}
    idle_timeout: int | None = None
    max_request_headers_kb: int = 0
    service: str = "its service"
    call_log: CallLog | None = None

    @property
    def has_permissions(self) -> bool:
        """Whether any intention is about paths, methods or headers."""
        return any(intention.permissions for intention in self.intentions)


def trusted_peers(trust_domain: str, peers: Sequence[PeerTrust]) -> list[PeerTrust]:
    """
    Return the peers that have a valid trust domain of their own, and have sent their roots.

    Several peerings may lead to one cluster. But a peer could also claim another's trust domain, to impersonate its
    services. So only those roots count that all peerings with a trust domain have.
    """
    valid = [peer for peer in peers if _TRUST_DOMAIN.fullmatch(peer.trust_domain) and peer.root_pems]
    common: dict[str, tuple[str, ...]] = {trust_domain: ()}
    for peer in valid:
        roots_so_far = common.get(peer.trust_domain, peer.root_pems)
        common[peer.trust_domain] = tuple([root for root in roots_so_far if root in peer.root_pems])
    return [replace(peer, root_pems=roots) for peer in valid if (roots := common[peer.trust_domain])]


def add_inbound_roots(
    out: Output, roots: IndexedCARoots, peers: Sequence[PeerTrust], protocol: str, intentions: Sequence[Intention]
) -> str:
    """
    Add the secret that verifies the callers of a service, and return its name.

    A TCP service lacks the roots of a peer without any allowed source. The handshake accepts a certificate if any of
    its URIs is allowed, so that peer's CA could add one, and get what the service sends first.
    """
    if protocol not in HTTP_LIKE:
        peers = [one for one in peers if allows_any(intentions, one.name, default_allow=out.options.default_allow)]
    return add_roots(out, roots, peers, out.options.closing_mark)


def inbound_filter_chain(
    out: Output, inbound: Inbound, stat_prefix: str, cluster: str, routes: str | Message, *first: Message
) -> Message:
    """
    Envoy's C{FilterChain}.

    @param cluster: where connections go; C{routes}: where requests go, if the protocol has them.
    @param first: network filters that run before the intentions are checked.
    """
    options, is_http = out.options, inbound.protocol in HTTP_LIKE
    for intention in inbound.intentions:
        if problem := denial_reason(intention, is_http=is_http):
            pair = f"{intention.source_name} => {intention.destination_name}"
            out.problem(f"the intention {pair} denies everything: {problem}")
    providers = add_jwt_providers(out, inbound.jwt_providers) if is_http else {}
    unusable = {name: entry for name, entry in inbound.jwt_providers.items() if is_http and name not in providers}
    for name in sorted(unusable):
        out.denied(f"the jwt-provider {name} cannot be used, so no token of it is accepted for {inbound.service}")
    rules = prebuilt("Rules", _rules(out, inbound, providers, is_http=is_http))
    if is_http:
        features = _features(out, inbound, providers)
        add_rules(out, features, rules, has_permissions=inbound.has_permissions)
        intentions = intention_filters(out, features, [COUNTING_FILTER] if inbound.call_log else [])
        authorization = [*_forged_claims_filters(unusable), *jwt_filters(providers), *intentions]
        filters = [_http_filter(out, inbound, authorization, stat_prefix, routes)]
    else:
        rbac = envoy_filter("network.rbac", "NetworkRBAC", rules=rules, stat_prefix="connect_authz")
        filters = [rbac, tcp_proxy(out, stat_prefix, cluster, inbound.idle_timeout)]
    if inbound.call_log:
        filters = inbound.call_log.added_to(filters, is_http=is_http)
    domains = {"": options.trust_domain, **inbound.peers}
    ids = None if is_http else allowed_ids(inbound.intentions, domains, default_allow=options.default_allow)
    tls = downstream_tls(out, inbound.protocol if inbound.is_sidecar else "tcp", inbound.leaf, inbound.roots, ids)
    ambiguity_guard = ambiguity_filters(options.trust_domain, inbound.peers.values())
    chain = {"filters": [*first, *ambiguity_guard, *filters], "transport_socket": tls}
    return {**chain, "metadata": chain_metadata(rules)} if is_http else chain


def add_rules_of_old_chain(out: Output, chain: ChainFeatures, inbound: Inbound) -> bool:
    """Add the rules for an HTTP filter chain that Envoy still drains. Return True, so that a failure shows."""
    providers = add_jwt_providers(out, inbound.jwt_providers)
    current = _features(out, inbound, providers)
    if chain.can_enforce(current, has_permissions=inbound.has_permissions):
        add_rules(out, chain, _rules(out, inbound, providers, is_http=True), has_permissions=inbound.has_permissions)
    else:
        keeps_permissions = chain.normalization == current.normalization
        intentions = [without_requirements(one, keeps_permissions=keeps_permissions) for one in inbound.intentions]
        relaxed = replace(inbound, intentions=intentions)
        rules = _rules(out, relaxed, {}, is_http=True)
        if chain.peers and out.options.default_allow:  # no rule names a peer that has been removed
            rules = denying_other_domains(rules, [out.options.trust_domain, *inbound.peers.values()])
        add_later_denies(out, chain, rules, has_permissions=relaxed.has_permissions)
    return True


def _rules(out: Output, inbound: Inbound, providers: Mapping[str, Message], *, is_http: bool) -> Message:
    options = out.options
    return rbac_rules(
        inbound.intentions,
        options.trust_domain,
        default_allow=options.default_allow,
        is_http=is_http,
        peers=inbound.peers,
        datacenter=options.datacenter,
        issuers={name: provider["issuer"] for name, provider in providers.items()},
    )


def _features(out: Output, inbound: Inbound, providers: Mapping[str, Message]) -> ChainFeatures:
    """Return the features of the current HTTP filter chain. A provider that cannot be used counts with its name."""
    rules = _normalization(out, inbound)
    named = [name.encode() + encode("JwtProvider", providers.get(name, {})) for name in sorted(inbound.jwt_providers)]
    return ChainFeatures(
        service="" if inbound.is_sidecar else inbound.service,
        normalization="" if rules is None else digest(encode("HttpConnectionManager", normalization_fields(rules))),
        providers=digest(*named),
        peers=digest(*(f"{name} {domain}".encode() for name, domain in sorted(inbound.peers.items()))),
    )


def _normalization(out: Output, inbound: Inbound) -> RequestNormalizationMeshConfig | None:
    """A terminating gateway leaves requests as they are, unless they could evade an intention with permissions."""
    return mesh_normalization(out) if inbound.is_sidecar or inbound.has_permissions else None


def _forged_claims_filters(unusable: JWTProviders) -> list[Message]:
    """Return the filter that removes a caller's own headers with claims, as Envoy does for the providers it has."""
    headers = [entry.forwarding.header_name for entry in unusable.values() if entry and entry.forwarding]
    rules = [{"remove": header} for header in headers if not changed_header_problem(header)]
    if not rules:
        return []
    return [envoy_filter("http.header_mutation", "HeaderMutation", mutations={"request_mutations": rules})]


def _http_filter(
    out: Output, inbound: Inbound, authorization: list[Message], stat_prefix: str, routes: str | Message
) -> Message:
    """The service gets the client's certificate in a header; as in Consul, not with gRPC."""
    mesh = out.options.mesh.http or MeshHTTPConfig()
    forwards = inbound.protocol != "grpc" and not mesh.sanitize_x_forwarded_client_cert
    normalization = _normalization(out, inbound)
    path_guard = [permissions_guard(out.options.has_sourced_metadata)] if normalizes_paths(normalization) else []
    filters = [*authorization, *path_guard, *inbound.rate_limit]
    if forwards and inbound.is_sidecar:
        filters.append(_identity_metadata_filter())
    if inbound.peers and not forwards:  # the intentions need the header, which names the callers from peers
        filters.append(REMOVE_HEADER)
    return http_connection_manager(
        out,
        stat_prefix,
        inbound.protocol,
        routes,
        http_filters=filters,
        client_certificate="APPEND_FORWARD" if forwards or inbound.peers else "",
        normalization=normalization,
        overrides={"max_request_headers_kb": limit} if (limit := inbound.max_request_headers_kb) else None,
    )


def _identity_metadata_filter() -> Message:
    """Copies the parts of the client's SPIFFE ID to the metadata C{consul}, for extensions and access logs."""
    rules = [
        {
            "header": "x-forwarded-client-cert",
            "on_header_present": {
                "metadata_namespace": "consul",
                "key": key,
                "regex_value_rewrite": {"pattern": {"regex": _IDENTITY}, "substitution": f"\\{group}"},
            },
        }
        for group, key in enumerate(_IDENTITY_KEYS, 1)
    ]
    return envoy_filter("http.header_to_metadata", "HeaderToMetadata", request_rules=rules)
