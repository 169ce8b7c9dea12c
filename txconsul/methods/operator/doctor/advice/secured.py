"""
The advice for a secured cluster, where it differs from that of the rules.

Such a cluster makes its own certificates, gossip keys and agent tokens, and refuses settings for them. A machine keeps
them until it is removed, and a new one needs an invitation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.methods.operator.doctor.wording import SET_AGENT_TOKEN, force_leave
from txconsul.records.operator import client_problems as codes
from txconsul.records.operator.doctor import AgentReport, Finding
from txconsul.remedies.wording import with_name

_REMOVE = "txconsul operator remove-agent"
_INVITE_AGAIN = f"remove it with {_REMOVE}, and start it with an empty data directory and a new invitation."
_FETCHES = (
    "The agent fetches its certificate and keys from the servers. Check its clock, and that it reaches a server's RPC "
    f"port (8300 by default). If its log says that it is refused, {_INVITE_AGAIN}"
)
_INVITE_SERVER = "A new server needs an invitation from txconsul invite create -server."
_DELETED_TOKEN = (
    "If the token that came with the agent's invitation was deleted, another one helps only until its certificate "
    f"must be renewed. In that case, {_INVITE_AGAIN}"
)

#: By problem: the advice that takes the place of the rule's, and of its commands.
_REPLACED: Mapping[str, str] = {
    codes.REFUSED_CERTIFICATE: _FETCHES,
    codes.WRONG_GOSSIP_KEY: _FETCHES,
    codes.UNREACHABLE_SERVERS: "Allow TCP from there to the servers' RPC port (8300 by default).",
    "no-cluster": "Start the other servers: the leader adds an invited server to its Raft group. If they run, ask one "
    "of them. If this server has its node-id or raft/ from another one, put back the right files.",
}
#: By problem: a sentence before the rule's advice.
_ADDED: Mapping[str, str] = {
    "two-voters": _INVITE_SERVER,
    "removed-server": _INVITE_SERVER,
    "lost-zone": _INVITE_SERVER,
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
    if finding.problem in _ADDED:
        finding = replace(finding, action=f"{_ADDED[finding.problem]} {finding.action}")
    if SET_AGENT_TOKEN in finding.commands:
        finding = replace(finding, action=f"{_DELETED_TOKEN} {finding.action}")
    removals = {force_leave(name): with_name(_REMOVE, name) for name in (*finding.nodes, "NAME")}
    commands = tuple([removals.get(command, command) for command in finding.commands])
    return replace(finding, action=_with_commands(finding, commands), commands=commands)


def _with_commands(finding: Finding, commands: Sequence[str]) -> str:
    """Return the action with other commands. One name may be the start of another, so they are replaced in order."""
    rewritten, remaining = "", finding.action
    for old, new in zip(finding.commands, commands, strict=True):
        before, found, after = remaining.partition(old)
        if found:
            rewritten, remaining = rewritten + before + new, after
    return rewritten + remaining


def _forget_datacenter(finding: Finding) -> Finding:
    (name,) = finding.datacenters
    forget = with_name("txconsul operator datacenter forget", name)
    return replace(
        finding,
        action=f"Ask an agent of {name} itself, and check the WAN link. If it is the primary and lost, restore it or "
        f"promote a secondary. If it is gone for good: {forget}",
        commands=(forget,),
    )
