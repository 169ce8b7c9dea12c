"""
Callbacks for changes of a token's permissions.

Such a change raises no index of the catalog, so blocking queries and cached responses need this to follow it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from twisted.python.failure import Failure

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.errors import PermissionDenied, TxconsulError
from txconsul.state.db.watches import Wait, Watches, table
from txconsul.system.scheduling.alarm import Alarm

#: Permissions depend on these, and so do responses.
ACL_KEYS = (table("acl-tokens"), table("acl-policies"), table("acl-roles"))
#: Seconds between two checks of all tokens. Tokens expire, and other servers report no changes.
CHECK_SECONDS = 2.0
#: After a check of all tokens, the next one waits this long for each token, even if ACLs change.
PAUSE_SECONDS_PER_TOKEN = 0.0002

#: Permissions that are not a decision: the token could not be resolved yet, or it is refused.
_UNKNOWN = sentinel("_UNKNOWN")
_REFUSED = sentinel("_REFUSED")


class _Token:
    """
    A token with callbacks.

    @ivar permissions: its last known decision, L{_UNKNOWN} or L{_REFUSED}.
    @ivar has_changed: they have changed since the callbacks were last called.
    """

    __slots__ = ("callbacks", "has_changed", "is_resolving", "permissions", "secret")

    def __init__(self, secret: str) -> None:
        self.secret = secret
        self.callbacks: dict[Callable[[], object], None] = {}
        self.permissions: object = _UNKNOWN
        self.has_changed = False
        self.is_resolving = False


class TokenWatches:
    """
    The watched tokens of one agent.

    A server that has the tokens notices a change at once. Any other agent does when its cached token is resolved again,
    after C{acl.token_ttl} and C{acl.policy_ttl}.
    """

    def __init__(self, context: DoorContext, watches: Watches) -> None:
        """@param watches: those of a server's state."""
        self._context = context
        self._watches = watches
        self._tokens: dict[str, _Token] = {}
        self._alarm = Alarm(context.clock, lambda: context.slices.result(self._check()))
        self._wait: Wait | None = None
        self._pause_until = 0.0

    def __len__(self) -> int:
        """The number of watched tokens."""
        return len(self._tokens)

    def watch(self, secret: str, callback: Callable[[], object]) -> None:
        """
        Call back after each change of a token's present permissions, until L{unwatch}. If they are not known yet, their
        arrival counts as a change. This does nothing while ACLs are disabled.

        @param callback: called in a later turn. It must not raise.
        """
        if self._context.token_resolver is None or self._context.closing:
            return
        token = self._tokens.get(secret)
        if token is None:
            if not self._tokens:
                self._await_next_check()
            token = self._tokens[secret] = _Token(secret)
            self._resolve(token)
            token.has_changed = False
        else:
            self._resolve(token)
        token.callbacks[callback] = None

    def unwatch(self, secret: str, callback: Callable[[], object]) -> None:
        """Remove a callback, if it was added."""
        token = self._tokens.get(secret)
        if token is not None:
            token.callbacks.pop(callback, None)
            if not token.callbacks:
                del self._tokens[secret]
                if not self._tokens:
                    self.close()

    def close(self) -> None:
        """Remove all callbacks."""
        self._tokens.clear()
        self._alarm.cancel()
        self._unwatch_state()

    def _await_next_check(self) -> None:
        self._unwatch_state()
        self._wait = self._watches.wait(ACL_KEYS, self._check_soon)
        self._alarm.start(max(CHECK_SECONDS, self._pause_until - self._context.clock.seconds()))

    def _unwatch_state(self) -> None:
        if self._wait is not None:
            self._watches.cancel(self._wait)
            self._wait = None

    def _check_soon(self) -> None:
        self._alarm.set(max(self._pause_until, self._context.clock.seconds()))

    def _check(self) -> Steps[None]:
        self._pause_until = self._context.clock.seconds() + len(self._tokens) * PAUSE_SECONDS_PER_TOKEN
        self._await_next_check()
        for token in [*self._tokens.values()]:
            if token.callbacks:
                self._resolve(token)
                yield from self._notify(token)
            yield

    def _notify(self, token: _Token) -> Steps[None]:
        has_changed, token.has_changed = token.has_changed, False
        for callback in [*token.callbacks] if has_changed else ():
            if callback in token.callbacks and self._tokens.get(token.secret) is token:
                callback()
                yield

    def _resolve(self, token: _Token) -> None:
        """Look up the present permissions. While that is impossible, the last known ones stay."""
        if token.is_resolving:
            return
        try:
            _update(token, self._context.authorizer(token.secret).decision)
        except TokenUnresolved as error:
            token.is_resolving = True
            error.known.addBoth(partial(self._on_resolved, token))
        except PermissionDenied:
            _update(token, _REFUSED)
        except TxconsulError:
            pass

    def _on_resolved(self, token: _Token, result: Failure | None) -> None:
        token.is_resolving = False
        if result is None:
            self._resolve(token)
        elif result.check(PermissionDenied):
            _update(token, _REFUSED)
        if token.has_changed and self._tokens.get(token.secret) is token:
            self._context.slices.queue(self._notify(token))


def _update(token: _Token, permissions: object) -> None:
    if permissions is not token.permissions:
        token.permissions, token.has_changed = permissions, True
