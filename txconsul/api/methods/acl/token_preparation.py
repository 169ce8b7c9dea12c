"""
New and changed tokens: the leader sets IDs, times and links before it proposes them.

Source: Consul's documentation of the ACL token HTTP API; errors as its clients know them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.acl.validation import normalize_token, resolve_links
from txconsul.api.methods.unapplied_writes import is_being_deleted, is_proposed_token
from txconsul.door.token_resolver import ROOT_SECRETS
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.language.duration import MINUTE, format_duration
from txconsul.language.go.quote import quote
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.language.uuids import UUID_TEXT
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchSetRequest, expires
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secrets import same_secret
from txconsul.state.acl.hashes import token_hash

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

#: The shortest lifetime of a token that expires, in ns.
TTL_MIN = MINUTE
#: The prefix of built-in IDs.
_RESERVED = "00000000-0000-0000-0000-0000000000"


def has_expired(token: ACLToken, leader: LeaderContext) -> bool:
    """Whether the token has expired."""
    expiration = token.expiration_time
    return expiration is not None and expires(token) and unpack_time(expiration) <= leader.wall()


def _is_known(id: str, store: Store) -> bool:
    """Whether this is the accessor ID or the secret of a token."""
    return store.acl_tokens.of(id)[1] is not None or store.acl_tokens.with_secret(id)[1] is not None


def fresh_token_id(store: Store, leader: LeaderContext) -> str:
    """An ID that no token uses as accessor ID or secret."""
    return leader.fresh_id(lambda id: _is_known(id, store))


def prepare_create(
    token: ACLToken, store: Store, leader: LeaderContext, *, from_login: bool = False, original: ACLToken | None = None
) -> ACLTokenBatchSetRequest:
    """
    Validate and complete a new token, and return the command that stores it.

    @param from_login: a login may lack policies and roles that do not exist, but not all of them.
    @param original: the token of which it is a clone.
    @raise InvalidRequest: the token is not valid.
    """
    if token.name and not from_login:
        leader.require_extensions("The Name of a token")
    ids = {}
    for field, name in (("accessor_id", "AccessorID"), ("secret_id", "SecretID")):
        requested = getattr(token, field)
        if requested.startswith(_RESERVED):
            raise InvalidRequest(f"Invalid Token: {name} - UUIDs with the prefix {quote(_RESERVED)} are reserved")
        if requested and not UUID_TEXT.fullmatch(requested):
            raise InvalidRequest(f"Invalid Token: {name} - not a valid UUID")
        if requested and (_is_known(requested, store) or is_proposed_token(leader, requested)):
            raise InvalidRequest(f"Invalid Token: {name} is already in use")
        ids[field] = requested or fresh_token_id(store, leader)
    now = leader.wall()
    token = replace(
        token, **ids, create_time=pack_time(now), expiration_time=_expiration_time(token, now), expiration_ttl=0
    )
    if from_login != bool(token.auth_method):
        raise InvalidRequest(
            "AuthMethod field is required during login"
            if from_login
            else "AuthMethod field is disallowed outside of login"
        )
    return _token_set_command(token, original, store, from_login, False)


def _expiration_time(token: ACLToken, now: int) -> bytes | None:
    """Validate the TTL or expiration time of a new token, and return when it expires; None for never."""
    ttl = token.expiration_ttl
    if ttl < 0:
        raise InvalidRequest(f"Token Expiration TTL '{format_duration(ttl)}' should be > 0")
    if not expires(token):
        if not ttl:
            return None
        end = now + ttl
    elif ttl:
        raise InvalidRequest("Token Expiration TTL and Expiration Time cannot both be set")
    else:
        end = unpack_time(token.expiration_time or NO_TIME)
    left = end - now
    if left < 0:
        raise InvalidRequest("ExpirationTime cannot be before CreateTime")
    if left < TTL_MIN:
        raise InvalidRequest(
            f"ExpirationTime cannot be less than {format_duration(TTL_MIN)} in the future (was {format_duration(left)})"
        )
    return pack_time(end)


def prepare_update(
    token: ACLToken, store: Store, leader: LeaderContext, *, keeps_deleted_links: bool = False
) -> ACLTokenBatchSetRequest:
    """
    Validate the change of a token, and return the command that stores it.

    @param keeps_deleted_links: whether it may have links by ID to policies and roles that do not exist.
    @raise InvalidRequest: the token does not exist, or an immutable field was changed.
    """
    accessor = token.accessor_id
    if not UUID_TEXT.fullmatch(accessor):
        raise InvalidRequest("AccessorID is not a valid UUID")
    if token.secret_id in ROOT_SECRETS:
        raise PermissionDenied("Permission denied: Cannot modify root ACL")
    existing = store.acl_tokens.of(accessor)[1]
    if existing is None or has_expired(existing, leader) or is_being_deleted(leader, accessor):
        raise InvalidRequest(f"Cannot find token {quote(accessor)}")
    if token.secret_id and not same_secret(existing.secret_id, token.secret_id):
        raise InvalidRequest("Changing a token's SecretID is not permitted")
    if token.local != existing.local:
        raise InvalidRequest(f"Cannot toggle local mode of {accessor}")
    if token.auth_method and token.auth_method != existing.auth_method:
        raise InvalidRequest(f"Cannot change AuthMethod of {accessor}")
    if token.name not in ("", existing.name):
        leader.require_extensions("The Name of a token")
    expiration = existing.expiration_time if expires(existing) else None
    requested = token.expiration_time if expires(token) else None
    if token.expiration_ttl or (
        requested is not None and (expiration is None or unpack_time(requested) != unpack_time(expiration))
    ):
        raise InvalidRequest(f"Cannot change expiration time of {accessor}")
    token = replace(
        token,
        secret_id=existing.secret_id,
        auth_method=existing.auth_method,
        expiration_time=expiration,
        create_time=existing.create_time,
    )
    return _token_set_command(token, existing, store, False, keeps_deleted_links)


def _token_set_command(
    token: ACLToken, existing: ACLToken | None, store: Store, from_login: bool, keeps_deleted_links: bool
) -> ACLTokenBatchSetRequest:
    acl = store.acl_policies
    roles = resolve_links(token.roles, "role", acl.role_by_name, None if keeps_deleted_links else acl.role)
    policies = resolve_links(token.policies, "policy", acl.policy_by_name, None if keeps_deleted_links else acl.policy)
    token = normalize_token(replace(token, roles=roles, policies=policies), existing)
    return ACLTokenBatchSetRequest(
        tokens=(replace(token, hash=token_hash(token)),),
        allow_missing_links=from_login or keeps_deleted_links,
        prohibit_unprivileged=from_login,
    )
