"""
The requests that pass although they exceed a rate limit: those that remove a limit, and those of replication.

A limit of 0 could otherwise never be deleted, and its deletion would not reach the secondary datacenters. Each
exemption names its methods, and needs an operator's permission or a server's address, or has a small rate of its own.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.acl.shared_rate import BURST_SECONDS, ORDINARY, SharedRate, TokenBucket
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.door.rate_limits import TokenLookups, accessor_of, ignore_refusal
from txconsul.errors import TxconsulError
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.requests import BY_SECRET
from txconsul.records.config_entry.rate_limits import LIMIT_KINDS
from txconsul.records.query import Context, Relayed

#: Requests a second of a token that may only read as an operator. The doctor needs a few.
READER_RATE = 2.0
#: Requests a second of all logins together. An operator may have no token yet.
LOGIN_RATE = 1.0

_LOGINS = frozenset({"ACL.Login", "ACL.OIDCAuthURL", "ACL.OIDCCallback"})
_ENTRY_WRITES = frozenset({"ConfigEntry.Apply", "ConfigEntry.Delete", "ConfigEntry.Validate"})
_ENTRY_READS = frozenset({"ConfigEntry.Get", "ConfigEntry.List"})
#: What an agent or the UI asks about the caller's own token.
_OWN_TOKEN = frozenset({"ACL.PolicyResolve", "ACL.RoleResolve", "ACL.CachedToken", "ACL.Authorize", "ACL.AuthorizeAny"})
#: What secondary datacenters ask of the primary one. An operator's token counts too, since a server's connections may
#: come from another address than its own, and the replication token is one.
_REPLICATION = frozenset(
    {
        *("ACL.PolicyList", "ACL.PolicyBatchRead", "ACL.RoleList", "ACL.RoleBatchRead"),
        *("ACL.TokenList", "ACL.TokenBatchRead", "ACL.ListChanges", "ConfigEntry.ListAll"),
        *("ConnectCA.Roots", "ConnectCA.SignIntermediate", "FederationState.List", "FederationState.Apply"),
    }
)
#: The same, but common among clients too, so that only the address counts.
_ONLY_FROM_SERVERS = frozenset({"ConfigEntry.Get", "KVS.List", "KVS.Replications"})


def _is_replication(method: str, request: Any) -> bool:
    """Replication also reads the anonymous token, whose time of creation identifies the cluster."""
    return method in _REPLICATION or (method == "ACL.TokenRead" and request.token_id == ANONYMOUS)


def _token_to_check(method: str, request: Any, context: Context) -> str | None:
    """Return the token whose permissions may exempt a request from rate limits; None if no token can."""
    if method in _ENTRY_WRITES:
        is_needed = request.entry.KIND in LIMIT_KINDS
    elif method in _ENTRY_READS:
        is_needed = request.kind in LIMIT_KINDS
    elif method == "ConfigEntry.ListAll":
        is_needed = any(kind in (request.kinds or ()) for kind in LIMIT_KINDS)
    elif method == "ACL.TokenRead" and request.token_id_type == BY_SECRET:
        return str(request.token_id)
    else:
        is_needed = method in _OWN_TOKEN
    return context.token if is_needed or (type(context) is Relayed and _is_replication(method, request)) else None


class LimitExemptions:
    """
    Decides about the requests that exceed a limit.

    @param lookups: those of all refused requests.
    @param is_from_server: whether another server has sent a request.
    """

    def __init__(self, agent: DoorContext, lookups: TokenLookups, is_from_server: Callable[[Context], bool]) -> None:
        self._agent = agent
        self._lookups = lookups
        #: For requests about the entries, which must not wait behind a flood of unknown tokens.
        self._entry_lookups = TokenLookups(agent)
        self._is_from_server = is_from_server
        self._readers = SharedRate(math.inf, 0.0, 0.0, 0.0, READER_RATE)
        self._logins = TokenBucket(LOGIN_RATE, LOGIN_RATE * BURST_SECONDS, agent.clock.seconds())

    def is_exempt(self, method: str, request: object, context: Context, may_wait: bool) -> bool | Deferred[None]:
        """See L{txconsul.door.rate_limits.ExemptRequests}."""
        if method in _LOGINS:
            return self._logins.take(self._agent.clock.seconds())
        if (method in _ONLY_FROM_SERVERS or _is_replication(method, request)) and self._is_from_server(context):
            return True
        token = _token_to_check(method, request, context)
        if token is None:
            return False
        accessor = accessor_of(self._agent, token)
        if accessor is None and may_wait:
            lookups = self._entry_lookups if method.startswith("ConfigEntry.") else self._lookups
            return lookups.look_up(token) or False
        try:
            return bool(accessor) and self._permits(self._agent.authorizer(token), method)
        except TokenUnresolved as unresolved:
            lookup = unresolved.known.addErrback(ignore_refusal)
            return lookup if may_wait else False
        except TxconsulError:
            return False

    def _permits(self, authorizer: Authorizer, method: str) -> bool:
        if authorizer.may("write", "operator"):
            return True
        if method in _ENTRY_WRITES or method in _REPLICATION - {"ConfigEntry.ListAll"}:
            return False
        return authorizer.may("read", "operator") and self._take_reader_allowance(authorizer.accessor)

    def _take_reader_allowance(self, accessor: str) -> bool:
        """Count a request against the token's L{READER_RATE}, and return whether that rate allows it."""
        return not self._readers.refusal(accessor, ORDINARY, self._agent.clock.seconds())
