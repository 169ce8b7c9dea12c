"""A response body that ends when its token loses the permission for it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.errors import UNKNOWN_ACCESSOR, PermissionDenied, TxconsulError, drop_frames

#: Seconds between two checks of the token.
CHECK_SECONDS = 1.0


class PermittedStream(Iterator["bytes | Deferred[bytes]"]):
    """
    Passes the pieces of a stream on until its token is refused, or lacks the permission.

    A token that no server can check ends nothing, whatever C{acl.down_policy} says: an outage is when people read logs.

    @ivar token: returns the token that counts now. For a request without a token, the caller replaces this, so that the
        stream follows the agent's default token.
    """

    def __init__(
        self,
        context: DoorContext,
        authorizer: Authorizer,
        require: Callable[[Authorizer], object],
        start: Callable[[], Iterator[bytes | Deferred[bytes]]],
    ) -> None:
        """
        @param require: raises L{PermissionDenied} unless a token has the permission.
        @param start: returns the stream. It is called only if the request has the permission.
        """
        require(authorizer)
        self._context = context
        self._require = require
        self._pieces: Iterator[bytes | Deferred[bytes]] | None = start()
        self._waiting: Deferred[bytes] | None = None
        self.token: Callable[[], str] = lambda: authorizer.secret
        self._timer = None if context.token_resolver is None else context.clock.callLater(CHECK_SECONDS, self._check)

    def __next__(self) -> bytes | Deferred[bytes]:
        piece = None if self._pieces is None else next(self._pieces, None)
        if piece is None:
            self.close()
            raise StopIteration
        if isinstance(piece, Deferred):
            self._waiting = piece.addBoth(self._on_piece)
        return piece

    def _on_piece(self, result: bytes | Failure) -> bytes | Failure:
        """Pass a piece on. A wait that L{close} has cancelled gives an empty one, so that the body ends in order."""
        self._waiting = None
        is_closed = self._pieces is None and isinstance(result, Failure) and result.check(CancelledError)
        return b"" if is_closed else result

    def _check(self) -> None:
        self._timer = self._context.clock.callLater(CHECK_SECONDS, self._check)
        token = self.token()
        try:
            authorizer = self._context.authorizer(token)
            if authorizer.accessor != UNKNOWN_ACCESSOR:
                self._require(authorizer)
        except TokenUnresolved as unresolved:
            # If the lookup succeeds, the next check has its result.
            unresolved.known.addErrback(self._on_failure, token)
        except TxconsulError:
            self._on_failure(Failure(), token)

    def _on_failure(self, reason: Failure, token: str) -> None:
        """End the stream if the token that still counts is denied."""
        drop_frames(reason)
        if reason.check(PermissionDenied) and self._pieces is not None and token == self.token():
            # A client that follows the log gets this as its last line.
            self._context.log.warn(None, "A stream ends, since its token is denied: error={error}", error=reason.value)
            self.close()

    def close(self) -> None:
        """End the stream, and drop what the client has not read."""
        pieces, self._pieces = self._pieces, None
        timer, self._timer = self._timer, None
        if timer is not None:
            timer.cancel()
        if self._waiting is not None:
            self._waiting.cancel()
        if (release := getattr(pieces, "close", None)) is not None:
            release()
