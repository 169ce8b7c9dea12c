"""A door with access control."""

from typing import Any

from tests.api.methods.serving import Served
from txconsul.door.token_resolver import StateTokenResolver
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLPolicyBatchSetRequest, ACLToken, ACLTokenBatchSetRequest
from txconsul.records.command import Command


def an_id(last: int) -> str:
    """A UUID."""
    return f"11111111-0000-0000-0000-{last:012}"


class Guarded(Served):
    """
    A door with access control, whose state has one token, C{boss}, with a policy for keys below C{a}.

    @ivar now: the time of day, in ns.
    """

    def __init__(self, *, default: bool = False) -> None:
        super().__init__()
        self.now = 0
        self.context.token_resolver = StateTokenResolver(
            self.store, "dc1", "a", lambda: self.now, default=default, is_leader=lambda: True, caught_up=lambda: True
        )
        self.policy(1, 'key_prefix "a" { policy = "write" }')
        self.token("boss", 1, policies=(1,))

    def write(self, command: Command, request: Any) -> None:
        """Change the state."""
        self.consensus.propose(bytes((command,)), request)

    def policy(self, number: int, rules: str) -> None:
        """Write a policy."""
        policy = ACLPolicy(id=an_id(number), name=f"p{number}", rules=rules)
        self.write(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(policy,)))

    def token(self, secret: str, number: int, *, policies: tuple[int, ...] = (), **more: Any) -> None:
        """Write a token."""
        links = tuple([ACLLink(id=an_id(one)) for one in policies])
        token = ACLToken(accessor_id=an_id(number), secret_id=secret, policies=links, **more)
        self.write(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))
