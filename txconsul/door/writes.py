"""
Runs writes on the leader: authorizes a request, proposes its command to Raft, and makes the reply.

This is a part of the I{door}, the dispatcher through which every request calls its I{method}, such as C{KVS.Apply}. The
method returns a I{command}: the write as it will stand in the Raft log.
"""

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
from txconsul.errors import ACLWriteDuringRestore, InvalidRequest, NoLeader, NoSpaceAtOthers, RequestRefused
from txconsul.metrics.instruments import Sample
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.integer_ranges import check_integers_and_times
from txconsul.records.query import ITSELF, Context, FromAgent, Relayed
from txconsul.state.commands import encode_command
from txconsul.state.history.authors import LEADER, ChangeAuthor, with_author
from txconsul.system.scheduling.time_slices import TimeSlicer


class Writes:
    """
    Commits the writes of one door.

    @param server: the server's state, its access to Raft (C{consensus}), and what it keeps as leader (C{leader}).
    @param timers: the metric for the duration of each method, by the method's name.
    @param forwarded_slices: runs the long work of calls from other agents in time slices.
    @param route: routes a request again from the start.
    @param hold: keeps a request waiting until there is a leader.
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
        """
        Resolve the caller's token, let the method prepare its command, and propose the command to Raft.

        The function of a method with much work is a generator. It runs in time slices, and gives a Deferred of the
        command if the first slice is not enough.

        @param context: the caller's token, and where the request comes from.
        @param retry: the deadline and state of earlier attempts; None for the first attempt.
        @return: the write's reply, or a Deferred of it.
        """
        server = self.server
        started = self.seconds()
        authorizer = server.authorize(context, method.checks_token)
        prepared = method.function(server.store, request, authorizer, server.leader)
        write = _Write(self, method, request, context, retry, authorizer, started)
        if type(prepared) is GeneratorType:
            # The generator's last step checks the permissions. Without a pause after that step, the command is proposed
            # in the same turn, so no other write can outdate the check.
            prepared = self.slicer_for(context).result(prepared, final_pause=False)
            if type(prepared) is Deferred:
                return prepared.addCallback(write.commit)
        return write.commit(prepared)

    def slicer_for(self, context: Context) -> TimeSlicer:
        """
        Return the L{TimeSlicer} for the long work of a call. Calls that other agents have forwarded (L{Relayed}) use a
        separate one, so that they do not wait behind this agent's own clients.
        """
        return self._forwarded_slices if type(context) is Relayed else self.server.slices


class _Write(msgspec.Struct, eq=False):
    """
    One attempt to commit a write. Raft reports the command's outcome by calling L{callback} or L{errback}. A method's
    declaration may have I{hooks}, optional functions that are called at fixed points of the write.

    No callbacks are added to the caller's Deferred. So even if the caller cancels it, a proposed command stays pending,
    and the method's C{after} hook is called.

    @ivar retry: the state of earlier attempts, or None. For a write of the leader's background work, C{retry.term}
        stands for the period of leadership outside which the write must fail.
    @ivar started: when the attempt began, for the method's timer metric.
    @ivar size: the bytes that the write adds to C{writes.pending_bytes} while it is proposed and not applied.
    @ivar command: the proposed command.
    @ivar pending: the write's entry in the leader's table of writes that are proposed but not applied, or None. A write
        can change the name that a row's ACL rules go by, such as the service name of an instance. So the permission
        checks of later writes consult that table as well as the state.
    @ivar done: the caller's Deferred; None once it has fired or was cancelled.
    @ivar rest: a Deferred of the reply, if more work is needed after the command was applied or refused.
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
        """
        Encode the command that the method has prepared, and propose it to Raft.

        If too many bytes of writes are pending, the write may be refused. The method's C{before} hook may split off
        parts of a large write as separate commands. Those are committed first, and the write is then prepared again.

        @param prepared: the command, or L{NoCommit} with the reply if there is nothing to write.
        @return: the reply, or a Deferred of it.
        """
        if type(prepared) is NoCommit:
            return prepared.value
        server, method = self.writes.server, self.method
        if self.retry is not None and self.retry.term is not None:
            self.retry.term.check()  # the leadership may have ended during a long preparation
        # A number or time that is out of range would crash a follower that runs Consul. This agent's own requests were
        # checked when their JSON or their URL's parameters were parsed.
        if isinstance(self.context, FromAgent):
            check_integers_and_times(prepared)
        data = encode_command(method.command, prepared)
        if method.command in server.authored:
            data = with_author(data, self._author())
        self.size = len(data) + bounds.WRITE_OVERHEAD_BYTES
        # Above the limit, check_write raises RetryLater, unless the write is small or important enough for a reserve.
        # A write whose first parts are committed (has_begun) is not checked, so that it does not stop halfway.
        if (excess := self.writes.pending_bytes - bounds.WRITE_BYTES_MAX) > 0 and not (
            self.retry and self.retry.has_begun
        ):
            bounds.check_write(server, method, prepared, self.context, self.authorizer, self.size, excess)
        if method.before is not None and (commands := method.before(server.store, prepared)):
            return self._propose_first(commands)
        self.writes.pending_bytes += self.size
        # Commands of the types in RECORDED can change which permission a row needs, so later writes must see them even
        # before they are applied. That matters only with ACLs enabled, which is when there is a token_resolver.
        if type(prepared) in RECORDED and server.token_resolver is not None:
            self.pending = server.leader.pending.add(server.store, prepared)
        self.command = prepared
        done: Deferred[object] = Deferred(self._cancel)
        self.done = done
        server.consensus.submit(data, prepared, self)  # Raft will call self.callback or self.errback
        return done

    def _author(self) -> ChangeAuthor:
        return LEADER if self.context is ITSELF else self.authorizer.author

    def callback(self, result: object) -> None:
        """
        Finish a write whose command was applied: stop counting it as pending, record its duration, and reply with
        C{result}, which the state machine has returned for the command.

        The method's C{follow_up} hook may commit further commands, for example to update the checks of a changed
        service. It then returns a Deferred, for which the reply waits. If that fails, the caller gets the failure.
        """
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
        """
        Turn the command's result into the reply, and send it to the caller. The method's C{after} hook converts the
        result. If the caller still waits, the C{visible} hook then removes what the caller's token may not read. That
        hook runs in time slices, so the reply may become a Deferred.
        """
        writes, method = self.writes, self.method
        try:
            if method.after is not None:
                result = method.after(self.command, result, writes.server.leader)
            if method.visible is not None and self.done is not None:
                result = writes.slicer_for(self.context).result(method.visible(result, self.authorizer))
        except Exception:
            result = fail()  # a Deferred that has failed with the current exception
        if type(result) is Deferred:
            self._reply_after(result)
        else:
            self._reply(result)

    def errback(self, error: Exception) -> None:
        """
        Finish a write whose command was refused, or whose outcome is unknown: stop counting it as pending. If the
        caller still waits, it gets the error, except that L{NoLeader} makes the request wait for another attempt.
        """
        self.writes.pending_bytes -= self.size
        if self.pending is not None:
            self.writes.server.leader.pending.remove(self.pending)
        # If most servers' disks are full, the caller gets an error, but the command may still be committed later. The
        # undecided hook prepares for that: for example, it makes sure that a session created so late still expires.
        if self.method.undecided is not None and isinstance(error, NoSpaceAtOthers):
            self.method.undecided(self.command, self.writes.server.leader)
        if self.done is not None:
            self._reply_after(fail(error))

    def _reply_after(self, rest: Deferred[object]) -> None:
        """Reply with the outcome of C{rest} when it fires. A failure first passes through L{_on_failure}."""
        self.rest = rest
        rest.addErrback(self._on_failure).addBoth(self._reply)

    def _reply(self, outcome: object) -> None:
        """Fire the caller's Deferred with a result or a C{Failure}, unless it has fired or was cancelled."""
        done, self.done = self.done, None
        if done is not None:
            done.callback(outcome)

    def _cancel(self, _: Deferred[object]) -> None:
        """Forget the caller, who has cancelled, and cancel the work on the reply. The command stays proposed."""
        self.done = None
        if self.rest is not None:
            self.rest.cancel()

    def _propose_first(self, commands: list[tuple[Command, Record]]) -> Deferred[object]:
        """
        Commit the first parts of a large write, and then route the request again from the start, for what remains.

        The caller gets a separate Deferred, so that the write continues if the caller cancels the request.

        @param commands: the parts that the method's C{before} hook has split off, each as a command's type and record.
        """
        proposals = [self.writes.server.propose(command, record, self._author()) for command, record in commands]
        repeated = gatherResults(proposals, consumeErrors=True).addCallbacks(
            self._route_again,
            lambda failure: self._on_failure(failure.value.subFailure),  # unwrap the FirstError of gatherResults
        )
        done: Deferred[object] = Deferred()
        repeated.chainDeferred(done)
        return done

    def _route_again(self, _: object) -> object:
        """
        Route the request again, now that the first parts of this large write are committed. It is marked as begun, so
        that the limit on pending writes does not refuse it halfway.
        """
        term = None if self.retry is None else self.retry.term
        # How long the request may wait for a leader. A write of the leader's background work never waits.
        hold_timeout = self.writes.server.hold_timeout if term is None else 0.0
        retry = Retry(until=self.writes.seconds() + hold_timeout, hold_timeout=hold_timeout, has_begun=True, term=term)
        return self.writes.route(self.method, self.request, self.context, retry)

    def _on_failure(self, failure: Failure) -> object:
        """
        Handle the failure of a write. Without a leader, keep the request waiting for another attempt. If the command
        was refused as invalid when it was applied, prefix the error's text with the method's C{refusal}, such as
        "raft apply failed".
        """
        if failure.check(NoLeader):  # it was not proposed, so it is safe to repeat
            return self.writes.hold(self.method, self.request, self.context, self.retry, failure)
        if failure.check(ACLWriteDuringRestore):  # like other writes, it waits for as long as the restore takes
            return self.writes.hold(self.method, self.request, self.context, None, failure)
        if self.method.refusal and isinstance(failure.value, RequestRefused):
            raise InvalidRequest(f"{self.method.refusal}: {failure.value}")
        return failure
