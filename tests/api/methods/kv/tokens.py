"""Permissions for tests of keys."""

from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.door.authorizer import TokenAuthorizer


def token(rules: str, *, default: bool = False, key_lists: bool = False) -> TokenAuthorizer:
    """The rights of a token with these rules."""
    return TokenAuthorizer(
        "a", PolicyAuthorizer((read_rules(rules),), default=default), secret="s", key_lists=key_lists
    )
