"""
Forward requests to other servers as RPC calls.

The I{router} knows the servers and the order in which to use them. It I{suspects} a server that does not respond. A
call I{stalls} if its connection is silent for too long: its Deferred then fails with L{CallStalled}, but the call goes
on, and the error's attribute C{response} is a Deferred of its later outcome.

The variable C{framed} says that a server supports txconsul's own (I{typed}) encoding, and its own framing for bodies
of up to L{BODY_BYTES_MAX}. Other calls use Consul's protocol.

L{ServerFailover} chooses other servers after a failure. Its module defines I{destination} and I{alternative}.

Source: docs/internals/wire/rpc.md, section 4.
"""

from __future__ import annotations

import typing
from collections.abc import Callable
from functools import partial
from typing import Any, BinaryIO

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul import errors
from txconsul.api.methods import peering
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.mesh.calls import observed_calls
from txconsul.api.methods.mesh.config_entries import exported_services
from txconsul.api.methods.operator import snapshot, status
from txconsul.api.methods.operator.cluster import transfer_leader
from txconsul.api.rpc.bodies import LongReplyForm, RawReply
from txconsul.api.rpc.failover import ServerFailover
from txconsul.api.rpc.methods import CALLED, SERVED, RPCMethod
from txconsul.api.rpc.remote_errors import HOP, NO_CONNECTION, error_from_message, is_without_path
from txconsul.api.rpc.result_cache import PendingRead, ResultCache, cached_reply
from txconsul.api.rpc.result_chunks import CHUNKS_MARK
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps, finish
from txconsul.door.door_context import NextHop
from txconsul.door.read_responses import ReadResponse
from txconsul.door.retries import blocking_seconds, is_read
from txconsul.metrics.metrics import Metrics
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.operator.snapshot_requests import Notices, SnapshotRequest
from txconsul.records.query import Context, Relayed
from txconsul.rpc.dialer import Peer
from txconsul.rpc.frames import BODY_BYTES_MAX, FEATURE
from txconsul.rpc.link import CallStalled
from txconsul.rpc.router import RoutableServer, Router
from txconsul.rpc.snapshot.client import RemoteArchive

#: Timeout in seconds for calls that are not blocking queries (Consul's C{rpc_client_timeout}).
CALL_TIMEOUT = 60.0

#: A server whose state is older may be frozen.
OLD_SECONDS = 5.0

#: A longer reply is decoded in steps.
LONG_BYTES = 1 << 16

#: Looking up an enum member in its class is slow.
_SERVER, _DATACENTER = NextHop.SERVER, NextHop.DATACENTER
#: Consul's servers have these methods only in their gRPC services.
_BY_GRPC = frozenset(
    method.name
    for method in (
        transfer_leader,
        *(peering.list_, peering.generate_token, peering.establish, peering.delete),
        *(peering.trust_bundle, peering.trust_bundles_of_service, exported_services),
    )
)


class Calls(typing.Protocol):
    """Sends calls. L{txconsul.rpc.pool.ConnectionPool} implements it."""

    def call(
        self, peer: Peer, method: str, body: bytes, timeout: float, framed: bool, blocks: bool = False
    ) -> Deferred[bytes]:
        """See L{ConnectionPool<txconsul.rpc.pool.ConnectionPool>}."""

    def watch_during(self, peer: Peer, framed: bool, operation: Deferred[Any]) -> Deferred[Any]:
        """See L{ConnectionPool<txconsul.rpc.pool.ConnectionPool>}."""


class SnapshotRequester(typing.Protocol):
    """Requests snapshots. L{txconsul.rpc.snapshot.client.SnapshotClient} implements it."""

    def save(self, peer: Peer, request: SnapshotRequest, token: str, sized: bool) -> Deferred[RemoteArchive]:
        """See L{SnapshotClient<txconsul.rpc.snapshot.client.SnapshotClient>}."""

    def restore(self, peer: Peer, request: SnapshotRequest, token: str, sized: bool) -> Deferred[Notices]:
        """See L{SnapshotClient<txconsul.rpc.snapshot.client.SnapshotClient>}."""


class Forwarder:
    """
    Sends an agent's requests to other servers; a L{RequestForwarder<txconsul.door.door_context.RequestForwarder>}.

    @ivar call_timeout: timeout in seconds for calls that are not blocking queries; it may be changed.
    @ivar results: the last results of reads, which servers need not send again.
    """

    def __init__(
        self,
        calls: Calls,
        router: Router,
        peer_of: Callable[[Any], Peer],
        *,
        leader_address: Callable[[], str],
        snapshots: SnapshotRequester | None = None,
        call_by_grpc: Callable[[Peer, str, Record, str, float], Deferred[object]] | None = None,
        hold_timeout: float = 7.0,
        default_query_time: float = 300.0,
        max_query_time: float = 600.0,
        call_timeout: float = CALL_TIMEOUT,
        do_long: Callable[[Steps[object]], object] = finish,
        metrics: Metrics | None = None,
        budget: Budget | None = None,
        count_rows: Callable[[int], object] = lambda rows: None,
        on_plain_call: Callable[[Deferred[Any], RoutableServer], object] = lambda response, server: None,
        on_old_response: Callable[[RoutableServer], object] = lambda server: None,
    ) -> None:
        """
        Create a forwarder that chooses servers with C{router}, and sends its calls through C{calls}.

        @param peer_of: converts one of the router's servers to the L{Peer} that C{calls} takes.
        @param leader_address: returns the leader's Raft address; empty if there is no leader.
        @param snapshots: without it, snapshots can be saved and restored at the leader only.
        @param call_by_grpc: calls a method that Consul's servers offer only by gRPC. It gets the peer, the method's
            name, the request, the token and the timeout.
        @param hold_timeout: seconds for which a server may hold a request while it has no leader.
        @param default_query_time: seconds that a blocking query waits by default.
        @param max_query_time: seconds that a blocking query waits at most.
        @param do_long: runs the steps that decode a long reply, and returns their result or a Deferred of it. The
            default runs them all at once.
        @param budget: the memory limit of the agent's caches, towards which C{results} counts.
        @param count_rows: called with the number of rows that were added to a long result in C{results}, because the
            garbage collector does not count these objects itself.
        @param on_plain_call: called with the Deferred and the server of each call that is not a blocking query, so that
            slow servers are noticed.
        @param on_old_response: called with a server that knows a leader, but has served a stale read from a state that
            may be more than L{OLD_SECONDS} behind the leader's.
        """
        self._calls = calls
        self._on_plain_call = on_plain_call
        self._on_old_response = on_old_response
        self._router = router
        self._peer_of = peer_of
        self._last_server: RoutableServer | None = None
        self._last_peer: Peer
        self.leader_address = leader_address
        self._snapshot_calls: dict[str, Callable[[Peer, SnapshotRequest, str, bool], Deferred[Any]]] = {}
        if snapshots is not None:
            self._snapshot_calls = {snapshot.save.name: snapshots.save, snapshot.restore.name: snapshots.restore}
        self._call_by_grpc = call_by_grpc
        self._hold_timeout = hold_timeout
        self._default_query_time = default_query_time
        self._max_query_time = max_query_time
        self.call_timeout = call_timeout
        self._do_long = do_long
        budget = budget or Budget()
        self.results = ResultCache(budget, count_rows)
        self.failover = ServerFailover(router, self._send_to, hold_timeout, default_query_time, max_query_time)
        metrics = metrics or Metrics()
        self._failures = metrics.counter("client.rpc.failed")
        self._cross_dc_calls = metrics.counters("rpc.cross-dc", "datacenter")

    def send(self, where: NextHop, method: str, request: Any, context: Context) -> Deferred[Any]:
        """
        Choose a server for a request, send the request to it, and return a Deferred of the response.

        A request for another datacenter tries that datacenter's other servers if the first fails, and may wait until
        one is reachable. A request that came by RPC is forwarded unchanged if the server can read it, and its reply is
        returned as a L{RawReply}.

        @param where: whether the request goes to the leader, to any server of this datacenter, or to another
            datacenter.
        """
        router, failover = self._router, self.failover
        try:
            server = self._choose_server(where, method, request)
        except errors.DatacenterUnreachable:  # all servers of the other datacenter are suspected
            if not failover.may_wait(method, request, context):
                raise
            waiting = failover.remote_request(method, request, context, router.seconds())
            waiting.wait()
            response = waiting.response
        else:
            if method == observed_calls.name and not server.has_extensions:
                server = self._instead_of_consul(server, where, method)
            response = self._send_to(server, method, request, context)
            if where is _DATACENTER:
                response.addErrback(failover.try_other_remotes, server, method, request, context, router.seconds())
            options = getattr(request, "options", None)
            if options is not None and options.allow_stale:
                response.addCallback(self._check_age, server)  # reports a server whose state is far behind the leader's
            if options is None or options.min_query_index <= 0:
                self._on_plain_call(response, server)  # not a blocking query, so its duration shows a slow server
            elif where is _SERVER:  # a blocking query goes on at another local server if this one has no path
                response.addErrback(failover.try_alternative, {server.name}, method, request, context, router.seconds())
        return response

    def _instead_of_consul(self, consul: RoutableServer, where: NextHop, method: str) -> RoutableServer:
        """Return a server that knows observed calls. Without one, raise the error that Consul would send and log."""
        others = self._router.servers_of(consul.datacenter) if where in (_SERVER, _DATACENTER) else []
        for server in others:
            if server.has_extensions and not self._router.is_suspected(server):
                return server
        raise error_from_message(HOP + str(errors.UnknownMethod(method)))

    def _check_age(self, response: object, server: RoutableServer) -> object:
        if type(response) is ReadResponse and response.last_contact > OLD_SECONDS and response.known_leader:
            self._on_old_response(server)
        return response

    def _send_to(self, server: RoutableServer, method: str, request: Any, context: Context) -> Deferred[Any]:
        """
        Encode a request, send it to one server, and return a Deferred of the decoded response.

        Snapshots use a connection of their own, and Consul's servers offer some methods only by gRPC. Everything else
        is an RPC call: in txconsul's own encoding if the server supports it (C{framed}), and otherwise in Consul's. A
        call to a silent server of another datacenter may fail with L{CallStalled}.
        """
        if self._last_server is not server:
            self._last_server, self._last_peer = server, self._peer_of(server)
        peer, framed = self._last_peer, FEATURE in server.flags
        rpc_method = CALLED.get(method)
        if rpc_method is None:  # the method is not an RPC call, but may save or restore a snapshot
            snapshot_call = self._snapshot_calls.get(method)
            if snapshot_call is None:
                raise errors.NoLeader()  # only the leader itself can serve it
            sized = server.has_extensions  # the server needs no half-close to find an archive's end
            archive = request.archive  # the file to restore; None when saving
            position = 0 if archive is None else archive.tell()
            sent = self._run_outside_pool(
                server, method, request, partial(snapshot_call, peer, request, context.token, sized)
            )
            return sent if archive is None else sent.addErrback(_rewind, archive, position)
        if not framed and self._call_by_grpc is not None and method in _BY_GRPC:
            return self._send_by_grpc(server, method, request, context)
        name, pending_read = rpc_method.wire_name, None
        if type(context) is Relayed:
            # Another agent has sent the request, so its bytes are passed on. A body in txconsul's encoding (`typed`) is
            # converted to Consul's if the server does not support the former, or if the body is too long for a frame.
            name, body = context.method, context.body
            if context.typed and not (framed and len(body) <= BODY_BYTES_MAX):
                form = SERVED[name].request
                decoded, token, _ = form.decode_typed(body)
                body = form.encode(decoded, token)
        elif framed:
            if reply_form := cached_reply(method):  # this agent caches the method's results
                pending_read = self.results.start(reply_form, method, request, context.token)
            # The validator identifies the last result that this agent has, so the server can leave out unchanged parts.
            validator = b"" if pending_read is None else pending_read.validator
            body = rpc_method.request.encode_typed(request, context.token, validator)
        else:
            body = rpc_method.request.encode(request, context.token)
        timeout, options = self._timeout(request), getattr(request, "options", None)
        blocks = options is not None and options.min_query_index > 0 and is_read(METHODS[method], request)
        response = self._calls.call(peer, name, body, timeout, framed and len(body) <= BODY_BYTES_MAX, blocks)
        decode = _raw_reply if type(context) is Relayed else self._decode_reply  # a relayed reply stays encoded
        arguments = (rpc_method, request, pending_read)
        response.addCallbacks(decode, self._on_call_failed, arguments, errbackArgs=(server, decode, arguments))
        return response

    def _on_call_failed(
        self, failure: Failure, server: RoutableServer, decode: Callable[..., object], arguments: tuple[Any, ...]
    ) -> object:
        """
        Handle the error of an RPC call, especially L{CallStalled}, which means that the server is silent but may still
        respond.

        If that server is in this datacenter, a write goes on waiting. A read fails as if its connection were lost, so
        that the door repeats it: only the door knows whether this agent has meanwhile become the leader itself. For
        another datacenter, the caller gets the L{CallStalled}, and can try another server.

        @param decode: decodes the reply if it still comes.
        @param arguments: what C{decode} gets after the reply's body.
        """
        rpc_method, request, _ = arguments
        error, method = failure.value, rpc_method.name
        if not isinstance(error, CallStalled):
            return self._on_failure(failure, server, method, request)
        late_reply = error.response
        is_remote = server.datacenter != self._router.datacenter
        if not is_remote and is_read(METHODS[method], request):
            _discard(late_reply)
            # An agent that gets this text recognizes a CallLost by the ending "EOF".
            lost = Failure(errors.CallLost("the server does not respond: EOF"))
            return self._on_failure(lost, server, method, request)
        late_reply.addCallbacks(decode, self._on_call_failed, arguments, errbackArgs=(server, decode, arguments))
        return failure if is_remote else late_reply

    def _run_outside_pool(
        self, server: RoutableServer, method: str, request: Record, start: Callable[[], Deferred[Any]]
    ) -> Deferred[Any]:
        """
        Run a snapshot transfer or a gRPC call, which does not use the pool of RPC connections, and return a Deferred of
        its result.

        A server of another datacenter is pinged meanwhile, to notice if it goes silent. A write begins only after that
        server has answered a ping, so that the write can still go to another server if the ping fails.

        @param start: begins the operation.
        """
        if server.datacenter == self._router.datacenter:
            return start().addErrback(self._on_failure, server, method, request)
        peer, framed = self._peer_of(server), FEATURE in server.flags

        def run(_: object = None) -> Deferred[Any]:
            return self._calls.watch_during(peer, framed, start())

        def on_failure(failure: Failure) -> Failure:
            """
            Translate the operation's error. A stalled operation is still running, so translate its later error too.
            """
            if isinstance(failure.value, CallStalled):
                failure.value.response.addErrback(on_failure)
                return failure
            return self._on_failure(failure, server, method, request)

        if is_read(METHODS[method], request):
            return run().addErrback(on_failure)
        ping = self._call_once(server, CALLED[status.ping.name], DCSpecificRequest(), token="")
        return ping.addCallbacks(run, _raise_not_sent).addErrback(on_failure)

    def _send_by_grpc(self, server: RoutableServer, method: str, request: Any, context: Context) -> Deferred[object]:
        """Send a request by gRPC, for the methods that Consul's servers do not offer by RPC."""
        assert self._call_by_grpc is not None
        # These gRPC messages cannot name a datacenter, so the server would run the request in its own.
        if request.datacenter not in ("", server.datacenter):
            raise errors.InvalidRequest(
                f"Server {server.name} cannot pass this request on to another datacenter. Send it to an agent there."
            )
        start = partial(
            self._call_by_grpc, self._peer_of(server), method, request, context.token, self._timeout(request)
        )
        return self._run_outside_pool(server, method, request, start)

    def ask(self, server: RoutableServer, method: str, request: Record, token: str = "") -> Deferred[Any]:
        """
        Send a request to a given server, and return a Deferred of the decoded response.

        There are no retries, and a failure is not recorded with the router. An error that the server returns stays an
        L{errors.RemoteError} with the server's text, and is not translated to a more specific class. If the call
        stalls, the Deferred goes on waiting until the response comes or the call fails.
        """
        rpc_method = CALLED[method]
        response: Deferred[bytes] = self._call_once(server, rpc_method, request, token).addErrback(_wait_if_stalled)
        return response.addCallback(self._decode_reply, rpc_method, request)

    def _call_once(self, server: RoutableServer, rpc_method: RPCMethod, request: Record, token: str) -> Deferred[bytes]:
        """Send one RPC call, and return a Deferred of the encoded reply. Its errors are not translated."""
        peer, framed = self._peer_of(server), FEATURE in server.flags
        body = (rpc_method.request.encode_typed if framed else rpc_method.request.encode)(request, token)
        return self._calls.call(
            peer, rpc_method.wire_name, body, self.call_timeout, framed and len(body) <= BODY_BYTES_MAX
        )

    def _decode_reply(
        self, body: bytes, rpc_method: RPCMethod, request: Record, read: PendingRead | None = None
    ) -> object:
        """
        Decode the reply of an RPC call. A long reply is decoded in time slices, and the result is then a Deferred.

        @param read: set if this agent caches the method's results. A reply that starts with L{CHUNKS_MARK} may leave
            out the parts that have not changed since the cached result, and C{read.decode} adds them.
        """
        form = rpc_method.reply
        try:
            if read is not None and body[:1] == CHUNKS_MARK:
                decoded = read.decode(body)
                return decoded if isinstance(decoded, ReadResponse) else self._do_long(_checked(decoded, rpc_method))
            if len(body) > LONG_BYTES and isinstance(form, LongReplyForm):
                return self._do_long(_checked(form.decode_in_steps(body), rpc_method))
            return form.decode(body, request)
        except BadMessage as error:
            raise _unreadable_reply(rpc_method, error) from None

    def _choose_server(self, where: NextHop, method: str, request: Any) -> RoutableServer:
        """
        Return the server for a request: one of this datacenter, one of the request's datacenter, or the leader, as
        C{where} says. Raise an L{errors.Unavailable} if there is no such server now.
        """
        router = self._router
        if where is _SERVER:
            # There is an alternative if the usual server has failed to pass such a request on.
            alternatives = router.alternatives
            if alternatives and (alternative := alternatives.get(self.failover.destination(method, request))):
                return alternative
            # reader() prefers a server that can serve the read from its own state, and local() prefers a voter.
            return router.reader(request.options.allow_stale) if METHODS[method].reads_state else router.local()
        if where is _DATACENTER:
            server = router.remote_server(request.datacenter)
            self._cross_dc_calls.add(request.datacenter)
            return server
        address = self.leader_address()
        if not address:
            raise errors.NoLeader()
        leader = router.at(address)
        if leader is None:  # Raft knows the leader, but gossip does not
            raise errors.LeaderNotTracked()
        if leader.name in router.own:
            # That is this server. Either it does not serve as the leader yet, or it has the leader's former address.
            raise errors.NoLeader()
        if router.suspected and router.is_suspected(leader):
            raise errors.ServerUnreachable(f"{errors.ServerUnreachable.text}: the leader {address} does not respond")
        return leader

    def _timeout(self, request: Record) -> float:
        """
        Return a call's timeout in seconds. For a blocking query, that is its wait time with the largest jitter, plus
        the time for which a server may hold a request while it has no leader.
        """
        options = getattr(request, "options", None)
        if options is None or options.min_query_index <= 0:
            return self.call_timeout
        return blocking_seconds(options, self._default_query_time, self._max_query_time) + self._hold_timeout

    def _on_failure(self, failure: Failure, server: RoutableServer, method: str, request: Record) -> Failure:
        """
        Return a call's error with the prefix that Consul gives it (L{HOP} or L{NO_CONNECTION}). An error text from the
        server (L{errors.RemoteError}) is also translated to the matching exception class.

        If a local server could not pass the request on, only later calls for the same destination avoid that server.
        If a server is unreachable or cannot serve requests now, all later calls prefer another one.
        """
        error = failure.value
        self._failures.add()
        if isinstance(error, errors.RemoteError):
            translated = error_from_message(HOP + str(error))
            cannot_serve = isinstance(translated, errors.NoLeader | errors.RetryElsewhere | errors.CallLost)
            destination = self.failover.destination(method, request)
            # If the request is for another datacenter, the cause may lie there, and not in the local server.
            lacks_path = is_without_path(str(translated)) or (cannot_serve and destination.datacenter)
            if lacks_path and server.datacenter == self._router.datacenter:
                self.failover.avoid_for_destination(server, destination, translated)
            elif cannot_serve:
                self.failover.skip(server, translated)
            return Failure(translated)
        if isinstance(error, errors.ServerUnreachable | errors.CallLost | errors.CallTimedOut):
            self.failover.skip(server, error)
            message = str(error)
            prefix = NO_CONNECTION if isinstance(error, errors.ServerUnreachable) else HOP
            return Failure(type(error)(message if message.startswith(prefix) else prefix + message))
        return failure


def _wait_if_stalled(failure: Failure) -> Any:
    """If a call has only stalled, return the Deferred of its later outcome. Return any other failure unchanged."""
    return failure.value.response.addErrback(_wait_if_stalled) if isinstance(failure.value, CallStalled) else failure


def _discard(call: Deferred[Any]) -> None:
    call.addErrback(lambda _: None).cancel()


def _raise_not_sent(failure: Failure) -> Failure:
    """
    Raise L{errors.ServerUnreachable} if the ping before a write has stalled, was lost or has timed out. That error
    means that the write has not begun, and may be sent to another server. Return any other failure unchanged.
    """
    if isinstance(failure.value, CallStalled):
        _discard(failure.value.response)
    elif not isinstance(failure.value, errors.CallLost | errors.CallTimedOut):
        return failure
    raise errors.ServerUnreachable(f"{errors.ServerUnreachable.text}: the server does not respond") from None


def _rewind(failure: Failure, archive: BinaryIO, position: int) -> Failure:
    """
    Seek a snapshot's archive back to C{position} after a failed attempt, so that the next attempt can send it again. If
    the call has only stalled, it may still read the archive, so the seek happens only when it fails.
    """
    if isinstance(failure.value, CallStalled):
        failure.value.response.addErrback(_rewind, archive, position)
    elif not archive.closed:
        archive.seek(position)
    return failure


def _unreadable_reply(rpc_method: RPCMethod, error: Exception) -> errors.PeerMisbehaved:
    return errors.PeerMisbehaved(f"a reply to {rpc_method.wire_name} cannot be read: {error}")


def _checked(decoding: Steps[object], rpc_method: RPCMethod) -> Steps[object]:
    """Run the steps that decode a reply, and raise L{errors.PeerMisbehaved} if the reply is malformed."""
    try:
        return (yield from decoding)
    except (BadMessage, RecursionError) as error:  # records that contain their own class can nest without limit
        raise _unreadable_reply(rpc_method, error) from None


def _raw_reply(body: bytes, rpc_method: RPCMethod, request: Record, read: None) -> RawReply:
    return RawReply(body)
