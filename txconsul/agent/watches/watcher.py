"""Run the watches of an agent's configuration. They use the agent's own HTTP API, without a socket."""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable
from urllib.parse import urlencode

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.watches.actions import Handler
from txconsul.agent.watches.last_reported_state import Cursors
from txconsul.agent.watches.watch_definitions import ConfiguredWatch
from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import Job
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.streaming import whole_body
from txconsul.records.watches.change_detection import RETRY, ChangeDetector, Cursor, WatchUpdate
from txconsul.system.scheduling.query_loop import Incomplete, ServersBack, follow
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: How long a query waits for a change. C{default_query_time} may be longer than the job may take.
_WAIT = "5m"
_HANDLER_FAILED = "the handler has failed; the agent's log has the cause"


class Ask(typing.Protocol):
    """Handles an HTTP request."""

    def __call__(self, request: Request, /) -> HTTPResponse | Deferred[HTTPResponse]: ...


class Watcher:
    """One watch: it sends a blocking query, calls the handler for a change, and repeats this."""

    _log = Logger("txconsul.agent.watch")

    def __init__(
        self,
        watch: ConfiguredWatch,
        ask: Ask,
        handler: Handler,
        cursors: Cursors,
        clock: IReactorTime,
        servers: ServersBack | None = None,
    ) -> None:
        self._servers = servers
        self._watch = watch
        self._ask = ask
        self._handler = handler
        self._cursors = cursors
        self._clock = clock
        self._slices = TimeSlicer(clock)
        self._progress = ChangeDetector(watch.plan, Cursor() if watch.repeat_at_start else cursors.find(watch.key))
        self._task: Deferred[None] | None = None
        self._is_handled = True
        self._is_handler_running = False
        self.job = Job("watch", clock.seconds)

    def start(self) -> None:
        """Start the watch."""
        self._task = follow(
            self._update,
            self._clock,
            RETRY,
            job=self.job,
            failed=self._on_error,
            servers=self._servers,
            datacenter=self._watch.plan.datacenter,
        )

    def stop(self) -> None:
        """Stop the watch. A running handler is terminated."""
        cancel(self._task)

    def change(self, watch: ConfiguredWatch) -> None:
        """Use a new definition of this watch. With another token, ask again, but let a running handler finish."""
        before, self._watch = self._watch, watch
        if watch.plan.token != before.plan.token:
            self._ask_again()

    def on_new_default_token(self) -> None:
        """Ask again, unless the watch has a token of its own. A running handler finishes first."""
        if not self._watch.plan.token:
            self._ask_again()

    def _ask_again(self) -> None:
        self._progress.skip_wait()
        if not self._is_handler_running:
            self.stop()
            self.start()

    async def _update(self, count: int) -> int | Incomplete:
        """Wait for a change, and handle it. A watch may wait for a hash, so the index is a count of new responses."""
        params_before = self._progress.next_params()
        change = await self._wait_for_change()
        if change is not None:
            self.job.due_in(0)
            self._is_handled = False  # also if the handler raises
            self._is_handler_running = True
            try:
                self._is_handled = await self._handler(change)
            finally:
                self._is_handler_running = False
            if self._is_handled:
                self._cursors.keep(self._watch.key, change.cursor)
        count += self._progress.next_params() != params_before
        return count if self._is_handled else Incomplete(count, _HANDLER_FAILED)

    def _on_error(self, error: TxconsulError) -> None:
        text = "Watch errored: type={type} error={error} retry={seconds:g}s"
        self._log.error(text, type=self._watch.plan.type, error=error, seconds=self._progress.failed())

    async def _wait_for_change(self) -> WatchUpdate | None:
        plan = self._watch.plan
        query = urlencode({**self._progress.next_params(), "wait": _WAIT}, doseq=True)
        target = f"{plan.path}?{query}"
        headers = {b"x-consul-token": plan.token.encode("latin-1", "replace")} if plan.token else {}
        result = self._ask(Request(b"GET", target.encode("ascii"), headers, "watch"))
        response = await result if isinstance(result, Deferred) else result
        body = await self._slices.run(whole_body(response))
        index = _consul_index(response.head)
        return await self._slices.run(self._progress.process_in_steps(response.status, index, body))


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
    @param default_token: the agent's present one.
    """

    def __init__(self, cursors: Cursors, make: Callable[[ConfiguredWatch], Watcher], default_token: str = "") -> None:
        self._default_token = default_token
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
        new_keys = self._cursors.change_watches({watch.key: watch.key_without_token for watch in self._watches})
        self._watchers = {new_keys.get(key, key): watcher for key, watcher in self._watchers.items()}
        if self.running:
            self._start_and_stop()

    def change_default_token(self, token: str) -> None:
        """
        Let the watches ask again if the agent has a new default token. A cleared token starts nothing, since handlers
        would get empty results, although nothing was deleted.
        """
        before, self._default_token = self._default_token, token
        if token and token != before:
            for watcher in self._watchers.values():
                watcher.on_new_default_token()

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
            if watch.key in self._watchers:
                self._watchers[watch.key].change(watch)
            else:
                self._watchers[watch.key] = watcher = self._make(watch)
                watcher.start()
            self._watchers[watch.key].job.subject = f"entry {number} ({watch.plan.type})"
