"""The doctor's rule that reports certificates which are not valid yet, as when their issuer's clock was ahead."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.agents import CLOCK_HARMFUL
from txconsul.features.doctor.rules.wording import format_age, only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.client_problems import EARLY_CERTIFICATE
from txconsul.records.operator.doctor import (
    AGENT_CERTIFICATE,
    AUTHORITY,
    CERTIFICATES,
    CRITICAL,
    ISSUED_CERTIFICATE,
    MESH_INTERMEDIATE,
    MESH_ROOT,
    SECURED_ROOT,
    CertificateSummary,
    Examination,
    Finding,
)
from txconsul.remedies.mesh import SET_CONFIG, replace_early_certificate

#: The purposes of the certificates without which agents refuse each other.
OF_AGENTS = (AGENT_CERTIFICATE, AUTHORITY, ISSUED_CERTIFICATE, SECURED_ROOT)
_OF_MESH = (MESH_ROOT, MESH_INTERMEDIATE)
#: What to do if the clocks are right, and the command at its end, by purpose.
_ACTIONS = {
    **{purpose: (replace_early_certificate(purpose == MESH_ROOT), SET_CONFIG) for purpose in _OF_MESH},
    SECURED_ROOT: ("make a new root", "txconsul operator rotate-authority"),
    ISSUED_CERTIFICATE: ("the agent renews it by itself. Read in its log why that fails", "txconsul monitor"),
}
_DEFAULT_ACTION = ("replace the certificate, and run at each such agent", "txconsul reload")


def is_early(begins: float, now: float) -> bool:
    """
    Return whether a certificate that becomes valid at the time C{begins} is clearly not valid yet at the time C{now}.

    A margin of C{CLOCK_HARMFUL} allows for clocks that differ. Both times are in seconds since 1970.

    >>> is_early(1030, 1000), is_early(2000, 1000)
    (False, True)
    """
    return begins - now > CLOCK_HARMFUL / SECOND


def check_validity(examination: Examination, certificates: Iterable[CertificateSummary]) -> Iterator[Finding]:
    """
    Yield a finding for each certificate that is not valid yet.

    Yield nothing if the agents' clocks differ by a lot, because the doctor then reports the wrong clocks instead.
    """
    if any(abs(ahead) > CLOCK_HARMFUL for ahead in examination.clocks.values()):
        return
    now = examination.reports[0].time
    for certificate in certificates:
        begins = unpack_time(certificate.begins) // SECOND
        if is_early(begins, now / SECOND):
            nodes = () if certificate.name in _OF_MESH else certificate.nodes
            yield early_certificate(certificate.name, nodes, begins - now // SECOND)


def early_certificate(purpose: str, nodes: tuple[str, ...], seconds: int) -> Finding:
    """Return the finding for a certificate that is not valid yet, and becomes valid in C{seconds}."""
    action, command = _ACTIONS.get(purpose, _DEFAULT_ACTION)
    reachable_conditions = tuple(map(conditions.reachable, nodes)) if purpose in OF_AGENTS else ()
    return Finding(
        problem=EARLY_CERTIFICATE,
        title=f"The {purpose} is not yet valid",
        cause=f"The {purpose}{f' at {join_names(nodes)}' if nodes else ''} is not valid for another "
        f"{format_age(seconds)}, so connections that depend on it are refused. A clock is behind, or was ahead when "
        "the certificate was made.",
        action=f"Check the clocks. If they are right, {action}: {command}",
        commands=(command,),
        severity=CRITICAL,
        area=CERTIFICATES,
        subject=only_name(nodes),
        nodes=nodes,
        breaks=(conditions.SIGNING,) if purpose in _OF_MESH else reachable_conditions,
        needs=(*map(conditions.clock, nodes), *(reachable_conditions if purpose == ISSUED_CERTIFICATE else ())),
    )
