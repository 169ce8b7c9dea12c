"""
Mutual TLS between proxies. Certificates and roots are secrets (SDS): resources of their own, which listeners and
clusters only name. So Envoy replaces them without draining a listener or closing a connection.

Source: Envoy's documentation of the secret discovery service; Consul's documentation of C{mesh} entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.connect.proxies.envoy_protobuf import SECRET, Message, typed
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.proxies.tls import mesh_tls_parameters
from txconsul.features.envoy.resources.builders.config_source import config_source
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.peering import PeerTrust

#: The names of the secrets with the proxy's own certificate, and with the roots of this cluster.
LEAF, ROOTS = "leaf", "roots"
#: Stands for a certificate that Envoy has, and the agent does not.
KEPT_BY_ENVOY = IssuedCert()


class UpstreamTLS(Record, frozen=True):
    """
    How a proxy verifies the other end.

    @ivar identities: the SPIFFE IDs that it accepts; at least one.
    @ivar roots: the name of a secret.
    """

    sni: str
    identities: tuple[str, ...]
    roots: str = ROOTS


# ---- secrets ----


def linked_leaf_name(service: str) -> str:
    """The name of the secret with a service's certificate at a terminating gateway."""
    return f"{LEAF}:{service}"


def add_leaf(out: Output, leaf: IssuedCert, name: str = LEAF) -> None:
    """Add the secret with a certificate and its key."""
    if leaf is KEPT_BY_ENVOY:
        out.keep(SECRET, name)
    else:
        out.part(_add_certificate, f"secret {name}", name, leaf.cert_pem, leaf.private_key_pem)


def _add_certificate(out: Output, name: str, chain: str, key: str) -> None:
    certificate = {"certificate_chain": {"inline_string": chain}, "private_key": {"inline_string": key}}
    out.add(SECRET, {"name": name, "tls_certificate": certificate})


def add_roots(out: Output, roots: IndexedCARoots, peers: Sequence[PeerTrust] = (), closing_mark: int = 0) -> str:
    """
    Add the secret with the roots of this cluster; with peers, one that has their roots as well.

    @return: its name. It changes with the peers, so that Envoy drains the connections of a peer that loses its access.
        It also changes with the C{closing_mark}, when old roots are dropped.
    """
    own, name = [root.root_cert for root in roots.roots], f"{ROOTS}@{closing_mark}" if closing_mark else ROOTS
    if not peers:
        out.part(_add_trusted, f"secret {name}", name, own)
        return name
    bundles = {peer.trust_domain: [*peer.root_pems] for peer in peers}
    name = "+".join([name, *sorted(bundles)])
    out.part(_add_trust_domains, f"secret {name}", name, {roots.trust_domain: own, **bundles})
    return name


def add_caller_roots(out: Output, peers: Sequence[PeerTrust]) -> str:
    """
    Add the secret with which a mesh gateway accepts only services of these peers, and only with an ID that it can
    repeat unambiguously in C{x-forwarded-client-cert}.

    @return: its name; see L{add_roots}.
    """
    bundles = {peer.trust_domain: [*peer.root_pems] for peer in peers}
    name = "+".join(["callers", *sorted(bundles)])
    out.part(_add_trust_domains, f"secret {name}", name, bundles, '^spiffe://[^;,"]+/svc/[^;,"]+$')
    return name


def peer_roots_name(peer: PeerTrust) -> str:
    """The name of the secret of L{add_peer_roots}."""
    return f"peer-roots:{peer.name}"


def add_peer_roots(out: Output, peer: PeerTrust) -> None:
    """Add the secret with only the roots of a peer, for connections to it."""
    out.part(_add_trusted, f"secret {peer_roots_name(peer)}", peer_roots_name(peer), peer.root_pems)


def _add_trusted(out: Output, name: str, roots: Sequence[str]) -> None:
    out.add(SECRET, {"name": name, "validation_context": {"trusted_ca": _bundle(roots)}})


def _add_trust_domains(out: Output, name: str, bundles: dict[str, list[str]], id_regex: str = "") -> None:
    """Each trust domain is only verified with its own roots."""
    domains = [{"name": domain, "trust_bundle": _bundle(roots)} for domain, roots in bundles.items()]
    validator = {
        "name": "envoy.tls.cert_validator.spiffe",
        "typed_config": typed("SpiffeValidator", trust_domains=domains),
    }
    ids = [{"san_type": "URI", "matcher": {"safe_regex": {"regex": id_regex}}}] if id_regex else None
    context = {"custom_validator_config": validator, "match_typed_subject_alt_names": ids}
    out.add(SECRET, {"name": name, "validation_context": context})


def _bundle(roots: Iterable[str]) -> Message:
    return {"inline_string": "".join([f"{root.rstrip()}\n" for root in roots])}


# ---- their use ----


def secret_config(name: str) -> Message:
    """
    Envoy's C{SdsSecretConfig}. Its source never varies: for another source, Envoy would wait for a secret that it has
    already, without asking for it.
    """
    return {"name": name, "sds_config": config_source()}


def upstream_tls(out: Output, tls: UpstreamTLS) -> Message:
    """
    Envoy's C{TransportSocket} for connections to another proxy.

    @raise BadSetting: there is no identity. Envoy would accept any.
    """
    if not tls.identities:
        raise BadSetting("the identity of the upstream is unknown")
    limits = out.options.mesh.tls
    context = {
        "tls_params": mesh_tls_parameters(limits.outgoing if limits else None),
        "tls_certificate_sds_secret_configs": [secret_config(LEAF)],
        **_validation(tls.roots, [{"exact": identity} for identity in tls.identities]),
    }
    return {"name": "tls", "typed_config": typed("UpstreamTlsContext", common_tls_context=context, sni=tls.sni)}


def downstream_tls(out: Output, protocol: str, leaf: str, roots: str, ids: Sequence[Message] | None = None) -> Message:
    """
    Envoy's C{TransportSocket} for connections from other proxies.

    @param leaf: the name of a secret; likewise C{roots}.
    @param ids: Envoy's C{StringMatcher}s for the SPIFFE IDs that it accepts, at least one; None for all.
    """
    limits = out.options.mesh.tls
    context = {
        "tls_params": mesh_tls_parameters(limits.incoming if limits else None),
        "tls_certificate_sds_secret_configs": [secret_config(leaf)],
        **_validation(roots, ids),
        "alpn_protocols": alpn_protocols(protocol),
    }
    config = typed("DownstreamTlsContext", common_tls_context=context, require_client_certificate=True)
    return {"name": "tls", "typed_config": config}


def _validation(roots: str, ids: Sequence[Message] | None) -> Message:
    secret = {"validation_context_sds_secret_config": secret_config(roots)}
    if ids is None:
        return secret
    names = {"match_typed_subject_alt_names": [{"san_type": "URI", "matcher": matcher} for matcher in ids]}
    return {"combined_validation_context": {"default_validation_context": names, **secret}}


def alpn_protocols(protocol: str) -> list[str]:
    """What a listener for a protocol offers in the TLS handshake."""
    return ["h2", "http/1.1"] if protocol in ("http2", "grpc") else ["http/1.1"] if protocol == "http" else []
