"""
The authority that signs the agents' certificates in a secured cluster. It is not the mesh's.

Keys and certificates are PEM. Time, in seconds since 1970, and randomness are arguments.

Source: RFC 5280; docs/internals/secure.md.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Any
from uuid import UUID

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec.structs import replace

from txconsul.connect.ca.certificate_parsing import (
    BadCertificate,
    PrivateKey,
    extension,
    is_authority,
    key_id,
    read_certificate,
    read_key,
)
from txconsul.connect.ca.signing import certificate_builder, key_usage, new_key, sign
from txconsul.records.secure.cluster import (
    SERVER,
    AgentRecord,
    Founding,
    PublicAuthority,
    SecureCluster,
    ServerAddresses,
)
from txconsul.records.secure.setup import Credentials

#: Returns this many unpredictable bytes.
Entropy = Callable[[int], bytes]

ROOT_SECONDS = 3650 * 86400
CERTIFICATE_SECONDS = 30 * 86400
#: Certificates are valid from this long before their issue, because clocks differ.
EARLY_SECONDS = 3600
#: An agent that has missed more rotations than this needs a new invitation.
LINKS_MAX = 32
#: The most signatures that are verified for one chain.
_SIGNATURES_MAX = 4 * LINKS_MAX
_UNVERIFIABLE = (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm)


# ---- keys ----


def new_private_key(entropy: Entropy) -> str:
    """Create a key on the curve P-256."""
    return new_key("ec", 256, entropy)[1]


def new_gossip_key(entropy: Entropy) -> str:
    """Create a key for gossip, in base64."""
    return b64encode(entropy(32)).decode()


def public_key_of(holder: str | x509.Certificate) -> str:
    """The public key of a certificate or of a private key."""
    return str(_public_key(holder).public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode())


def fingerprint(holder: str | x509.Certificate) -> str:
    """The SHA-256 of the public key of a certificate, a private key or a public key, in hex."""
    return key_id(_public_key(holder)).hex()


def _public_key(holder: str | x509.Certificate) -> Any:
    if not isinstance(holder, str):
        return holder.public_key()
    if "-----BEGIN CERTIFICATE" in holder:
        return read_certificate(holder).public_key()
    if "-----BEGIN PUBLIC KEY" in holder:
        return load_pem_public_key(holder.encode())
    return read_key(holder).public_key()


# ---- roots ----


def new_root(datacenter: str, now: float, entropy: Entropy, earlier: float = 0.0) -> tuple[str, str]:
    """
    Create a root certificate, and return it with its key.

    @param earlier: seconds by which its validity begins earlier than usual.
    """
    key, pem = new_key("ec", 256, entropy)
    name = _common_name(f"txconsul agents {datacenter[:30]} {fingerprint(pem)[:16]}")
    return _authority_certificate(name, key.public_key(), name, key, now, entropy, earlier), pem


def link(root: str, signer_root: str, signer_key: str, now: float, entropy: Entropy, earlier: float = 0.0) -> str:
    """Sign a root with another one, so that agents which know only that one accept its certificates."""
    certificate, issuer = read_certificate(root), read_certificate(signer_root).subject
    return _authority_certificate(
        certificate.subject, certificate.public_key(), issuer, read_key(signer_key), now, entropy, earlier
    )


def with_new_root(cluster: SecureCluster, now: float, entropy: Entropy, *, sends_links: bool = False) -> SecureCluster:
    """
    Make a new root the active one. The earlier roots stay trusted.

    Its validity begins with that of the present root: if this clock is ahead, the agents must still accept each other
    after it is set back.

    @param sends_links: see L{PublicAuthority}. It lasts until the next new root.
    """
    old = cluster.authority
    backdate_seconds = max(now - read_certificate(old.roots[-1]).not_valid_before_utc.timestamp(), 0.0)
    root, key = new_root(old.datacenter, now, entropy, backdate_seconds)
    links = (*old.links, link(root, old.roots[-1], cluster.private_key, now, entropy, backdate_seconds))[-LINKS_MAX:]
    authority = replace(old, roots=(*old.roots, root), links=links, sends_links=sends_links, version=old.version + 1)
    return replace(cluster, authority=authority, private_key=key)


def _authority_certificate(
    subject: x509.Name, public: Any, issuer: x509.Name, key: PrivateKey, now: float, entropy: Entropy, earlier: float
) -> str:
    builder = (
        _begin(subject, public, issuer, key, now - earlier, ROOT_SECONDS + earlier, entropy)
        .add_extension(key_usage(digital_signature=True, key_cert_sign=True, crl_sign=True), critical=True)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    )
    return sign(builder, key)


def _begin(
    subject: x509.Name, public: Any, issuer: x509.Name, key: PrivateKey, now: float, lifetime: float, entropy: Entropy
) -> x509.CertificateBuilder:
    serial = 1 + int.from_bytes(entropy(16), "big")
    return (
        certificate_builder(subject, issuer, public, serial, now - EARLY_SECONDS, lifetime + EARLY_SECONDS)
        .add_extension(x509.SubjectKeyIdentifier(key_id(public)), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier(key_id(key.public_key()), None, None), critical=False)
    )


def _common_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:64])])


# ---- agents ----


def server_name(datacenter: str, domain: str) -> str:
    """The name in the certificates of a datacenter's servers."""
    return f"server.{datacenter}.{domain.removesuffix('.')}"


def sign_agent(
    cluster: SecureCluster,
    role: str,
    node_name: str,
    public_key: str,
    addresses: Iterable[str],
    now: float,
    entropy: Entropy,
    lifetime: float = CERTIFICATE_SECONDS,
) -> str:
    """
    Sign an agent's certificate with the active root. A client agent's has nothing that the agent has chosen.

    @param addresses: IP addresses besides loopback. Other strings are ignored.
    """
    datacenter, domain = cluster.authority.datacenter, cluster.domain.removesuffix(".")
    name = server_name(datacenter, domain) if role == SERVER else f"client.{datacenter}.{domain}"
    hosts = [name, f"{node_name}.{name}", "localhost"] if role == SERVER else [name, "localhost"]
    names: list[x509.GeneralName] = [x509.DNSName(host) for host in hosts]
    for text in ("127.0.0.1", "::1", *addresses):
        with suppress(ValueError):
            address = ip_address(text.partition("%")[0])
            names.append(x509.IPAddress(getattr(address, "ipv4_mapped", None) or address))
    issuer, key = read_certificate(cluster.authority.roots[-1]).subject, read_key(cluster.private_key)
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH]
    builder = (
        _begin(_common_name(name), _public_key(public_key), issuer, key, now, lifetime, entropy)
        .add_extension(key_usage(digital_signature=True), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName(dict.fromkeys(names)), critical=False)
    )
    return sign(builder, key)


def self_signed(private_key: str, now: float, entropy: Entropy) -> str:
    """Create the certificate with which an agent proves its key in a setup connection. Only the key in it counts."""
    key, name = read_key(private_key), _common_name("txconsul setup")
    return sign(_begin(name, key.public_key(), name, key, now, CERTIFICATE_SECONDS, entropy), key)


def new_founding(
    datacenter: str, domain: str, node_name: str, node_id: str, private_key: str, now: float, entropy: Entropy
) -> Founding:
    """
    Create all keys and tokens of a new cluster.

    @param private_key: that of its first server.
    """

    def new_id() -> str:
        return str(UUID(bytes=entropy(16)))

    root, key = new_root(datacenter, now, entropy)
    cluster = SecureCluster(
        authority=PublicAuthority(cluster_id=new_id(), datacenter=datacenter, version=1, roots=(root,), links=(root,)),
        private_key=key,
        domain=domain.removesuffix("."),
        lan_keys=(new_gossip_key(entropy),),
        wan_keys=(new_gossip_key(entropy),),
        replication_token=new_id(),
    )
    agent = AgentRecord(
        name=node_name,
        node_id=node_id,
        role=SERVER,
        key=fingerprint(private_key),
        token_accessor=new_id(),
        dns_accessor=new_id(),
        is_complete=True,
        created=now,
    )
    return Founding(cluster=cluster, agent=agent, agent_token=new_id(), dns_token=new_id(), management_token=new_id())


def credentials_for(
    cluster: SecureCluster,
    role: str,
    certificate: str,
    primary_datacenter: str,
    agent_token: str,
    dns_token: str,
    servers: Iterable[ServerAddresses],
) -> Credentials:
    """Select what an agent with this role may know."""
    credentials = Credentials(
        certificate=certificate,
        authority=cluster.authority,
        primary_datacenter=primary_datacenter,
        domain=cluster.domain,
        role=role,
        agent_token=agent_token,
        dns_token=dns_token,
        lan_keys=cluster.lan_keys,
        servers=tuple(servers),
    )
    if role != SERVER:
        return credentials
    return replace(
        credentials,
        wan_keys=cluster.wan_keys,
        replication_token=cluster.replication_token,
        datacenters=cluster.datacenters,
    )


# ---- chains ----


def ordinary_chain(certificate: str, authority: PublicAuthority) -> tuple[str, ...]:
    """An agent's certificate, and the links that a trusted root has signed (C{sends_links}: all), the newest first."""
    trusted = {read_certificate(root).subject for root in authority.roots}
    links = ((pem, read_certificate(pem)) for pem in reversed(authority.links))
    signed = ((pem, link) for pem, link in links if link.issuer != link.subject)
    return (certificate, *(pem for pem, link in signed if authority.sends_links or link.issuer in trusted))


def setup_chain(certificate: str, authority: PublicAuthority) -> tuple[str, ...]:
    """A server's certificate, with all links and roots. An agent that knows any of these roots can verify it."""
    return tuple(dict.fromkeys((certificate, *reversed(authority.links), *authority.roots)))


def chain_problem(chain: Sequence[x509.Certificate], roots: Collection[str], name: str, now: float) -> str:
    """
    Return why a chain is not accepted; empty if it is.

    @param chain: a certificate, then those of authorities in any order. One of them must have the key of a root.
    @param roots: the fingerprints of the trusted roots.
    @param name: the DNS name that the certificate must have.
    """
    if not chain:
        return "it has no certificate"
    leaf = chain[0]
    try:
        authorities = [other for other in chain[1:] if is_authority(other) and _is_valid(other, now)]
        if not _leads_to_root(leaf, authorities, roots):
            if any(fingerprint(other) in roots and not _is_valid(other, now) for other in chain[1:]):
                return "the certificate of its CA has expired or is not yet valid: check the clocks"
            return "its certificate is not from the expected CA"
        names = extension(leaf, x509.SubjectAlternativeName)
        hosts = names.get_values_for_type(x509.DNSName) if names else ()
        if is_authority(leaf) or name.lower() not in map(str.lower, hosts):
            return f"its certificate is not valid for {name}"
    except (BadCertificate, *_UNVERIFIABLE):
        return "its certificate is malformed"
    return "" if _is_valid(leaf, now) else "its certificate has expired or is not yet valid: check the clocks"


def _leads_to_root(leaf: x509.Certificate, authorities: list[x509.Certificate], roots: Collection[str]) -> bool:
    """Return whether valid signatures lead from C{leaf} to a root. After a restore, a root may have several links."""
    reached_certificates, signatures = [leaf], 0
    for certificate in reached_certificates:
        for issuer in [other for other in authorities if other.subject == certificate.issuer]:
            signatures += 1
            if signatures > _SIGNATURES_MAX:
                return False
            try:
                certificate.verify_directly_issued_by(issuer)
            except _UNVERIFIABLE:
                continue
            if fingerprint(issuer) in roots:
                return True
            authorities.remove(issuer)
            reached_certificates.append(issuer)
    return False


def _is_valid(certificate: x509.Certificate, now: float) -> bool:
    return certificate.not_valid_before_utc.timestamp() <= now <= certificate.not_valid_after_utc.timestamp()
