"""The base of all that is held inside C{async with}, or C{with} in the blocking client: locks, registrations."""

from __future__ import annotations

import logging
import sys
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Container, Coroutine
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, Self
from weakref import WeakValueDictionary

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.operations import Asynchronous, Part
from txconsul.client.runtime.call import ExternalTask, run_blocking
from txconsul.client.runtime.reactor_stop import end_with_reactor
from txconsul.client.runtime.tasks import Future, Runtime, Scope, Task, TaskCancelled

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from txconsul.client.runtime.async_results import BlockBody

#: Seconds for which an attempt that failed or was cancelled waits for its cleanup, which then goes on without it.
CLEANUP_SECONDS = 1.0
#: Seconds between two attempts to open a suspended block again.
_REOPEN_SECONDS = 2.0
#: Seconds for which a Twisted program waits for its agent when its reactor begins to stop, and again when it exits.
STOP_SECONDS = 3.0


#: The blocks that this process has opened, by their C{id}.
_opened: WeakValueDictionary[int, Block[Any]] = WeakValueDictionary()
_log = logging.getLogger(__name__)


class _ProcessExits(Exception):
    """Ends the wait for a block, such as that of a candidate for its lock."""


class Use:
    """
    One use of a L{Block}.

    @ivar body: the coroutine that is inside C{async with} now, and C{loop} its event loop.
    @ivar is_awaited: whether there is such a coroutine, also while it is still entering.
    @ivar is_cancelled: whether the body was cancelled because of a loss.
    @ivar opened: done when the first attempt to open has ended, and C{opening} interrupts that attempt.
    @ivar is_suspended: see L{suspend_blocks}. Afterwards, C{reopening} opens the block again.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.body: BlockBody | None = None
        self.loop: AbstractEventLoop | None = None
        self.is_awaited = self.is_cancelled = self.is_suspended = False
        self.opened = Future[None](runtime)
        self.opening: Scope
        self.reopening: Task[None] | None = None
        self.closing: Task[None] | None = None

    def cancel_body(self) -> None:
        """In the body's loop: cancel it, unless it has ended."""
        if self.body is not None and not self.is_cancelled:
            self.is_cancelled = True
            self.body.cancel()


class Block[Mode = Asynchronous](Part[Mode], ABC):
    """
    Subclasses say how to open and close it. Wherever its user is cancelled, it is closed again.

    It belongs to the process that has opened it: the child of a fork leaves the block without closing anything.
    L{txconsul.client.runtime.reactor_stop} closes the blocks of a Twisted program that is stopped.
    """

    def __init__(self, connection: Connection, description: str) -> None:
        """@param description: for messages, such as C{lock 'jobs'}."""
        super().__init__(connection)
        self._description = description
        self._use: Use | None = None  # changed in the runtime
        self._entered: Use | None = None  # changed by the user that is inside
        self._last_closing: Task[None] | None = None

    @abstractmethod
    async def _open(self) -> None:
        """Runs in the runtime, and can be cancelled at each await."""

    @abstractmethod
    async def _close(self) -> None:
        """
        Runs in the runtime after each L{_open}, also one that failed, and is never cancelled. The object can be opened
        again meanwhile, so take what is needed from it before the first await.
        """

    def _loss(self) -> ClientError | None:
        """The error to raise at the end of the block, if what it holds is lost. Users' threads call this."""
        return None

    def _cancel_body(self) -> None:
        """After a loss, cancel the body of C{async with}."""
        if (use := self._use) is not None and not self._connection.is_blocking:
            from txconsul.client.runtime.async_results import call_in_loop

            call_in_loop(use.runtime, use.loop, use.cancel_body)

    async def _wait_for_users_loop(self) -> None:
        """Wait until the event loop with the body of C{async with} has had a turn. Without such a body, do nothing."""
        if (use := self._use) is not None and use.is_awaited:
            from txconsul.client.runtime.async_results import call_in_loop

            turn = Future[None](use.runtime)
            call_in_loop(use.runtime, use.loop, lambda: use.runtime.submit(lambda: turn.set_result(None)))
            await turn

    @property
    def _runtime(self) -> Runtime:
        return self._connection.runtime

    @property
    def _is_in_use(self) -> bool:
        use = self._use
        return use is not None and use.runtime is self._connection.runtime

    # ---- in the runtime ----

    async def _begin(self, use: Use | None = None) -> None:
        if self._is_in_use:
            raise ClientError(f"{self._description} is in use already")
        self._use = current_use = use or Use(self._connection.runtime)
        _opened[id(self)] = self
        try:
            with Scope(current_use.runtime) as current_use.opening:
                await self._connection.until_closed(self._open())
        except _ProcessExits:
            self._start_closing(current_use)
            current_use.opened.set_result(None)
            await self._connection.sleep(inf)  # see _on_process_exit
        except Exception, TaskCancelled:
            self._start_closing(current_use)
            raise
        finally:
            current_use.opened.set_result(None)
        self._if_abandoned(lambda: self._start_closing(current_use))

    def _start_closing(self, use: Use) -> None:
        if self._use is use and self._is_in_use:
            self._use = None
            self._close_once(use)

    def _close_once(self, use: Use) -> None:
        if use.reopening is not None:
            use.reopening.cancel()
        if not use.is_suspended:
            use.closing = self._last_closing = self._connection.clean_up(self._close())

    async def _suspend(self) -> None:
        if (use := self._use) is not None and self._is_in_use:
            await use.opened
            if self._use is use:
                self._close_once(use)
                use.is_suspended = True
        if self._last_closing is not None and self._last_closing.runtime is self._connection.runtime:
            await self._last_closing.wait()

    def _resume(self) -> None:
        if (use := self._use) is not None and self._is_in_use and use.is_suspended:
            use.is_suspended, use.reopening = False, use.runtime.spawn(self._reopen())

    async def _reopen(self) -> None:
        logged_error = ""
        while True:
            try:
                return await self._open()
            except ClientError as error:
                if logged_error != str(error):
                    _log.warning("%s is not restored yet: %s", self._description, logged_error := str(error))
            await self._connection.clean_up(self._close())
            await self._connection.sleep(_REOPEN_SECONDS)

    async def _end(self, use: Use | None, seconds: float | None = None) -> None:
        if use is not None:
            self._start_closing(use)
            if use.closing is not None:
                with suppress(TimeoutError), self._connection.runtime.timeout(seconds):
                    await use.closing

    async def _on_reactor_stop(self) -> None:
        """The user's reactor begins to stop. Most blocks last until L{_on_process_exit}."""

    async def _on_process_exit(self) -> None:
        """
        Close the block, or end the wait for it. A timer that never fires keeps the user's coroutine alive. Otherwise
        Python would run its C{finally} clauses, when nothing can be awaited any more.
        """
        if (use := self._use) is not None and self._is_in_use:
            use.runtime.call_later(inf, lambda: use)
            use.opening.fail(_ProcessExits())
        await self._suspend_within(STOP_SECONDS)

    async def _suspend_within(self, seconds: float) -> None:
        """Close the block while its user stays inside. After these seconds, nobody waits for that any more."""
        try:
            with self._connection.runtime.timeout(seconds):
                await self._suspend()
        except TimeoutError:
            _log.warning("%s is left to expire: the agent has not responded within %g s", self._description, seconds)
            if self._last_closing is not None:
                self._last_closing.set_result(None)

    # ---- in the user's thread or loop ----

    def _call[T](self, coroutine: Coroutine[Any, Any, T]) -> Awaitable[T]:
        if not self._connection.is_blocking and not self._is_in_use:  # this call may open the block
            end_with_reactor(self, self._connection.network)
        return super()._call(coroutine)

    async def _enter(self) -> Self:
        use, body = Use(self._connection.runtime), None
        if not self._connection.is_blocking:
            from txconsul.client.runtime.async_results import current_body, running_loop

            body, use.loop = await current_body(), running_loop()
            use.is_awaited = body is not None
        try:
            await self._call(self._begin(use))
            if (loss_error := self._loss()) is not None:
                raise loss_error
        except BaseException as error:
            cleanup = self._call(self._end(use, CLEANUP_SECONDS))
            if not isinstance(error, GeneratorExit):
                await cleanup
            raise
        self._entered, use.body = use, body
        return self

    async def _exit(self, error: BaseException | None) -> None:
        use, self._entered = self._entered, None
        if use is None or use.runtime is not self._connection.runtime or sys.is_finalizing():
            return
        body, use.body = use.body, None
        is_only_cancelled_here = use.is_cancelled and body is not None and not body.finish()
        loss_error = self._loss()
        cleanup = self._call(self._end(use))
        if isinstance(error, GeneratorExit):
            return  # the program has ended, and nothing can be awaited
        if loss_error is None:
            await cleanup
        elif error is None or (is_only_cancelled_here and not isinstance(error, KeyboardInterrupt | SystemExit)):
            raise loss_error from error

    async def __aenter__(self) -> Self:
        self._require_mode(blocking=False, statement="with")
        return await self._enter()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        await self._exit(error)

    def __enter__(self) -> Self:
        self._require_mode(blocking=True, statement="with")
        return run_blocking(self._enter())

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        run_blocking(self._exit(error))


def suspend_blocks(kind: type[Block[Any]], addresses: Container[str]) -> list[ExternalTask[None]]:
    """
    Return tasks that close what this process holds at an agent, or wait for a close that has begun. The users stay
    inside their blocks, and L{resume_blocks} opens these again.

    @param kind: its C{_close} must do nothing the second time.
    @param addresses: by which clients name the agent.
    """
    return [ExternalTask(block._connection.runtime, block._suspend()) for block in find_blocks(kind, addresses)]


def resume_blocks(kind: type[Block[Any]], addresses: Container[str]) -> None:
    """Open the blocks that L{suspend_blocks} has closed, unless their users have left them."""
    for block in find_blocks(kind, addresses):
        block._connection.runtime.submit(block._resume)


def find_blocks[Kind: Block[Any]](kind: type[Kind], addresses: Container[str]) -> list[Kind]:
    """Return the blocks of a class that this process has opened at an agent. Some may be closed again."""
    blocks = [reference() for reference in _opened.valuerefs()]  # a copy, since other threads add to it
    return [block for block in blocks if isinstance(block, kind) and block._connection.first_address in addresses]
