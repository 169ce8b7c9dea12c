"""What the token of DNS lets it find."""

from __future__ import annotations

from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.errors import TxconsulError


def hides_all_from_dns(context: DoorContext, tokens: AgentTokens) -> bool | None:
    """
    Return whether this agent's DNS can find no service at all, because it has no token and the anonymous token may read
    no service instance.

    Return None while the anonymous token's permissions are not known.
    """
    if context.token_resolver is None or tokens.dns:
        return False
    try:
        decision = context.token_resolver.authorizer("").decision
    except TokenUnresolved as unresolved:
        unresolved.known.addErrback(lambda _: None)
        return None
    except TxconsulError:
        return None
    return decision is not None and not (decision.may_some("read", "service") and decision.may_some("read", "node"))
