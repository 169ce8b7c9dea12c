"""
Changes of the list of root certificates, as pure functions. Times are seconds since 1970.

The record of the active root also has the intermediate certificate that signs leaf certificates in this datacenter, if
there is one. It is the last of C{intermediate_certs}, and C{signing_key_id} names its key.

An inactive root without C{signing_key_id} is I{announced}: a new primary datacenter will sign under it once it is
trusted everywhere. An inactive root without C{rotated_out_at} is never removed, also by Consul. If
it has a cross-signed certificate, it is the I{successor} of the active root, which the leader is just replacing.

Source: the roots that Consul's leaders write.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import takewhile

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from txconsul.connect.ca.certificate_parsing import (
    UNREADABLE,
    authority_key_id,
    read_certificate,
    signing_key_id,
    uris_of,
)
from txconsul.connect.ca.intermediate_certificates import is_past_half_life
from txconsul.connect.ca.spiffe import AuthorityID, trust_domain
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.closing_mark import closing_mark, with_closing_mark
from txconsul.records.raft.log import NO_TIME

_YEAR_SECONDS = 365 * 86400.0
#: A generated root is replaced so long before its end. That is twice the longest lifetime of leaf certificates.
REPLACE_SECONDS = 2 * _YEAR_SECONDS
#: A root keeps the cross-signed certificates of so many earlier roots.
EARLIER_ROOTS_MAX = 8


def with_cross_signed(root: CARoot, pem: str, predecessor: CARoot) -> CARoot:
    """Return a new root with its certificate from its predecessor, and with those that lead on to older roots."""
    key = read_certificate(predecessor.root_cert).public_key()
    own = [one for one in predecessor.intermediate_certs or () if read_certificate(one).public_key() == key]
    earlier = (own[0], *(predecessor.earlier_certs or ()))[:EARLIER_ROOTS_MAX] if own else None
    return replace(root, intermediate_certs=(pem,), earlier_certs=earlier)


def valid_earlier_certs(root: CARoot, now: float) -> list[str]:
    """Return the cross-signed certificates of earlier roots, up to the first one that has expired."""
    return list(
        takewhile(lambda pem: now < read_certificate(pem).not_valid_after_utc.timestamp(), root.earlier_certs or ())
    )


def with_active(roots: Sequence[CARoot], root: CARoot, now: float) -> tuple[CARoot, ...]:
    """
    The roots with C{root} as the active one. It replaces a record with the same ID.

    It gets the closing mark of the root that was active, since another mark would close all connections.
    """
    packed_now = pack_time(int(now * SECOND))
    others = [other for other in roots if other.id != root.id]
    inactive = [
        _unannounced(replace(one, active=False, earlier_certs=None, rotated_out_at=packed_now)) if one.active else one
        for one in others
    ]
    return (*inactive, replace(root, name=with_closing_mark(root.name, active_closing_mark(roots))))


def active_closing_mark(roots: Iterable[CARoot]) -> int:
    """Return the L{closing_mark} of the active root."""
    return next((closing_mark(root.name) for root in roots if root.active), 0)


def without_old(active: CARoot, lowest_mark: int) -> tuple[CARoot, ...]:
    """
    Return the roots that remain after a drop: the active one, with a higher closing mark.

    It keeps its cross-signed certificates. They lead only from its key to the old roots, for peers that were away.
    """
    mark = max(lowest_mark, closing_mark(active.name) + 1)
    return (replace(active, name=with_closing_mark(active.name, mark)),)


def distrust_obstacle(roots: Sequence[CARoot]) -> str:
    """Return why the roots that are not active cannot be dropped; empty if they can."""
    active = next((root for root in roots if root.active), None)
    if active is None:
        return "the CA has no root yet"
    if announced(roots):
        return "this datacenter has become the primary, and its own root is not active yet"
    keys = _public_keys(active)
    for old in roots:
        if not old.active and (old.signing_key_id == active.signing_key_id or keys & _public_keys(old)):
            return "the active root shares a key with an old one, whose certificates stay valid. Replace the key first"
    return ""


def _public_keys(root: CARoot) -> set[bytes]:
    """Return the keys of all certificates that proxies trust for a root. One from Vault may come with its issuers."""
    certificates = x509.load_pem_x509_certificates(root.root_cert.encode())
    return {one.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo) for one in certificates}


def _unannounced(root: CARoot) -> CARoot:
    """Give an inactive root its own ID in place of a missing key ID, which an operator's certificate may lack."""
    return root if root.active or root.signing_key_id else replace(root, signing_key_id=root.id)


def replacements(roots: Iterable[CARoot]) -> dict[str, str]:
    """Return the IDs of the replaced roots, by names that differ if a root is replaced again."""
    replaced = (root for root in roots if not root.active and root.rotated_out_at != NO_TIME)
    return {f"{root.id}/{unpack_time(root.rotated_out_at)}": root.id for root in replaced}


def announced(roots: Sequence[CARoot]) -> CARoot | None:
    """
    Return the root that will become the active one; None if there is none.

    Consul and 0.9.0 also list a replaced root without a key ID, if its certificate has none. So such a root counts only
    while the datacenter still signs as a secondary.
    """
    for root in roots:
        if not root.active and not root.signing_key_id:
            has_key_id = signing_key_id(read_certificate(root.root_cert))
            if has_key_id or any(other.active and is_of_secondary(other) for other in roots):
                return root
    return None


def with_announced(roots: Iterable[CARoot], root: CARoot, now: float) -> tuple[CARoot, ...]:
    """The roots with C{root} as the announced one."""
    others = with_trusted([other for other in roots if other.id != root.id], (), now)
    return (*map(_unannounced, others), replace(root, active=False, signing_key_id=""))


def is_due_for_replacement(root: CARoot, lifetime: float, now: float) -> bool:
    """
    Return whether a generated root ends within L{REPLACE_SECONDS}, and within half of its lifetime.

    @param lifetime: that of a new root.
    """
    begins, ends = unpack_time(root.not_before) / SECOND, unpack_time(root.not_after) / SECOND
    return ends - now <= min(REPLACE_SECONDS, (ends - begins) / 2, lifetime / 2)


def successor_begins(root: CARoot, lifetime: float, now: float) -> float:
    """
    Return the start of the validity for the successor of a root. It is early, since the leader's clock may be ahead.

    A short-lived root begins only a little earlier, because the doctor warns in the last part of its validity.
    """
    return min(now, unpack_time(root.not_before) / SECOND) if lifetime >= _YEAR_SECONDS else now - lifetime / 10


def successor(roots: Iterable[CARoot]) -> CARoot | None:
    """Return the root that is about to replace the active one; None if there is none."""
    waiting = (root for root in roots if not root.active and root.rotated_out_at == NO_TIME)
    return next((root for root in waiting if root.intermediate_certs), None)


def with_trusted(roots: Iterable[CARoot], listed: Iterable[CARoot], now: float) -> tuple[CARoot, ...]:
    """
    Return C{roots} with the primary datacenter's C{listed} roots added as inactive ones. A root that the primary no
    longer lists counts as replaced from now on.
    """
    theirs, packed_now = {root.id: root for root in listed}, pack_time(int(now * SECOND))
    merged = []
    for root in roots:
        is_listed = theirs.pop(root.id, None) is not None
        if not root.active and root.rotated_out_at == NO_TIME:
            root = replace(_without_signer(root), rotated_out_at=NO_TIME if is_listed else packed_now)
        merged.append(root)
    return (*merged, *map(_without_signer, theirs.values()))


def _without_signer(root: CARoot) -> CARoot:
    key = signing_key_id(read_certificate(root.root_cert))
    return _unannounced(replace(root, active=False, earlier_certs=None, intermediate_certs=None, signing_key_id=key))


def is_of_secondary(root: CARoot) -> bool:
    """Whether the intermediate certificate has the name that Consul's providers give it in a secondary datacenter."""
    certificate = intermediate_of(root)
    names = () if certificate is None else certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return any(str(name.value).startswith("sec-") for name in names)


def signer_ends(root: CARoot) -> float:
    """When the certificate ends that signs leaf certificates."""
    return (intermediate_of(root) or read_certificate(root.root_cert)).not_valid_after_utc.timestamp()


def intermediate_of(root: CARoot) -> x509.Certificate | None:
    """The intermediate certificate that signs leaf certificates; None if the root signs them itself."""
    if not root.intermediate_certs or root.signing_key_id == signing_key_id(read_certificate(root.root_cert)):
        return None
    return read_certificate(root.intermediate_certs[-1])


def is_due(root: CARoot, now: float) -> bool:
    """Whether the intermediate certificate must be renewed."""
    certificate = intermediate_of(root)
    return certificate is not None and (is_past_half_life(certificate, now) or is_early(root, now))


def is_early(root: CARoot, now: float) -> bool:
    """Return whether the intermediate certificate is not valid yet, as after a clock was ahead."""
    certificate = intermediate_of(root)
    return certificate is not None and now < certificate.not_valid_before_utc.timestamp()


def with_intermediate(root: CARoot, pem: str, now: float) -> CARoot:
    """The record with an intermediate certificate that signs from now on, and without the expired ones."""
    certificate = read_certificate(pem)
    if certificate == intermediate_of(root):
        return root
    known = [(other, read_certificate(other)) for other in root.intermediate_certs or ()]
    kept = [other for other, parsed in known if parsed != certificate and parsed.not_valid_after_utc.timestamp() > now]
    return replace(root, intermediate_certs=(*kept, pem), signing_key_id=signing_key_id(certificate))


def can_sign_under(root: CARoot, pem: str, now: float) -> bool:
    """Whether a provider's intermediate certificate is valid, and was made for this root and this cluster."""
    if not pem:
        return False
    certificate, issuer = read_certificate(pem), read_certificate(root.root_cert)
    if certificate == issuer or certificate.not_valid_after_utc.timestamp() <= now:
        return False
    if certificate == intermediate_of(root):
        return True
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, *UNREADABLE):
        return False
    own = str(AuthorityID(trust_domain(root.external_trust_domain)))
    return authority_key_id(certificate) == signing_key_id(issuer) and own in uris_of(certificate)
