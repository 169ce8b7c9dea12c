"""
The advice for a secured cluster, where it differs from that of the rules.

Such a cluster makes its own certificates, gossip keys and agent tokens, and refuses settings for them. A machine keeps
them until it is removed, and a new one needs an invitation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.features.doctor.rules.wording import SET_AGENT_TOKEN
from txconsul.records.operator import client_problems as codes
from txconsul.records.operator.doctor import AgentReport, Finding
from txconsul.remedies import datacenters, invitations, membership
from txconsul.remedies.wording import with_name

_DELETED_TOKEN = (
    "If the token that came with the agent's invitation was deleted, another one helps only until its certificate "
    f"must be renewed. In that case, invite it again. {invitations.invite_again()} Otherwise:"
)

#: By problem: the advice that takes the place of the rule's, and of its commands.
_REPLACED: Mapping[str, str] = {
    codes.REFUSED_CERTIFICATE: invitations.renew_credentials(),
    codes.WRONG_GOSSIP_KEY: invitations.renew_credentials(),
    codes.UNREACHABLE_SERVERS: "Allow TCP from there to the servers' RPC port (8300 by default).",
    codes.FOREIGN_LEADER: membership.merge_clusters(is_secured=True),
}


def adapt_advice(findings: tuple[Finding, ...], reports: Sequence[AgentReport]) -> tuple[Finding, ...]:
    """
    Return C{findings}, with their advice rewritten for a secured cluster if any of the agents' C{reports} comes from
    such a cluster. Otherwise return them unchanged.
    """
    if not any(report.is_secured for report in reports):
        return findings
    return tuple(map(_adapt, findings))


def _adapt(finding: Finding) -> Finding:
    if finding.problem in _REPLACED:
        return replace(finding, action=_REPLACED[finding.problem], commands=())
    if finding.problem == "failed-datacenter":
        return _forget_datacenter(finding)
    if SET_AGENT_TOKEN in finding.commands:
        return replace(finding, action=f"{_DELETED_TOKEN} {finding.action}")
    return finding


def _forget_datacenter(finding: Finding) -> Finding:
    (name,) = finding.datacenters
    return replace(
        finding, action=datacenters.forget_failed_datacenter(name), commands=(with_name(datacenters.FORGET, name),)
    )
