"""Run the watches of an agent's configuration. They use the agent's own HTTP API, without a socket."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol
from urllib.parse import urlencode

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.timers import cancel, in_background
from txconsul.agent.watches.actions import Handler
from txconsul.agent.watches.last_reported_state import Cursors
from txconsul.agent.watches.watch_definitions import ConfiguredWatch
from txconsul.http.request import Request
from txconsul.http.response import HTTPResponse
from txconsul.metrics.jobs import Job
from txconsul.watches.change_detection import BadResponse, ChangeDetector, WatchUpdate


class Ask(Protocol):
    """Handles an HTTP request."""

    def __call__(self, request: Request, /) -> HTTPResponse | Deferred[HTTPResponse]: ...


class Watcher:
    """One watch: it sends a blocking query, calls the handler for a change, and repeats this."""

    _log = Logger("txconsul.agent.watch")

    def __init__(
        self, watch: ConfiguredWatch, ask: Ask, handler: Handler, cursors: Cursors, clock: IReactorTime
    ) -> None:
        self._watch = watch
        self._ask = ask
        self._handler = handler
        self._cursors = cursors
        self._clock = clock
        self._progress = ChangeDetector(watch.plan, cursors.find(watch.key))
        self._task: Deferred[None] | None = None
        self.job = Job("watch", clock.seconds)

    def start(self) -> None:
        """Start the watch."""
        self._task = in_background(self._run(), self._log, "A watch ended: type={type}", type=self._watch.plan.type)

    def stop(self) -> None:
        """Stop the watch. A running handler is terminated."""
        cancel(self._task)

    async def _run(self) -> None:
        is_handled = True
        while True:
            try:
                change = await self._wait_for_change()
            except BadResponse as error:
                seconds = self._progress.failed()
                self.job.failed(error)
                self._log.error(
                    "Watch errored: type={type} error={error} retry={seconds:g}s",
                    type=self._watch.plan.type,
                    error=error,
                    seconds=seconds,
                )
                await deferLater(self._clock, seconds)  # type: ignore[arg-type]  # it wants no more than IReactorTime
                continue
            if change is not None:
                self.job.started()
                is_handled = await self._handler(change)
                if is_handled:
                    self._cursors.keep(self._watch.key, change.cursor)
                else:
                    self.job.failed("the handler has failed; the agent's log has the cause", lasting=True)
            if is_handled:
                self.job.succeeded()

    async def _wait_for_change(self) -> WatchUpdate | None:
        plan = self._watch.plan
        query = urlencode(self._progress.next_params(), doseq=True)
        target = plan.path + (f"?{query}" if query else "")
        headers = {b"x-consul-token": plan.token.encode("latin-1", "replace")} if plan.token else {}
        result = self._ask(Request(b"GET", target.encode("ascii"), headers, "watch"))
        response = await result if isinstance(result, Deferred) else result
        body = response.body if isinstance(response.body, bytes) else b""
        return self._progress.response_received(response.status, _consul_index(response.head), body)


def _consul_index(head: bytes) -> int:
    for line in head.split(b"\r\n"):
        name, _, value = line.partition(b":")
        if name.lower() == b"x-consul-index" and value.strip().isdigit():
            return int(value)
    return 0


class Watchers(Service):
    """
    All watches of an agent.

    @param make: creates the L{Watcher} of a watch.
    """

    def __init__(self, cursors: Cursors, make: Callable[[ConfiguredWatch], Watcher]) -> None:
        self._cursors = cursors
        self._make = make
        self._watches: list[ConfiguredWatch] = []
        self._watchers: dict[str, Watcher] = {}

    @property
    def jobs(self) -> list[Job]:
        """One for each watch."""
        return [watcher.job for watcher in self._watchers.values()]

    def change(self, watches: Iterable[ConfiguredWatch]) -> None:
        """Replace the watches. Those that have not changed keep running."""
        self._watches = list(watches)
        self._cursors.forget_others(watch.key for watch in self._watches)
        if self.running:
            self._start_and_stop()

    def startService(self) -> None:
        """Start all watches."""
        super().startService()
        self._start_and_stop()

    def stopService(self) -> None:
        """Stop all watches."""
        super().stopService()
        for watcher in self._watchers.values():
            watcher.stop()
        self._watchers.clear()

    def _start_and_stop(self) -> None:
        keys = {watch.key for watch in self._watches}
        for key in [key for key in self._watchers if key not in keys]:
            self._watchers.pop(key).stop()
        for number, watch in enumerate(self._watches, 1):
            if watch.key not in self._watchers:
                self._watchers[watch.key] = watcher = self._make(watch)
                watcher.start()
            self._watchers[watch.key].job.subject = f"entry {number} ({watch.plan.type})"
