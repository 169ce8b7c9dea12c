"""Finds out that a stored token was deleted, also if the agent has no reason to resolve it again."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.tokens.stored_tokens import StoredTokens
from txconsul.api.methods.acl import tokens
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.errors import TxconsulError, is_acl_not_found
from txconsul.metrics.jobs import NoJob
from txconsul.records.acl.requests import BY_SECRET, ACLTokenGetRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.system.scheduling.timers import cancel, in_background


class DeletedTokens(Service):
    """
    Handles each "ACL not found" of a server. It also asks about the stored tokens that nobody uses.

    That error may be about another token, or from another datacenter. So the resolver requests the token, and decides.
    """

    jobs = NoJob("a failure means that no server responds, which other jobs report")
    _log = Logger("txconsul.cache")

    def __init__(
        self,
        stored: StoredTokens,
        renew: Callable[[str], Coroutine[Deferred[Any], Any, None]],
        ask: Ask,
        datacenter: str,
    ) -> None:
        """
        Check the stored tokens after each contact with a server.

        @param renew: requests a token, and deletes the stored one if it is refused.
        """
        self._stored = stored
        self._renew = renew
        self._ask = ask
        self._datacenter = datacenter
        self._verifying: Deferred[None] | None = None
        stored.on_checked.listen(self._start_verifying)

    def stopService(self) -> None:
        super().stopService()
        cancel(self._verifying)

    def on_error(self, failure: Failure, context: Context) -> Failure | Deferred[Failure]:
        """Return the failure of a forwarded request. If its token was deleted, remove that from the disk first."""
        is_resolution = context.source == "acl"
        if is_resolution or not is_acl_not_found(failure.value) or not self._stored.has_files(context.token):
            return failure
        return Deferred.fromCoroutine(self._renew(context.token)).addCallback(lambda _: failure)

    def _start_verifying(self) -> None:
        if self.running and (self._verifying is None or self._verifying.called):
            self._verifying = in_background(self._verify(), self._log, "Checking the stored tokens failed")

    async def _verify(self) -> None:
        """Ask whether tokens exist. The requests are anonymous, so that they do not count as a use of these tokens."""
        for secret in self._stored.to_verify():
            request = ACLTokenGetRequest(
                datacenter=self._datacenter,
                token_id=secret,
                token_id_type=BY_SECRET,
                options=QueryOptions(allow_stale=True),
            )
            try:
                if (await call_method(self._ask, tokens.token, request, Context(source="acl"))).value.token is not None:
                    continue
            except TxconsulError as error:
                if not is_acl_not_found(error):
                    continue
            await self._renew(secret)
