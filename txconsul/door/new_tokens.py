"""
New tokens, which the leader has already and this follower does not.

A follower learns up to a tenth of a second later than the leader that an entry is committed. Clients use a new token at
once, and at any agent.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.door.request_routing import Destination
from txconsul.door.server_context import ServerContext
from txconsul.records.acl.requests import BY_SECRET, ACLTokenGetRequest
from txconsul.records.query import Context
from txconsul.state.db.watches import table

_TOKENS = (table("acl-tokens"),)


class NewTokens:
    """Waits for tokens that the leader has, but that are not in this server's state yet."""

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._waiting: dict[str, list[Deferred[None]]] = {}

    def arrival(self, secret: str) -> Deferred[None] | None:
        """
        Wait for a token that the leader may have. Concurrent requests with the same secret share one call.

        @return: fires when the token is in this server's state, and fails if the leader does not have it or cannot be
            reached. None if this is the leader, or none is known.
        """
        status = self._server.status
        if status.is_leader or not status.leader_known:
            return None
        waiter: Deferred[None] = Deferred()
        if secret in self._waiting:
            self._waiting[secret].append(waiter)
        else:
            self._waiting[secret] = [waiter]
            arrival = Deferred.fromCoroutine(self._wait_for_token(secret))
            arrival.addTimeout(self._server.hold_timeout, self._server.clock).addBoth(self._notify_waiters, secret)
        return waiter

    async def _wait_for_token(self, secret: str) -> None:
        server = self._server
        assert server.forwarder is not None  # there is another server
        request = ACLTokenGetRequest(datacenter=server.status.datacenter, token_id=secret, token_id_type=BY_SECRET)
        await server.forwarder.send(Destination.LEADER, "ACL.TokenRead", request, Context(token=secret, source="acl"))
        while secret not in server.store.tables.acl.tokens.rows:
            await self._next_token_change()

    def _next_token_change(self) -> Deferred[None]:
        """Fires when any token changes."""
        watches = self._server.store.watches
        changed: Deferred[None] = Deferred(lambda _: watches.cancel(wait))
        wait = watches.wait(_TOKENS, lambda: changed.callback(None))
        return changed

    def _notify_waiters(self, result: object, secret: str) -> None:
        for waiter in self._waiting.pop(secret):
            waiter.callback(result)  # type: ignore[arg-type]
