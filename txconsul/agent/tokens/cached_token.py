"""What an agent keeps of a token that it has requested from a server."""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from txconsul.acl.token_policies import policies_of
from txconsul.agent.tokens.link_cache import policy_ids_of, role_ids_of
from txconsul.agent.tokens.stored_tokens import TokenPermissions
from txconsul.door.authorizer import TokenAuthorizer
from txconsul.language.go.time import unpack_time
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken, expires
from txconsul.state.db.uuid_keys import digits


class TokenLinks(NamedTuple):
    """
    What is needed to find out whether a token's roles and policies have changed.

    @ivar policy_ids: without those of the roles.
    @ivar digest: see L{digest_of}.
    """

    role_ids: tuple[str, ...] = ()
    policy_ids: tuple[str, ...] = ()
    digest: int = 0


def digest_of(roles: tuple[ACLRole, ...], policies: tuple[ACLPolicy, ...]) -> int:
    """Return a number that changes with any of these roles and policies. It is valid only in this process."""
    return hash(frozenset((*roles, *policies)))


class OriginalToken(NamedTuple):
    """
    A token with its linked objects. Only servers keep it.

    @ivar read_at: when the primary datacenter returned it; C{shared_at}: when the other servers last requested it.
    """

    token: ACLToken
    roles: tuple[ACLRole, ...]
    policies: tuple[ACLPolicy, ...]
    read_at: float
    shared_at: float

    def links(self) -> TokenLinks:
        """Return what is cached of its roles and policies."""
        token = self.token
        return TokenLinks((*role_ids_of(token),), (*policy_ids_of(token),), digest_of(self.roles, self.policies))

    def permissions(self, datacenter: str) -> TokenPermissions:
        """Return the permissions that this token has in a datacenter, from its policies and roles."""
        token = self.token
        roles, policies = {digits(row.id): row for row in self.roles}, {digits(row.id): row for row in self.policies}
        linked = policies_of(token, lambda id: roles.get(digits(id)), lambda id: policies.get(digits(id)), datacenter)
        effective = [(row.name, row.rules) for row in linked]
        expires_at = unpack_time(token.expiration_time) if token.expiration_time and expires(token) else None
        return TokenPermissions(
            token.accessor_id, token.description, tuple(effective), expires_at, token.name, token.auth_method
        )


class CachedToken(NamedTuple):
    """
    @ivar received_at: when the reply came; C{until}: when it must be requested again.
    @ivar expires_at: when the token expires, in ns since 1970.
    @ivar policy_version: how often the replicated policies and roles had changed before.
    @ivar permissions: as a server has sent them in this run; only if the agent has L{StoredTokens}.
    @ivar is_stored: the authorizer is from there, since no server has responded in time.
    @ivar seen_until: the servers need no report of a use before this.
    @ivar links_until: when the first of its roles and policies is outdated.
    @ivar links_failed: no server has responded to the last request for those.
    """

    authorizer: TokenAuthorizer
    received_at: float
    until: float
    expires_at: int | None
    policy_version: int
    original: OriginalToken | None
    permissions: TokenPermissions | None = None
    is_stored: bool = False
    seen_until: float = 0.0
    links: TokenLinks = TokenLinks()
    links_until: float = inf
    links_failed: bool = False
