"""
What a secured datacenter knows of the others, and how an exchange changes that. All functions are pure.

Only a datacenter itself changes its roots. Any known one introduces unknown ones. Only the primary replaces or forgets
one, and has the WAN's gossip keys and the replication token. See docs/internals/secure.md.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from msgspec.structs import replace

from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.connect.ca.certificate_parsing import BadCertificate, read_certificate
from txconsul.errors import InvalidRequest
from txconsul.records.secure.cluster import (
    ForgottenDatacenter,
    Founding,
    KnownDatacenter,
    PublicAuthority,
    SecureCluster,
    ServerAddresses,
    StoredReplacement,
)
from txconsul.records.secure.datacenters import DatacenterReport
from txconsul.records.secure.gossip import RingRotation

#: The most other datacenters, and the most forgotten ones that are remembered.
DATACENTERS_MAX = 100


def known_datacenter(cluster: SecureCluster, name: str) -> KnownDatacenter | None:
    """The other datacenter with this name."""
    return next((known for known in cluster.datacenters if known.name == name), None)


def report_of(cluster: SecureCluster, servers: Iterable[ServerAddresses], *, is_primary: bool) -> DatacenterReport:
    """Build the report about this cluster for another datacenter. Only the primary includes the shared secrets."""
    report = DatacenterReport(
        authority=replace(cluster.authority, links=()),
        datacenters=tuple(
            replace(known, confirmed=0, founder_key="", invitation_hash="") for known in cluster.datacenters
        ),
        forgotten=cluster.forgotten,
        is_primary=is_primary,
        servers=tuple(servers),
    )
    if not is_primary:
        return report
    return replace(
        report,
        wan_keys=cluster.wan_keys,
        wan_rotation=cluster.wan_rotation,
        replacement=cluster.replacement.number,
        replication_token=cluster.replication_token,
    )


def addressed_to(report: DatacenterReport, receiver: str, its_digest: str) -> DatacenterReport:
    """
    Add the digest to a report, and leave out the third datacenters if the receiver knows the same ones.

    The digest has only their names and generations, since L{with_report} ignores all else about a known one.

    @param its_digest: from the receiver's last report; empty if that is unknown.
    """
    thirds = sorted((known.name, known.generation) for known in report.datacenters if known.name != receiver)
    digest = sha256(repr(thirds).encode()).hexdigest()
    sent = [known for known in report.datacenters if known.name == receiver or digest != its_digest]
    return replace(report, digest=digest, datacenters=tuple(sent))


def with_report(cluster: SecureCluster, report: DatacenterReport, primary: str) -> SecureCluster:
    """
    Apply the report of a known datacenter, whose server has proven to be one.

    @param primary: the name of the primary datacenter, as it is configured here.
    @return: an equal record if nothing is new. Its version is higher if servers must apply a change.
    @raise InvalidRequest: the report is not acceptable.
    """
    own, name = cluster.authority, report.authority.datacenter
    known = known_datacenter(cluster, name)
    if known is None:
        raise InvalidRequest(unknown_datacenter(cluster, name))
    is_same_cluster = report.authority.cluster_id == known.authority.cluster_id
    if is_same_cluster and report.authority.version < known.authority.version:
        return cluster  # from a server that lags behind
    if report.authority != known.authority:
        check_authority(cluster, report.authority)
    earlier = {server.name: server for server in known.servers}
    stored = [other.authority for other in report.datacenters if other.authority.cluster_id == own.cluster_id]
    known = replace(
        known,
        authority=report.authority,
        founder_key="",
        servers=tuple(server if server.rpc else earlier.get(server.name, server) for server in report.servers),
        confirmed=max([known.confirmed if is_same_cluster else 0, *(authority.version for authority in stored)]),
    )
    is_from_primary = report.is_primary and name == primary
    changed = _with_known(cluster, known)
    if known.confirmed > own.version:  # the servers here have lost writes, and the other would ignore them
        cluster = replace(cluster, authority=replace(own, version=known.confirmed + 1))
        changed = replace(changed, authority=cluster.authority)
    if is_from_primary:
        changed = _with_shared_secrets(changed, report)
        for forgotten in report.forgotten:
            if forgotten.name not in (name, own.datacenter) and _is_later(changed, forgotten):
                changed = _without(changed, forgotten)
    for other in report.datacenters:
        is_new = _generation(changed, other.name) is None
        if other.name not in (name, own.datacenter) and (is_new or (is_from_primary and _is_later(changed, other))):
            changed = _with_introduced(changed, other)
    return _with_version(cluster, changed)


def with_new_datacenter(cluster: SecureCluster, new: KnownDatacenter, now: float) -> SecureCluster:
    """
    In the primary: admit a datacenter, in place of any other with its name.

    @raise InvalidRequest: its authority is not acceptable, or there are too many.
    """
    check_authority(cluster, new.authority)
    check_room(cluster, new.name)
    new = replace(new, authority=replace(new.authority, links=()), generation=_next_generation(cluster, new.name, now))
    return _with_version(cluster, _with_known(cluster, new))


def without_datacenter(cluster: SecureCluster, name: str, now: float) -> SecureCluster:
    """In the primary: forget a datacenter."""
    forgotten = ForgottenDatacenter(name=name, generation=_next_generation(cluster, name, now))
    return _with_version(cluster, _without(cluster, forgotten))


def as_secondary(founding: Founding, report: DatacenterReport) -> Founding:
    """Turn the founding of a cluster into that of a further datacenter, by the primary's response to its invitation."""
    own = founding.cluster.authority.datacenter
    cluster = _with_shared_secrets(replace(founding.cluster, forgotten=report.forgotten), report)
    cluster = replace(  # its own secrets are new
        cluster,
        lan_rotation=RingRotation(number=report.wan_rotation.number),
        replacement=StoredReplacement(number=report.replacement),
    )
    for known in (KnownDatacenter(authority=report.authority, servers=report.servers), *report.datacenters):
        if known.name != own:
            cluster = _with_known(cluster, known)
    return replace(founding, cluster=cluster, management_token="")


def unknown_datacenter(cluster: SecureCluster, name: str) -> str:
    """The error for a datacenter that is not known."""
    own = cluster.authority.datacenter
    if any(forgotten.name == name for forgotten in cluster.forgotten):
        return f"an operator has made datacenter {own} forget datacenter {name}"
    return f"datacenter {own} does not know a datacenter {name[:64]!a}"


def check_room(cluster: SecureCluster, name: str) -> None:
    """@raise InvalidRequest: a datacenter with this name would be one too many."""
    if len(cluster.datacenters) >= DATACENTERS_MAX and known_datacenter(cluster, name) is None:
        raise InvalidRequest(f"a secured datacenter can have at most {DATACENTERS_MAX} others")


def check_authority(cluster: SecureCluster, authority: PublicAuthority) -> None:
    """@raise InvalidRequest: another datacenter's roots are malformed, or belong to a third one or to this one."""
    name = authority.datacenter
    try:
        roots = [read_certificate(root) for root in authority.roots]
        for root in roots:
            root.verify_directly_issued_by(root)
        keys = {fingerprint(root) for root in roots}
    except BadCertificate, ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        keys = set()
    if not keys or not authority.cluster_id:
        raise InvalidRequest(f"the CA of datacenter {name} is malformed")
    others = [cluster.authority, *(known.authority for known in cluster.datacenters if known.name != name)]
    for other in others:
        if not keys.isdisjoint(map(fingerprint, other.roots)):
            raise InvalidRequest(f"datacenter {name} has a root certificate of datacenter {other.datacenter}")


def _with_shared_secrets(cluster: SecureCluster, report: DatacenterReport) -> SecureCluster:
    return replace(
        cluster, wan_keys=report.wan_keys, wan_rotation=report.wan_rotation, replication_token=report.replication_token
    )


def _with_introduced(cluster: SecureCluster, other: KnownDatacenter) -> SecureCluster:
    """Add a datacenter from a third one's report. Skip an unacceptable one, so that the rest of the report applies."""
    try:
        check_room(cluster, other.name)
        check_authority(cluster, other.authority)
    except InvalidRequest:
        return cluster
    return _with_known(cluster, other)


def _with_known(cluster: SecureCluster, known: KnownDatacenter) -> SecureCluster:
    others = [other for other in cluster.datacenters if other.name != known.name]
    return replace(
        cluster,
        datacenters=tuple(sorted([*others, known], key=lambda other: other.name)),
        forgotten=tuple(other for other in cluster.forgotten if other.name != known.name),
    )


def _without(cluster: SecureCluster, forgotten: ForgottenDatacenter) -> SecureCluster:
    earlier = [other for other in cluster.forgotten if other.name != forgotten.name]
    return replace(
        cluster,
        datacenters=tuple(other for other in cluster.datacenters if other.name != forgotten.name),
        forgotten=tuple(sorted([*earlier, forgotten], key=lambda other: other.generation))[-DATACENTERS_MAX:],
    )


def _generation(cluster: SecureCluster, name: str) -> int | None:
    """That of a known or forgotten datacenter."""
    rows: tuple[KnownDatacenter | ForgottenDatacenter, ...] = (*cluster.datacenters, *cluster.forgotten)
    return next((row.generation for row in rows if row.name == name), None)


def _is_later(cluster: SecureCluster, row: KnownDatacenter | ForgottenDatacenter) -> bool:
    return row.generation > (_generation(cluster, row.name) or 0)


def _next_generation(cluster: SecureCluster, name: str, now: float) -> int:
    """The time, since a promoted or restored primary may not know the last generation."""
    return max(int(now), (_generation(cluster, name) or 0) + 1)


def _with_version(before: SecureCluster, after: SecureCluster) -> SecureCluster:
    """
    Raise the version if servers must apply a change. Addresses, versions and confirmations do not count: otherwise two
    datacenters would raise each other's versions for ever.
    """

    def applied(cluster: SecureCluster) -> SecureCluster:
        authorities = (replace(known.authority, version=0) for known in cluster.datacenters)
        return replace(cluster, datacenters=tuple(KnownDatacenter(authority=one) for one in authorities), forgotten=())

    if applied(before) == applied(after):
        return after
    return replace(after, authority=replace(after.authority, version=before.authority.version + 1))
