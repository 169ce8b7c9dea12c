"""The door's part for writes on the leader: authorize, propose to Raft, and make the reply."""

from __future__ import annotations

from collections.abc import Mapping
from types import GeneratorType

import msgspec
from twisted.internet.defer import Deferred, fail, gatherResults
from twisted.python.failure import Failure

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, Write
from txconsul.door.overload import bounds
from txconsul.door.pending_writes import RECORDED, PendingWrite
from txconsul.door.retries import Hold, Retry, RouteAgain
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, NoLeader, NoSpaceAtOthers, RequestRefused
from txconsul.metrics.instruments import Sample
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.integer_ranges import check_integers_and_times
from txconsul.records.query import Context, FromAgent, Relayed
from txconsul.scheduling.time_slices import TimeSlicer
from txconsul.state.commands import encode_command


class Writes:
    """
    Commits the writes of one door.

    @param timers: by method.
    @param forwarded_slices: runs the long work of calls from other agents.
    @ivar pending_bytes: the size of the writes that are proposed and not applied.
    """

    def __init__(
        self,
        server: ServerContext,
        timers: Mapping[str, Sample],
        forwarded_slices: TimeSlicer,
        route: RouteAgain,
        hold: Hold,
    ) -> None:
        self.server = server
        self.timers = timers
        self._forwarded_slices = forwarded_slices
        self.route = route
        self.hold = hold
        self.seconds = server.clock.seconds
        self.pending_bytes = 0

    def write(self, method: Write, request: Record, context: Context, retry: Retry | None) -> object:
        """Authorize and commit a write. Returns its reply, or a Deferred of it."""
        server = self.server
        started = self.seconds()
        authorizer = server.authorize(context, method.checks_token)
        prepared = method.function(server.store, request, authorizer, server.leader)
        write = _Write(self, method, request, context, retry, authorizer, started)
        if type(prepared) is GeneratorType:
            prepared = self.slicer_for(context).result(prepared, final_pause=False)  # the last step authorizes it
            if type(prepared) is Deferred:
                return prepared.addCallback(write.commit)
        return write.commit(prepared)

    def slicer_for(self, context: Context) -> TimeSlicer:
        """What runs the long work of a call."""
        return self._forwarded_slices if type(context) is Relayed else self.server.slices


class _Write(msgspec.Struct, eq=False):
    """
    One attempt to write: the L{Waiter<txconsul.scheduling.core_driver.Waiter>} of its command. The caller's
    Deferred has no callbacks of the door. A command that was proposed stays pending, and C{after} is called, even if
    the caller cancels.

    @ivar done: the caller's Deferred, until it has fired.
    @ivar rest: makes the reply, if that is not at hand when the command has ended.
    """

    writes: Writes
    method: Write
    request: Record
    context: Context
    retry: Retry | None
    authorizer: Authorizer
    started: float
    size: int = 0
    command: Record | None = None
    pending: PendingWrite | None = None
    done: Deferred[object] | None = None
    rest: Deferred[object] | None = None

    def commit(self, prepared: Record | NoCommit) -> object:
        """Propose what the method has prepared. Returns the reply, or a Deferred of it."""
        if type(prepared) is NoCommit:
            return prepared.value
        server, method = self.writes.server, self.method
        if self.retry is not None and self.retry.term is not None:
            self.retry.term.check()  # the preparation may have taken several turns
        # A follower that runs Consul would crash. JSON's decoder has checked other requests.
        if isinstance(self.context, FromAgent):
            check_integers_and_times(prepared)
        data = encode_command(method.command, prepared)
        self.size = len(data) + bounds.WRITE_OVERHEAD_BYTES
        if (excess := self.writes.pending_bytes - bounds.WRITE_BYTES_MAX) > 0 and not (
            self.retry and self.retry.has_begun
        ):
            bounds.check_write(server, method, prepared, self.context, self.authorizer, self.size, excess)
        if method.before is not None and (commands := method.before(server.store, prepared)):
            return self._propose_first(commands)
        self.writes.pending_bytes += self.size
        if type(prepared) in RECORDED and server.token_resolver is not None:
            self.pending = server.leader.pending.add(server.store, prepared)
        self.command = prepared
        done: Deferred[object] = Deferred(self._cancel)
        self.done = done
        server.consensus.submit(data, prepared, self)
        return done

    def callback(self, result: object) -> None:
        """The command was applied."""
        writes, method = self.writes, self.method
        writes.pending_bytes -= self.size
        if self.pending is not None:
            writes.server.leader.pending.remove(self.pending)
        if method.timer:
            writes.timers[method.name].add((writes.seconds() - self.started) * 1000)
        if method.follow_up is not None and (following := method.follow_up(writes.server, self.command)):
            following.addCallbacks(lambda _: self._make_reply(result), self._reply)
        else:
            self._make_reply(result)

    def _make_reply(self, result: object) -> None:
        writes, method = self.writes, self.method
        try:
            if method.after is not None:
                result = method.after(self.command, result, writes.server.leader)
            if method.visible is not None and self.done is not None:
                result = writes.slicer_for(self.context).result(method.visible(result, self.authorizer))
        except Exception:
            result = fail()
        if type(result) is Deferred:
            self._reply_after(result)
        else:
            self._reply(result)

    def errback(self, error: Exception) -> None:
        """The command was refused, or its outcome is unknown."""
        self.writes.pending_bytes -= self.size
        if self.pending is not None:
            self.writes.server.leader.pending.remove(self.pending)
        if self.method.undecided is not None and isinstance(error, NoSpaceAtOthers):
            self.method.undecided(self.command, self.writes.server.leader)
        if self.done is not None:
            self._reply_after(fail(error))

    def _reply_after(self, rest: Deferred[object]) -> None:
        self.rest = rest
        rest.addErrback(self._on_failure).addBoth(self._reply)

    def _reply(self, outcome: object) -> None:
        done, self.done = self.done, None
        if done is not None:
            done.callback(outcome)

    def _cancel(self, _: Deferred[object]) -> None:
        self.done = None
        if self.rest is not None:
            self.rest.cancel()

    def _propose_first(self, commands: list[tuple[Command, Record]]) -> Deferred[object]:
        """Commit a part of a write, and then route it again. It continues if the caller cancels the request."""
        propose = self.writes.server.consensus.propose
        proposals = [propose(encode_command(command, record), record) for command, record in commands]
        repeated = gatherResults(proposals, consumeErrors=True).addCallbacks(
            self._route_rest,
            lambda failure: self._on_failure(failure.value.subFailure),
        )
        done: Deferred[object] = Deferred()
        repeated.chainDeferred(done)
        return done

    def _route_rest(self, _: object) -> object:
        term = None if self.retry is None else self.retry.term
        seconds = self.writes.server.hold_timeout if term is None else 0.0
        retry = Retry(self.writes.seconds() + seconds, seconds, has_begun=True, term=term)
        return self.writes.route(self.method, self.request, self.context, retry)

    def _on_failure(self, failure: Failure) -> object:
        if failure.check(NoLeader):  # it was not proposed, so it is safe to repeat
            return self.writes.hold(self.method, self.request, self.context, self.retry, failure)
        if self.method.refusal and isinstance(failure.value, RequestRefused):
            raise InvalidRequest(f"{self.method.refusal}: {failure.value}")
        return failure
