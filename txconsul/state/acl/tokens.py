"""
ACL tokens.

Source: Consul's documentation of the ACL system and its HTTP API. The error messages are Consul's.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.errors import InvalidRequest, invalid_as
from txconsul.language.go.time import format_time, unpack_time
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import (
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
    expires,
)
from txconsul.records.acl.requests import ACLTokenListRequest
from txconsul.records.secrets import same_secret
from txconsul.state.acl.hashes import token_hash
from txconsul.state.acl.links import Rows, check_identities, refresh_links, resolve_links
from txconsul.state.db.table import with_indexes
from txconsul.state.db.uuid_keys import uuid_key
from txconsul.state.schema.tables import Tables

#: The entry of the index table with the index of the ACL bootstrap.
BOOTSTRAP_INDEX = "acl-token-bootstrap"


class ACLTokens:
    """Reads and writes tokens."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._acl = tables.acl

    # ---- reading ----

    @property
    def index(self) -> int:
        """The index of a list of tokens, which has the present names of their policies and roles; never 0."""
        return self._tables.index("acl-tokens", "acl-policies", "acl-roles") or 1

    @property
    def bootstrap_index(self) -> int:
        """The index of the ACL bootstrap; 0 before it."""
        return self._tables.index(BOOTSTRAP_INDEX)

    def of(self, accessor: str) -> tuple[int, ACLToken | None]:
        """
        Find a token by its accessor id.

        @return: C{(index, token)}.
        @raise InvalidRequest: the accessor id is not a UUID.
        """
        return self._current(self._find_by_accessor(accessor, "failed acl token lookup"))

    def with_secret(self, secret: str) -> tuple[int, ACLToken | None]:
        """
        Find a token by its secret id.

        @return: C{(index, token)}.
        """
        return self._current(self._acl.tokens.rows.get(secret))

    def list(self, request: ACLTokenListRequest) -> tuple[int, Iterator[ACLToken]]:
        """
        @return: C{(index, tokens)}, in no order. They are made as they are needed, from the present state.
        @raise InvalidRequest: an id is not a UUID, or there is more than one filter.
        """
        acl = self._acl
        filters = {
            "by_policy": request.policy,
            "by_role": request.role,
            "by_auth_method": request.auth_method,
            "by_service": request.service_name,
        }
        active_filters = [(filter_name, value) for filter_name, value in filters.items() if value]
        if len(active_filters) > 1:
            raise InvalidRequest("can only filter by one of policy, role, serviceName, or methodName at a time")
        if active_filters:
            ((filter_name, value),) = active_filters
            by_id = filter_name in ("by_policy", "by_role")
            key = uuid_key(value, "failed acl token lookup: failed acl token lookup") if by_id else value.lower()
            tokens = [acl.tokens.rows[secret] for secret in getattr(acl, f"tokens_{filter_name}").keys(key)]
        else:
            tokens = acl.global_tokens() if request.lists_global_tokens() else [*acl.tokens.rows.values()]
        if request.include_global != request.include_local:
            tokens = [token for token in tokens if token.local == request.include_local]
        policies, roles = acl.link_targets()
        return self.index, (_with_names(token, policies, roles) for token in tokens)

    def _find_by_accessor(self, accessor: str, trying: str) -> ACLToken | None:
        keys = self._acl.tokens_by_accessor.keys(uuid_key(accessor, trying))
        return self._acl.tokens.rows[keys[0]] if keys else None

    def _current(self, token: ACLToken | None) -> tuple[int, ACLToken | None]:
        return self._tables.index("acl-tokens") or 1, None if token is None else self._with_names(token)

    def _with_names(self, token: ACLToken) -> ACLToken:
        return _with_names(token, self._acl.policies.rows, self._acl.roles.rows)

    # ---- writing ----

    def bootstrap(self, index: int, request: ACLTokenBootstrapRequest) -> ACLToken:
        """
        Create the first token. This is possible once, and again with the index of the last time.

        @return: the stored token.
        @raise InvalidRequest: the bootstrap was done already, or the token is refused.
        """
        if self.bootstrap_index:
            if not request.reset_index:
                raise InvalidRequest("ACL bootstrap no longer allowed")
            if request.reset_index != self.bootstrap_index:
                raise InvalidRequest("Invalid ACL bootstrap reset index")
        with invalid_as("failed inserting bootstrap token"):
            (token,) = self.set(index, ACLTokenBatchSetRequest(tokens=(request.token,)))
        self._tables.indexes.put(BOOTSTRAP_INDEX, index)
        return token

    def set(self, index: int, request: ACLTokenBatchSetRequest) -> tuple[ACLToken, ...]:
        """
        Write tokens.

        @return: the stored tokens.
        @raise InvalidRequest: one of them is refused; the command is rolled back.
        """
        written = [self._set(index, token, request) for token in request.tokens or ()]
        return tuple([token for token in written if token is not None])

    def delete(self, index: int, request: ACLTokenBatchDeleteRequest) -> None:
        """
        Delete tokens. Unknown ones are ignored.

        @raise InvalidRequest: one is the anonymous token, or an accessor id is not a UUID.
        """
        for accessor in request.token_ids or ():
            token = self._find_by_accessor(accessor, "failed acl token lookup")
            if token is not None:
                if token.accessor_id == ANONYMOUS:
                    raise InvalidRequest("Deletion of the builtin anonymous token is not permitted")
                self._remove(index, token.secret_id)

    def delete_from(self, index: int, auth_method: str, *, local: bool) -> None:
        """Delete the tokens created by an auth method, either local or global ones."""
        for secret in self._acl.tokens_by_auth_method.keys(auth_method.lower()):
            if self._acl.tokens.rows[secret].local == local:
                self._remove(index, secret)

    def _remove(self, index: int, secret: str) -> None:
        self._acl.tokens.remove(secret)
        self._tables.raise_index(index, "acl-tokens")

    def _set(self, index: int, token: ACLToken, request: ACLTokenBatchSetRequest) -> ACLToken | None:
        if not token.secret_id:
            raise InvalidRequest("Missing ACL Token SecretID")
        if not token.accessor_id:
            raise InvalidRequest("Missing ACL Token AccessorID")
        if request.from_replication and token.local:
            raise InvalidRequest("Cannot replicate local tokens")
        stored = self._find_by_accessor(token.accessor_id, "failed token lookup")
        if request.cas and token.modify_index != (0 if stored is None else stored.modify_index):
            return None
        token = self._resolve_links(token, request)
        if stored is not None:
            if token.accessor_id != stored.accessor_id:
                raise InvalidRequest("The ACL Token AccessorID field is immutable")
            if not same_secret(stored.secret_id, token.secret_id):
                raise InvalidRequest("The ACL Token SecretID field is immutable")
        if token.expiration_time is not None and expires(token) and unpack_time(token.expiration_time) < 0:
            when = format_time(token.expiration_time)
            raise InvalidRequest(f"token expiration time cannot be before the unix epoch: {when}")
        token = with_indexes(replace(token, hash=token_hash(token)) if token.hash is None else token, index, stored)
        self._acl.tokens.put(token.secret_id, token)
        self._tables.raise_index(index, "acl-tokens")
        return self._with_names(token)

    def _resolve_links(self, token: ACLToken, request: ACLTokenBatchSetRequest) -> ACLToken:
        """Return the token with the present names of its policies and roles, if all of them exist."""
        missing = request.allow_missing_links
        policies, known_policies = resolve_links(
            "Token", token.policies, "policy", self._acl.policies.rows, allow_missing=missing
        )
        roles, known_roles = resolve_links("Token", token.roles, "role", self._acl.roles.rows, allow_missing=missing)
        method = token.auth_method
        if method and not request.from_replication and method.lower() not in self._acl.auth_methods.rows:
            raise InvalidRequest(f"No such auth method with Name: {method}")
        check_identities("Token", token)
        identities = token.service_identities or token.node_identities or token.templated_policies
        if request.prohibit_unprivileged and not (known_policies or known_roles or identities):
            raise InvalidRequest("Token has no privileges")
        return replace(token, policies=policies, roles=roles)


def _with_names(token: ACLToken, all_policies: Rows, all_roles: Rows) -> ACLToken:
    """The token with the names that its policies and roles have in these tables."""
    policies, roles = refresh_links(token.policies, all_policies), refresh_links(token.roles, all_roles)
    if policies is token.policies and roles is token.roles:
        return token
    return replace(token, policies=policies, roles=roles)
