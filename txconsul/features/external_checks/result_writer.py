"""Writes the results of checks of external nodes to the catalog, many in one transaction."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec import msgpack
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import Job
from txconsul.records.txn import TxnOp, TxnResponse
from txconsul.system.scheduling.timers import cancel, in_background
from txconsul.system.throttled_log import ThrottledLog

#: Seconds for which changes are collected, and the pause after an error.
_COLLECT_SECONDS, _RETRY_SECONDS = 0.25, 1.0
_WRITE_SECONDS = 10.0
#: A transaction ends with the change that reaches one of these.
_OPS_MAX, _BYTES_MAX = 63, 1 << 17
#: How the error of a compare-and-set operation ends.
_STALE = "index is stale"


class CatalogChange(NamedTuple):
    """
    Operations that are applied together. Each compares an index, so none changes a row that has changed meanwhile.

    @ivar removes: names what they deregister, for the log.
    """

    ops: tuple[TxnOp, ...]
    removes: str = ""


class ResultWriter:
    """Sends one transaction at a time. Of each check, only the newest change waits."""

    _log = Logger("txconsul.agent")

    def __init__(
        self, apply: Callable[[tuple[TxnOp, ...]], Deferred[TxnResponse]], clock: IReactorTime, job: Job
    ) -> None:
        self._apply = apply
        self._clock = clock
        self._job = job
        self._errors = ThrottledLog(clock, "txconsul.agent")
        self._waiting: dict[tuple[str, str], CatalogChange] = {}
        self._writing: Deferred[None] | None = None

    def write(self, key: tuple[str, str], change: CatalogChange | None) -> None:
        """Replace the waiting change of a check; None for none."""
        if change is None:
            self._waiting.pop(key, None)
            return
        self._waiting[key] = change
        if self._writing is None:
            self._writing = in_background(self._write_all(), self._log, "Cannot write results of external checks")

    def stop(self) -> None:
        """Discard all changes."""
        self._waiting.clear()
        cancel(self._writing)
        self._job.idle()

    async def _write_all(self) -> None:
        try:
            await deferLater(self._clock, _COLLECT_SECONDS)
            while self._waiting:
                try:
                    await self._write(self._batch())
                except (TxconsulError, DeferredTimeout) as error:
                    self._fail(str(error) if isinstance(error, TxconsulError) else "the servers do not respond")
                    await deferLater(self._clock, _RETRY_SECONDS)
                else:
                    is_full = len(self._waiting) >= _OPS_MAX
                    await deferLater(self._clock, 0 if is_full else _COLLECT_SECONDS)
        finally:
            self._writing = None

    def _batch(self) -> dict[tuple[str, str], CatalogChange]:
        batch, op_count, byte_count = {}, 0, 0
        for key, change in self._waiting.items():
            batch[key] = change
            op_count, byte_count = op_count + len(change.ops), byte_count + len(msgpack.encode(change.ops))
            if op_count >= _OPS_MAX or byte_count >= _BYTES_MAX:
                break
        return batch

    async def _write(self, batch: dict[tuple[str, str], CatalogChange]) -> None:
        """Write a batch in one transaction. If operations fail, drop their changes; the others stay waiting."""
        key_of_each_op = [key for key, change in batch.items() for _ in change.ops]
        applying = self._apply(tuple([op for change in batch.values() for op in change.ops]))
        errors = (await applying.addTimeout(_WRITE_SECONDS, self._clock)).errors or ()
        for key in [key_of_each_op[error.op_index] for error in errors] or batch:
            if self._waiting.get(key) is batch[key]:
                del self._waiting[key]
            if batch[key].removes and not errors:
                self._log.info("Deregistered, since it was critical for too long: {what}", what=batch[key].removes)
        refusal = next((error.what for error in errors if not error.what.endswith(_STALE)), "")
        if refusal:
            self._fail(refusal)
        else:
            self._job.succeeded()

    def _fail(self, error: str) -> None:
        self._job.failed(error)
        self._errors.warn(error, "Cannot write results of external checks: error={error}", error=error)
