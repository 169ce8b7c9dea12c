"""Passes a new default token on to the open streams that have no token of their own."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater

from txconsul.agent.tokens.token_fetcher import ANY_SERVER, is_refusal
from txconsul.api.methods.acl import tokens
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import call_method
from txconsul.errors import UNKNOWN_ACCESSOR, ACLDisabled, TxconsulError
from txconsul.metrics.jobs import NoJob
from txconsul.records.acl.requests import BY_SECRET, ACLTokenGetRequest
from txconsul.records.query import Context, QueryOptions

#: Seconds between two attempts to have a new token checked.
RETRY_SECONDS = 1.0
#: Seconds for which a stream waits for that check after its former token has turned out to be deleted.
GRACE_SECONDS = 5.0


class StreamTokens(Service):
    """
    The streams that use the default token. They get an empty one at once, and any other when a server has accepted or
    refused it. Before that, C{down_policy} would decide, and a valid token could stop the mesh.

    @ivar default: the agent's present default token.
    """

    jobs = NoJob("it waits only while the servers are unreachable, which is reported otherwise")

    def __init__(self, context: DoorContext) -> None:
        self._context = context
        self.default = ""
        self._streams: dict[Callable[[str], object], str] = {}
        self._switching: Deferred[None] | None = None
        self._grace_until = inf

    def follow(self, token: str, on_change: Callable[[str], object]) -> None:
        """Call a function with each token that replaces the one with which a stream began, until L{unfollow}."""
        self._streams[on_change] = token
        if token != self.default:
            self._start_switch()

    def unfollow(self, on_change: Callable[[str], object]) -> None:
        """Remove a stream, if it was added."""
        self._streams.pop(on_change, None)

    def change(self, token: str) -> None:
        """Take the agent's default token, which may be a new one."""
        if token != self.default:
            self.default = token
            self._start_switch()

    def is_about_to_switch(self, on_change: Callable[[str], object]) -> bool:
        """Return whether a stream whose token is deleted should wait for the new one, which is still being checked."""
        if self._streams.get(on_change, self.default) == self.default:
            return False
        now = self._context.clock.seconds()
        self._grace_until = min(self._grace_until, now + GRACE_SECONDS)
        return now < self._grace_until

    def stopService(self) -> None:
        """Stop checking a new token."""
        super().stopService()
        self._streams.clear()
        self._start_switch()  # without streams, this only ends the running one

    def _start_switch(self) -> None:
        former, self._switching = self._switching, None
        if former is not None:
            former.cancel()
        if self._streams:
            self._switching = Deferred.fromCoroutine(self._switch(self.default))
            self._switching.addErrback(lambda reason: reason.trap(CancelledError) and None)

    async def _switch(self, token: str) -> None:
        context = self._context
        while token and context.token_resolver is not None and not await self._is_checked(token):
            if not self._streams or token != self.default:
                return
            await deferLater(context.clock, RETRY_SECONDS)
        await context.slices.run(self._notify(token))

    def _notify(self, token: str) -> Steps[None]:
        self._grace_until = inf
        for on_change in [*self._streams]:
            if self._streams.get(on_change, token) != token == self.default:
                self._streams[on_change] = token
                on_change(token)
                yield

    async def _is_checked(self, token: str) -> bool:
        """Return whether the leader refuses a token, or else a server knows it and this agent has its permissions."""
        context = self._context
        try:
            if not (await self._exists(token, ANY_SERVER) or await self._exists(token, QueryOptions())):
                return True
            try:
                return context.authorizer(token).accessor != UNKNOWN_ACCESSOR
            except TokenUnresolved as unresolved:
                await unresolved.known
                return context.authorizer(token).accessor != UNKNOWN_ACCESSOR
        except TxconsulError as error:
            return is_refusal(error) or ACLDisabled.text in str(error)

    async def _exists(self, token: str, options: QueryOptions) -> bool:
        datacenter, caller = self._context.status.datacenter, Context(token=token, source="acl")
        request = ACLTokenGetRequest(datacenter=datacenter, token_id=token, token_id_type=BY_SECRET, options=options)
        try:
            return (await call_method(self._context.ask, tokens.token, request, caller)).value.token is not None
        except TxconsulError as error:
            if is_refusal(error):
                return False
            raise
