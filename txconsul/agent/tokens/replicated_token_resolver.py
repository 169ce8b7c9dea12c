"""The permissions of tokens at the servers of a secondary datacenter."""

from __future__ import annotations

from collections.abc import Callable

from txconsul.door.authorizer import Authorizer, TokenResolver
from txconsul.errors import UNKNOWN_ACCESSOR
from txconsul.records.secrets import same_secret


class ReplicatedTokenResolver:
    """
    A L{TokenResolver} that chooses between the state and the primary datacenter. With token replication, it asks the
    primary until the first replication is complete, so that an operator can set the replication token. Without, it
    uses the state only for the tokens from the datacenter's time as a primary.

    @param is_replicated: whether C{state} can decide about a secret.
    @param initial: the initial management token. Its requests wait while the primary cannot be reached.
    """

    def __init__(
        self, state: TokenResolver, primary: TokenResolver, is_replicated: Callable[[str], bool], initial: str
    ) -> None:
        self._state = state
        self._primary = primary
        self._is_replicated = is_replicated
        self._initial = initial

    def authorizer(self, token: str) -> Authorizer:
        if not self._is_replicated(token):
            authorizer = self._primary.authorizer(token)
            if authorizer.accessor != UNKNOWN_ACCESSOR or not same_secret(self._initial, token):
                return authorizer
        return self._state.authorizer(token)

    def resolver_of(self, token: str) -> TokenResolver:
        """Return the resolver that decides about a token."""
        return self._state if self._is_replicated(token) else self._primary

    def accessor_of(self, token: str) -> str | None:
        return self.resolver_of(token).accessor_of(token)

    def recover_with(self, token: str) -> None:
        self._state.recover_with(token)
        self._primary.recover_with(token)
