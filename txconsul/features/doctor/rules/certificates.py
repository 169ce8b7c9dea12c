"""Rules about the certificates of agents, of their authority, and of the service mesh."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from txconsul.basics.wording import join_names
from txconsul.connect.ca.expiry import RENEW_SECONDS, is_due
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.agents import CLOCK_MAX
from txconsul.features.doctor.rules.wording import DAY, format_age, only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import (
    AGENT_CERTIFICATE,
    AUTHORITY,
    CERTIFICATES,
    CRITICAL,
    LISTENER_AUTHORITY,
    MESH_INTERMEDIATE,
    MESH_ROOT,
    WARNING,
    CertificateLife,
    CertificateSummary,
    Examination,
    Finding,
)
from txconsul.remedies.certificates import replace_agents_authority, replace_listener_authority
from txconsul.remedies.mesh import SET_CONFIG, replace_expiring_root

#: The same for an authority. Its successor must reach all who trust it, and may have to come from another team.
AUTHORITY_RENEW_SECONDS = 90 * DAY
#: So shortly before its end, that is critical.
CRITICAL_SECONDS = DAY

_RELOAD = "txconsul reload"
#: What to do, and the command that follows it, by purpose.
_ACTIONS = {
    MESH_ROOT: (replace_expiring_root(), SET_CONFIG),
    MESH_INTERMEDIATE: (
        "The leader should have renewed it. Look for errors in its log, and check the provider's settings",
        "txconsul connect ca get-config",
    ),
    AUTHORITY: (
        f"Without it, no agent trusts another. {replace_agents_authority()}",
        _RELOAD,
    ),
    **{
        LISTENER_AUTHORITY.format(protocol): (
            f"Without it, {protocol} clients cannot connect. {replace_listener_authority(protocol)}",
            _RELOAD,
        )
        for protocol in ("HTTPS", "gRPC")
    },
}
#: The purposes of the authorities that an operator may have to replace.
_AUTHORITIES = frozenset(_ACTIONS) - {MESH_INTERMEDIATE}
_DEFAULT_ACTION = ("Replace the certificate, and run at each such agent", _RELOAD)


def expires_soon(not_before: float, not_after: float, now: float, purpose: str = "") -> bool:
    """
    Return whether a certificate has expired, or is so near its expiry that it should be replaced. All times are in
    seconds since 1970.

    >>> expires_soon(0, 365 * 86400, 300 * 86400), expires_soon(0, 365 * 86400, 340 * 86400)
    (False, True)

    @param purpose: the doctor's name for the kind of certificate. Certificate authorities have a margin of their own.
    """
    seconds = AUTHORITY_RENEW_SECONDS if purpose in _AUTHORITIES else RENEW_SECONDS
    return is_due(not_before, not_after, now, seconds)


def agreed_time(examination: Examination) -> int:
    """
    Return the time at which the doctor examined the datacenter, in nanoseconds since 1970.

    The time is from the clock of the agent that ran the doctor, corrected if the other agents' clocks show that clock
    to be wrong.
    """
    clock_offsets = sorted(examination.clocks.values())
    # If at least three clocks are known, and their median is far from this agent's clock, the median is used.
    median = clock_offsets[(len(clock_offsets) - 1) // 2] if len(clock_offsets) > 2 else 0
    return examination.reports[0].time + (median if abs(median) > CLOCK_MAX else 0)


def summarize_certificates(examination: Examination) -> list[CertificateSummary]:
    """
    Return a summary of each certificate that the agents report, sorted by expiry. Certificates with the same purpose
    and the same period of validity share one summary.
    """
    now = agreed_time(examination) // SECOND
    nodes: dict[CertificateLife, list[str]] = {}
    for report in examination.reports:
        for life in report.certificates:
            nodes.setdefault(life, []).append(report.node)
    return [
        CertificateSummary(
            name=life.name,
            nodes=tuple(sorted({*nodes[life]})),
            begins=pack_time(life.begins * SECOND),
            ends=pack_time(life.ends * SECOND),
            expiring=expires_soon(life.begins, life.ends, now, life.name),
        )
        for life in sorted(nodes, key=lambda life: (life.ends, life.name))
    ]


def check_certificates(certificates: Iterable[CertificateSummary], now: int) -> Iterator[Finding]:
    """
    Yield a finding for each certificate that expires soon or has expired.

    @param now: the present time, in nanoseconds since 1970.
    """
    for certificate in certificates:
        if not certificate.expiring:
            continue
        left = unpack_time(certificate.ends) // SECOND - now // SECOND
        when = f"expires in {format_age(left)}" if left > 0 else f"expired {format_age(-left)} ago"
        nodes = () if certificate.name in (MESH_ROOT, MESH_INTERMEDIATE) else certificate.nodes
        owner = f" {'at' if certificate.name in _ACTIONS else 'of'} {join_names(nodes)}" if nodes else ""
        action, command = _ACTIONS.get(certificate.name, _DEFAULT_ACTION)
        yield Finding(
            problem="expiring-certificate",
            title=f"The {certificate.name} {'expires soon' if left > 0 else 'has expired'}",
            cause=f"The {certificate.name}{owner} {when}.",
            action=f"{action}: {command}",
            commands=(command,),
            severity=CRITICAL if left < CRITICAL_SECONDS else WARNING,
            area=CERTIFICATES,
            subject=only_name(nodes),
            since=None if left > 0 else certificate.ends,
            nodes=nodes,
            breaks=() if left > 0 else _broken_by(certificate),
        )


def _broken_by(expired: CertificateSummary) -> tuple[str, ...]:
    if expired.name in (MESH_ROOT, MESH_INTERMEDIATE):
        return (conditions.SIGNING,)
    return tuple(map(conditions.reachable, expired.nodes)) if expired.name in (AUTHORITY, AGENT_CERTIFICATE) else ()
