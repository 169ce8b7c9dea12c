"""
Keeps a secured agent from giving a management token to requests that have no token.

Any token with C{acl:write} counts as one, since it can make one. Only the servers know the permissions of a token. So
the agent asks them before a change, and refuses the change if none responds. It must start without servers, so it only
warns of a token that it has had since its start.

Only a management token may set the recovery token, since that secret outlasts the token that sets it.
"""

from __future__ import annotations

from collections.abc import Mapping

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.acl.recovery_token import RECOVERY
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.tokens.agent_tokens import DEFAULT_KINDS, AgentTokens, kind_of
from txconsul.api.methods.acl import queries, tokens
from txconsul.basics.backoff import Backoff
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.door.token_resolver import RootDenied
from txconsul.errors import (
    BadRequest,
    ConfigurationError,
    PermissionDenied,
    TxconsulError,
    Unavailable,
    is_acl_not_found,
)
from txconsul.metrics.jobs import NoJob
from txconsul.records.acl.requests import (
    BY_SECRET,
    ACLAuthorizationRequest,
    ACLTokenGetRequest,
    RemoteACLAuthorizationRequest,
)
from txconsul.records.operator.client_problems import MANAGEMENT_BY_DEFAULT
from txconsul.records.query import Context, QueryOptions
from txconsul.remedies.tokens import replace_management_default
from txconsul.system.scheduling.timers import cancel, in_background

#: The pauses before the servers are asked again about the tokens in use, until they have found them harmless.
RECHECK = Backoff(1.0, 60.0)

_ANY_SERVER = QueryOptions(allow_stale=True)
_LEADER = QueryOptions()
_WRITE_ACLS = (ACLAuthorizationRequest(access="write", resource="acl"),)
_NEEDS_ACL_WRITE = "in a secured cluster, setting a recovery token needs acl:write"
_log = Logger("txconsul.agent")


class DefaultTokenGuard(Service):
    """
    Keeps a secured agent from using a management token as its default token or DNS token. It implements
    L{TokenGuard<txconsul.agent.tokens.agent_tokens.TokenGuard>}.
    """

    jobs = NoJob("its result is a warning, and the doctor has its own finding for missing servers")

    def __init__(
        self, own: AgentTokens, ask: Ask, datacenter: str, warnings: AgentWarnings, clock: IReactorTime
    ) -> None:
        """
        Make the guard for an agent's tokens. It asks the servers nothing before the service starts.

        @param ask: calls the agent's door.
        """
        self._own, self._ask, self._datacenter = own, ask, datacenter
        self._warnings, self._clock = warnings, clock
        self._checking: Deferred[None] | None = None
        #: The tokens that the present warning is about, by kind.
        self._reported: dict[str, str] = {}

    def startService(self) -> None:
        """
        Start checking in the background whether this agent's default token or DNS token is a management token. If so,
        the agent warns.

        The tokens may be from the configuration or from the data directory.
        """
        super().startService()
        self.on_changed()

    def stopService(self) -> None:
        """Stop checking whether this agent's default token or DNS token is a management token."""
        super().stopService()
        cancel(self._checking)

    # ---- changes ----

    def set(self, name: str, token: str, caller: str = "") -> Deferred[None] | None:
        """
        Set the agent's ACL token called C{name}, such as "default" or "dns", to C{token}.

        A default token or DNS token is refused unless a server confirms that it is not a management token. A
        recovery token is refused unless the leader confirms that C{caller}, the request's token, is one.

        @return: a Deferred that fires when the token is set, or fails if it is refused. None if the token was set at
            once.
        """
        kind = kind_of(name)
        if kind == RECOVERY and token:
            return Deferred.fromCoroutine(self._set_recovery(name, token, caller))
        if kind not in DEFAULT_KINDS or not token:
            return self._own.set(name, token)
        return Deferred.fromCoroutine(self._set_checked(name, kind, token))

    async def _set_recovery(self, name: str, token: str, caller: str) -> None:
        try:
            is_permitted = await self._is_management(caller, _LEADER)
        except Unavailable as error:
            raise Unavailable(f"{_NEEDS_ACL_WRITE}, and the leader has not confirmed that: {error}") from None
        if not is_permitted:
            raise PermissionDenied(f"Permission denied: {_NEEDS_ACL_WRITE}")
        if (stored := self._own.set(name, token)) is not None:
            await stored

    async def _set_checked(self, name: str, kind: str, token: str) -> None:
        try:
            if await self._is_management(token):
                raise BadRequest(_refusal(f"the new {kind} token"))
        except Unavailable:
            if token != self._own.defaults().get(kind):
                raise Unavailable(_unchecked(f"the new {kind} token")) from None
        if (stored := self._own.set(name, token)) is not None:
            await stored

    async def check_reload(self, configured: Mapping[str, str]) -> None:
        """
        Check the tokens of a reloaded configuration, before the agent uses them.

        @raise ConfigurationError: a new default token or DNS token is a management token, or no server has confirmed
            that it is not.
        """
        for kind, token in self._own.new_defaults(configured).items():
            key = f"acl.tokens.{kind}"
            try:
                if await self._is_management(token):
                    raise ConfigurationError(_refusal(key), key)
            except Unavailable:
                raise ConfigurationError(_unchecked(key), key) from None

    # ---- the tokens in use ----

    def on_changed(self) -> None:
        """
        Check the default token and the DNS token again in the background, because the agent's tokens have changed. The
        agent warns for as long as either is a management token.
        """
        cancel(self._checking)
        if self.running:
            self._report(
                {kind: token for kind, token in self._own.defaults().items() if token in self._reported.values()}
            )
            self._checking = in_background(self._check_used(), _log, "The default token cannot be checked")

    async def _check_used(self) -> None:
        """Ask about each default token until it is known to be harmless. An unknown token may still be created."""
        doubtful, rounds = self._own.defaults(), 0
        while doubtful:
            await deferLater(self._clock, RECHECK.pause(rounds) if rounds else 0.0)
            rounds += 1
            try:
                found = {kind: token for kind, token in doubtful.items() if await self._is_management(token)}
                self._report(found)
                doubtful = {
                    kind: token for kind, token in doubtful.items() if kind in found or not await self._exists(token)
                }
            except Unavailable:
                continue

    def _report(self, found: dict[str, str]) -> None:
        self._reported = found
        if not found:
            self._warnings.remove(MANAGEMENT_BY_DEFAULT)
            return
        self._warnings.add(
            MANAGEMENT_BY_DEFAULT,
            " ".join(
                f"This agent's {kind} token is a management token: it has acl:write, and requests without a token get"
                f" it. {replace_management_default(kind)}"
                for kind in found
            ),
        )

    # ---- questions to the servers ----

    async def _is_management(self, token: str, options: QueryOptions = _ANY_SERVER) -> bool:
        """
        Return whether a token has C{acl:write}. The agent's own cache is not used, since it may be outdated.

        @raise Unavailable: no server has said.
        """
        request = RemoteACLAuthorizationRequest(datacenter=self._datacenter, requests=_WRITE_ACLS, options=options)
        try:
            decisions = await call_method(self._ask, queries.authorize, request, Context(token=token, source="acl"))
        except TxconsulError as error:
            _require_unknown(error)
            return False
        return any(decision.allow for decision in decisions)

    async def _exists(self, token: str) -> bool:
        """Return whether the servers have a token. @raise Unavailable: no server has said."""
        request = ACLTokenGetRequest(
            datacenter=self._datacenter, token_id=token, token_id_type=BY_SECRET, options=_ANY_SERVER
        )
        try:
            response = await call_method(self._ask, tokens.token, request, Context(token=token, source="acl"))
        except TxconsulError as error:
            _require_unknown(error)
            return False
        return response.value.token is not None


def _require_unknown(error: TxconsulError) -> None:
    """Raise L{Unavailable} unless a server's error says that there is no such token."""
    if not is_acl_not_found(error) and RootDenied.text not in str(error):
        raise Unavailable(str(error))


def _refusal(subject: str) -> str:
    return (
        f"{subject} is a management token, which would weaken a secured cluster: it has acl:write, and requests without"
        " a token get it. Use a token without that permission"
    )


def _unchecked(subject: str) -> str:
    return (
        f"no server has confirmed that {subject} is not a management token, which a secured agent refuses. Try again"
        " when a server responds"
    )
