"""Remedies that create, replace or delete a token."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from txconsul.remedies.leaks import drop_agent_token
from txconsul.remedies.wording import RemedySteps, manual

#: The rules that a replication token needs. With fewer, intentions do not arrive, and a secondary signs nothing.
REPLICATION_RULES = 'acl = "write" operator = "write" service_prefix "" { policy = "read" intentions = "read" }'


def _set_command(kind: str) -> str:
    return f"txconsul acl set-agent-token {kind.removeprefix('agent_')} SECRET_ID"  # the command says "recovery"


def _identity(node: str, datacenter: str) -> str:
    return shlex.quote(f"{node or 'NODE'}:{datacenter}")


def _keep(kind: str, is_secured: bool) -> str:
    """Return the step that makes a token of C{set-agent-token} last. A secured agent always stores such a token."""
    if is_secured:
        return ""
    return (
        f" Unless acl.enable_token_persistence is on there, also put the token into acl.tokens.{kind} of its"
        " configuration, or a restart loses it."
    )


def _use_issued(kind: str, is_secured: bool) -> str:
    """Return the step by which a secured agent returns to the token that the cluster has issued to it."""
    if not is_secured or kind == "default":
        return ""
    return f" If the token was set by hand, it is enough to return to the cluster's: {drop_agent_token(kind)}."


def give_agent_token(node: str, datacenter: str, *, is_secured: bool, has_token: bool = False) -> RemedySteps:
    """
    Return the steps for an agent that may not write its node.

    @param node: its name; empty for several agents, which need a token each.
    @param has_token: whether its token is known to exist. That token may have other permissions that the agent needs.
    """
    use, keep = _set_command("agent"), _keep("agent", is_secured)
    if has_token:
        return RemedySteps(f"Give the agent's token this permission, or the agent another token: {use}.{keep}", (use,))
    create = f"txconsul acl token create -node-identity {_identity(node, datacenter)}"
    text = f"Create a token with {create}, then run on {node or 'that agent'}: {use}.{keep}"
    return RemedySteps(text + _use_issued("agent", is_secured), (create, use))


def give_default_token(kind: str, *, is_secured: bool) -> RemedySteps:
    """Return the steps for an agent whose C{default} or C{dns} token does not exist."""
    use = _set_command(kind)
    text = f"Create a token with the permissions that it needs, then run on that agent: {use}.{_keep(kind, is_secured)}"
    return RemedySteps(text + _use_issued(kind, is_secured), (use,))


def give_registration_token(node: str, datacenter: str, *, may_be_of_node: bool) -> RemedySteps:
    """
    Return the steps for a service or a check whose token is refused.

    @param node: the name of its agent; empty for several agents.
    @param may_be_of_node: whether it may be a check that belongs to no service.
    """
    create = "txconsul acl token create -service-identity SERVICE"
    register = "txconsul services register -token SECRET_ID FILE"
    text = (
        f"A service or check is written with the token of its registration. Create a token with {create}, then"
        f" register it again at its agent: {register}. If it is in the agent's configuration, change its token there,"
        " and reload."
    )
    if may_be_of_node:
        text += (
            " A check that belongs to no service needs a token with -node-identity"
            f" {_identity(node, datacenter)} instead, and is registered by"
            " PUT /v1/agent/check/register."
        )
    return RemedySteps(text, (create, register))


def give_replication_token(*, is_secured: bool) -> RemedySteps:
    """
    Return the steps for the servers of a secondary datacenter whose replication token may be the trouble.

    In a secured cluster, a token that is set by hand would hide the primary's, which is replaced after each removal.
    """
    if is_secured:
        clear, reload = "txconsul acl set-agent-token replication ''", "txconsul reload"
        text = (
            "They get their replication token from the primary. If one was set by hand, remove acl.tokens.replication"
            f" from their configuration, and run at each of them {clear} and then {reload}"
        )
        return RemedySteps(text, (clear, reload))
    use = _set_command("replication")
    text = (
        f"They need a global token whose policy has the rules {REPLICATION_RULES}. To set one, run at each of them:"
        f" {use}.{_keep('replication', is_secured)}"
    )
    return RemedySteps(text, (use,))


def replace_configured_token(kind: str) -> str:
    """Return the step that keeps a reload from undoing C{set-agent-token}."""
    return f"To prevent that, give acl.tokens.{kind} the same value in the agent's configuration."


def replace_stored_token(kinds: Sequence[str]) -> str:
    """Return the steps for stored tokens that differ from those of the configuration. Either may be the newer one."""
    command = _set_command(kinds[0] if len(kinds) == 1 else "TYPE")
    return f"If the configuration has the new token, set it with {command}. Otherwise put the stored one there."


def replace_management_default(kind: str = "") -> str:
    """
    Return the steps for an agent that gives a management token to requests without a token.

    @param kind: "default" or "dns", if it is known which of the agent's tokens that is.
    """
    which = "" if kind else " The log there says whether KIND is default or dns."
    kind = kind or "KIND"
    return (
        f"Replace it with a token that has fewer permissions: {_set_command(kind)}.{which} If acl.tokens.{kind} of the"
        " agent's configuration has the old token, replace it there too, or a reload or restart may bring it back."
    )


def renew_management_file() -> str:
    """Return the steps for a first server whose C{management.token} has a token that no longer exists."""
    section = manual("secure.md", "Replace the management token")
    return f"Write the secret of the new one into that file, or leave out -management; see {section}."


def delete_initial_management_token() -> str:
    """Return the steps that delete the token of C{acl.tokens.initial_management} for good."""
    return (
        "To delete it for good, remove that setting from all servers and restart them. Then delete the token if it"
        " exists."
    )


def delete_guessable_token() -> str:
    """Return the steps for a token whose secret is the text of a reference to a file or a variable."""
    return (
        "Start every server with -config-expand, and make sure that you have another management token. Then delete"
        " this one with txconsul acl token delete -accessor-id ID, and look for unknown tokens."
    )
