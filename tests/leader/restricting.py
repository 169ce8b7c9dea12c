"""Limit the permissions of replication tokens."""

from types import SimpleNamespace

from tests.api.methods.serving import Served
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.door.authorizer import TokenAuthorizer


def restrict(served: Served, rules: str) -> None:
    """Give every token only these permissions."""
    decision = PolicyAuthorizer((read_rules(rules),), default=False)
    served.context.token_resolver = SimpleNamespace(
        authorizer=lambda secret: TokenAuthorizer("a", decision, secret=secret)
    )
