"""
The settings and helpers of a server that the ACL methods use.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import NoReturn, runtime_checkable

from twisted.internet.defer import Deferred, succeed

from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.records.acl.oidc import ACLOIDCAuthURLParams, ACLOIDCCallbackParams, PendingLogin
from txconsul.records.acl.requests import ACLReplicationStatus, ACLTokenResponse
from txconsul.records.acl.token_use import ServerTokenUse, TokenUseResponse
from txconsul.records.base import Record
from txconsul.system.scheduling.flat_lock import FlatLock


class LoginIdentity(Record, frozen=True):
    """
    A user or workload, as an auth method identified it.

    @ivar fields: what selectors of binding rules can refer to.
    @ivar variables: what the names of binding rules can contain.
    """

    fields: Record
    variables: Mapping[str, str]


@runtime_checkable
class BrowserLogin(typing.Protocol):
    """
    The steps of a login at an OpenID provider; L{txconsul.providers.oidc.method.OIDCMethod} implements it. C{key} is a
    secret for this auth method that all servers have.
    """

    async def probe(self) -> None:
        """@raise InvalidRequest: the provider does not respond as one."""

    async def auth_url(self, key: bytes, id: str, params: ACLOIDCAuthURLParams) -> str:
        """
        Begin a login, and return where the browser must go. Nothing is stored.

        @param id: a new random UUID.
        """

    def read_state(self, key: bytes, params: ACLOIDCCallbackParams) -> PendingLogin:
        """@raise PermissionDenied: the state has expired, or is not from L{auth_url} with this key and client nonce."""

    async def redeem(self, key: bytes, login: PendingLogin, code: str, source: str) -> tuple[LoginIdentity, str]:
        """
        Exchange a code for the user's identity, and for the URL of the logout at the provider, which may be empty.

        @param source: the address of the client.
        @raise PermissionDenied: the provider refuses the code, or its ID token is not valid for this login.
        """


class AuthMethodTypes(typing.Protocol):
    """The types of auth methods; L{txconsul.providers.auth_methods.AuthMethods} implements it."""

    async def validate_type(self, name: str) -> None:
        """@raise InvalidRequest: there is no such type; the text lists those that there are."""

    def check(self, method: ACLAuthMethod) -> Deferred[None]:
        """Validate a new auth method. It fails with L{InvalidRequest} if the method cannot work."""

    async def empty_identity(self, method: ACLAuthMethod) -> LoginIdentity:
        """
        An identity with all fields and variables of this method, all of them empty.

        @raise InvalidRequest: the method's configuration is not valid.
        """

    def identify(self, method: ACLAuthMethod, bearer_token: str) -> Deferred[LoginIdentity]:
        """Verify a bearer token. It fails with L{InvalidRequest} if that is not valid."""

    async def browser_login(self, method: ACLAuthMethod) -> BrowserLogin:
        """@raise InvalidRequest: the method is not of the type C{oidc}."""


class PrimaryTokenCache(typing.Protocol):
    """
    The tokens that a server of a secondary datacenter has requested from the primary.
    L{txconsul.agent.tokens.remote_token_resolver.RemoteTokenResolver} implements it.
    """

    def cached(self, secret: str) -> tuple[ACLTokenResponse, float] | None:
        """
        A token with its roles and policies, and the seconds since the primary returned it; None if it is unknown. An
        outdated one is requested again in the background.
        """

    async def refresh(self, secret: str) -> None:
        """Request a token again now. Nothing changes if the primary cannot be reached."""

    async def token_changed(self, accessor: str) -> None:
        """Make all servers of this datacenter request a cached token again."""


class TokenUseSource(typing.Protocol):
    """When tokens were last used; L{txconsul.agent.tokens.token_usage.TokenUsage} implements it."""

    def seen_here(self, accessors: Sequence[str]) -> ServerTokenUse:
        """What this server knows."""

    async def collect(self, accessors: Sequence[str], secret: str) -> TokenUseResponse:
        """What all servers know. @param secret: the caller's token."""


class _NoMethods:
    """The default for a server without types of auth methods: it refuses every method."""

    def validate_type(self, name: str) -> NoReturn:
        raise InvalidRequest("Type should be one of: []")

    def check(self, method: ACLAuthMethod, bearer_token: str = "") -> NoReturn:
        raise InvalidRequest(f"no auth method registered with type: {method.type}")

    empty_identity = identify = browser_login = check


@dataclass(eq=False, repr=False)
class ACLContext:
    """
    The ACL settings of a server, and its replication and auth methods.

    @ivar default_policy: C{allow} or C{deny}: the decision where no rule matches.
    @ivar down_policy: what client agents do when no server can be reached.
    @ivar replicates_tokens: outside the primary datacenter: whether its tokens are replicated here.
    @ivar keeps_own_tokens: whether it was its own primary with ACLs, and does not follow the configured one yet.
    @ivar awaits_role: whether this server is starting, and its state will soon show whether it keeps its own tokens.
    @ivar replication_token: the secret for requests to the primary datacenter; empty for none.
    @ivar listen_to_tokens: adds a function that is called whenever that secret may have changed.
    @ivar initial_token: the secret in this server's C{acl.tokens.initial_management}; empty for none.
    @ivar reset_index: the index with which an operator allows a second bootstrap; 0 for none.
    @ivar forget_reset: deletes that index, so that it works only once.
    @ivar methods: the types of auth methods.
    @ivar oidc_writes: held while a login with OIDC reads and then writes the system metadata.
    @ivar primary_tokens: None in the primary datacenter.
    @ivar replication: returns the status of the replication from the primary datacenter.
    """

    default_policy: str
    down_policy: str = "extend-cache"
    _: KW_ONLY
    is_primary: bool = True
    replicates_tokens: bool = False
    keeps_own_tokens: Callable[[], bool] = lambda: False
    awaits_role: Callable[[], bool] = lambda: False
    replication_token: Callable[[], str] = str
    listen_to_tokens: Callable[[Callable[[], object]], object] = lambda listener: None
    initial_token: str = field(default="", repr=False)
    reset_index: Callable[[], Awaitable[int]] = lambda: succeed(0)
    forget_reset: Callable[[], Awaitable[None]] = lambda: succeed(None)
    methods: AuthMethodTypes = field(default_factory=_NoMethods)
    oidc_writes: FlatLock = field(default_factory=FlatLock)
    replication: Callable[[], ACLReplicationStatus] = ACLReplicationStatus
    primary_tokens: PrimaryTokenCache | None = None
    usage: TokenUseSource | None = None

    @property
    def has_tokens(self) -> bool:
        """Whether this datacenter has tokens. Secondary ones can leave them to the primary."""
        return self.is_primary or (self.replicates_tokens and bool(self.replication_token())) or self.keeps_own_tokens()
