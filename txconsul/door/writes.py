"""The door's part for writes on the leader: authorize, propose to Raft, and make the reply."""

from __future__ import annotations

from collections.abc import Mapping
from types import GeneratorType

from twisted.internet.defer import Deferred, gatherResults
from twisted.python.failure import Failure

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, T, Write
from txconsul.door.retries import Hold, Retry, RouteAgain
from txconsul.door.server_context import ServerContext
from txconsul.driver import TimeSlicer
from txconsul.errors import InvalidRequest, NoLeader, RequestRefused
from txconsul.metrics.instruments import Sample
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.query import Context, Relayed
from txconsul.state.commands import encode_command

_WriteCall = tuple[Write, Record, Context, Retry | None]


class Writes:
    """
    Commits the writes of one door.

    @param timers: by method.
    @param forwarded_slices: runs the long work of calls from other agents.
    """

    def __init__(
        self,
        server: ServerContext,
        timers: Mapping[str, Sample],
        forwarded_slices: TimeSlicer,
        route: RouteAgain,
        hold: Hold,
    ) -> None:
        self._server = server
        self._timers = timers
        self._forwarded_slices = forwarded_slices
        self._route = route
        self._hold = hold
        self._seconds = server.clock.seconds

    def write(self, endpoint: Write, request: Record, context: Context, retry: Retry | None) -> object:
        """Authorize and commit a write. Returns its reply, or a Deferred of it."""
        server = self._server
        started = self._seconds()
        authorizer = self._server.authorize(context, endpoint)
        call = endpoint, request, context, retry
        prepared = endpoint.function(server.store, request, authorizer, server.leader)
        if type(prepared) is GeneratorType:
            prepared = self._slicer_for(context).result(prepared)
            if type(prepared) is Deferred:
                return prepared.addCallback(self._commit, authorizer, started, call)
        return self._commit(prepared, authorizer, started, call)

    def _commit(self, prepared: Record | NoCommit, authorizer: Authorizer, started: float, call: _WriteCall) -> object:
        if type(prepared) is NoCommit:
            return prepared.value
        server, endpoint = self._server, call[0]
        if endpoint.before is not None and (commands := endpoint.before(server.store, prepared)):
            return self._propose_first(commands, call)
        done = server.consensus.propose(encode_command(endpoint.command, prepared), prepared)
        if server.token_resolver is not None:
            done = self._record_pending(prepared, done)
        if endpoint.after is not None:
            after = endpoint.after
            done.addCallback(lambda result: after(prepared, result, server.leader))
        if endpoint.visible is not None:
            filter_reply = endpoint.visible
            done.addCallback(lambda value: self._slicer_for(call[2]).result(filter_reply(value, authorizer)))
        done.addCallbacks(
            self._record_duration,
            self._on_write_failed,
            callbackArgs=(self._timers.get(endpoint.name), started),
            errbackArgs=call,
        )
        return done

    def _propose_first(self, commands: list[tuple[Command, Record]], call: _WriteCall) -> Deferred[object]:
        """Commit a part of a write, and then route it again. It continues if the caller cancels the request."""
        propose = self._server.consensus.propose
        proposals = [propose(encode_command(command, record), record) for command, record in commands]
        committed = gatherResults(proposals, consumeErrors=True)
        repeated = committed.addCallbacks(
            lambda _: self._route(*call), lambda failure: self._on_write_failed(failure.value.subFailure, *call)
        )
        done: Deferred[object] = Deferred()
        repeated.chainDeferred(done)
        return done

    def _record_pending(self, command: object, proposal: Deferred[object]) -> Deferred[object]:
        """Keep a command among the pending writes until it has a result, also if the caller cancels the request."""
        pending = self._server.leader.pending
        entries = [] if proposal.called else pending.add(self._server.store, command)
        if not entries:
            return proposal

        def remove_pending(result: object) -> object:
            pending.remove(entries)
            return result

        done: Deferred[object] = Deferred()
        proposal.addBoth(remove_pending).chainDeferred(done)
        return done

    def _slicer_for(self, context: Context) -> TimeSlicer:
        return self._forwarded_slices if type(context) is Relayed else self._server.slices

    def _record_duration(self, result: T, timer: Sample | None, started: float) -> T:
        if timer is not None:
            timer.add((self._seconds() - started) * 1000)
        return result

    def _on_write_failed(
        self, failure: Failure, endpoint: Write, request: Record, context: Context, retry: Retry | None
    ) -> object:
        if failure.check(NoLeader):  # it was not proposed, so it is safe to repeat
            return self._hold(endpoint, request, context, retry, None)
        if endpoint.refusal and isinstance(failure.value, RequestRefused):
            raise InvalidRequest(f"{endpoint.refusal}: {failure.value}")
        return failure
