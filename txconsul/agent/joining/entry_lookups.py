"""Finds the addresses of all entries of C{retry_join} at once, so that a provider that hangs delays no other entry."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.destination_worker import CHECK_SECONDS, HANG_SECONDS, HANGS
from txconsul.agent.joining.discovery import is_discovered, redact_entry
from txconsul.system.scheduling.timers import cancel

_log = Logger("txconsul.agent.joining")


def source_of(entry: str) -> str:
    """
    Return the provider or the program of an entry, without its settings.

    >>> source_of("region=x provider=aws secret_access_key=y"), source_of("exec=/bin/find all")
    ('provider=aws', 'exec=/bin/find')
    """
    return next((word for word in entry.split() if word.startswith(("provider=", "exec="))), "a provider")


class EntryLookups:
    """
    The lookups of one attempt to join. While some are unfinished, the addresses of the others are joined at intervals.

    @ivar failed: the L{source_of} each entry whose lookup has failed.
    """

    def __init__(
        self,
        entries: Sequence[str],
        find: Callable[[str], Deferred[list[str]]],
        join: Callable[[list[str]], Deferred[int]] | None,
        clock: IReactorTime,
        on_hang: Callable[[str], object],
    ) -> None:
        """
        Prepare the lookups of one attempt.

        @param join: gets the addresses found so far. With None, they are the result, and slow lookups are cancelled.
        @param on_hang: called with an error that names a lookup which has taken L{HANG_SECONDS}.
        """
        self._find, self._join, self._clock, self._on_hang = find, join, clock, on_hang
        self._found = {entry: None if is_discovered(entry) else [entry] for entry in entries}
        self._timer: IDelayedCall | None = None
        self._joining: Deferred[None] | None = None
        self._joined: list[str] = []
        self._lookups: list[Deferred[None]] = []
        self._done: Deferred[list[str]] = Deferred(lambda _: self._end())
        self._is_over = False
        self.failed: list[str] = []

    def addresses(self) -> Deferred[list[str]]:
        """Return the addresses of all entries, when each lookup has ended. One that fails is logged."""
        self._lookups = [
            self._find(entry).addCallbacks(partial(self._on_found, entry), partial(self._on_failure, entry))
            for entry in self._unfinished()
        ]
        self._check_later(CHECK_SECONDS)
        DeferredList(self._lookups).addCallback(lambda _: self._finish())
        return self._done

    def _finish(self) -> None:
        """Cancel the unfinished lookups, and let L{addresses} return the results of the others."""
        if not self._is_over:
            self._end()
            self._done.callback(self._known())

    def _end(self) -> None:
        self._is_over = True
        for pending in (self._timer, self._joining, *self._lookups):
            cancel(pending)

    def _unfinished(self) -> list[str]:
        return [entry for entry, found in self._found.items() if found is None]

    def _known(self) -> list[str]:
        return [address for found in self._found.values() for address in found or ()]

    def _on_found(self, entry: str, addresses: list[str]) -> None:
        self._found[entry] = addresses
        _log.info(
            "Found the addresses of an entry entry={entry} addresses={found}",
            entry=redact_entry(entry),
            found=" ".join(addresses) or "none",
        )

    def _on_failure(self, entry: str, reason: Failure) -> None:
        self._found[entry] = []
        self.failed.append(source_of(entry))
        if not self._is_over:
            _log.error(
                "Cannot find the addresses of an entry entry={entry}: {error}",
                entry=redact_entry(entry),
                error=reason.value,
            )

    def _check_later(self, waited: float) -> None:
        self._timer = self._clock.callLater(CHECK_SECONDS, self._check, waited)

    def _check(self, waited: float) -> None:
        self._check_later(waited + CHECK_SECONDS)
        for entry in self._unfinished() if waited == HANG_SECONDS else ():
            _log.warn("The lookup of an entry hangs entry={entry}: {error}", entry=redact_entry(entry), error=HANGS)
            self._on_hang(f"{source_of(entry)}: {HANGS}")
        if self._joining is not None or (known := self._known()) == self._joined:
            return
        if self._join is None:
            self._finish()
        else:
            self._joining = joining = self._join(known).addCallbacks(partial(self._on_joined, known), lambda _: None)
            joining.addCallback(self._on_join_ended)

    def _on_joined(self, addresses: list[str], count: int) -> None:
        self._joined = addresses

    def _on_join_ended(self, _: None) -> None:
        """Allow the next early join. A failure is not logged, since the attempt ends with a join of all addresses."""
        self._joining = None
