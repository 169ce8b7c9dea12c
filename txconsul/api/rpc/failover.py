"""
Choose other servers after a forwarded request has failed, for that request and for later ones.

A request's I{destination} is the other datacenter that it names, or else its method. A local server I{has no path} if
it cannot pass a request on to the leader or to that datacenter. The router then chooses another local server for that
destination, the I{alternative}.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul import errors
from txconsul.api.methods.acl import queries, tokens
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.rpc.remote_errors import is_without_path
from txconsul.api.rpc.remote_requests import RemoteRequest
from txconsul.basics.steps import Steps
from txconsul.door.blocking_query import bounded_seconds
from txconsul.door.retries import is_read
from txconsul.errors import error_text
from txconsul.language.duration import SECOND
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.query import Context, FromAgent
from txconsul.rpc.link import CallStalled
from txconsul.rpc.router import CallDestination, RoutableServer, Router
from txconsul.system.throttled_log import ThrottledLog

#: So much of a datacenter's name identifies it. A request can have a name of any length.
_NAME_LENGTH_MAX = 128

#: With these methods, agents find the permissions of a token.
_RESOLVING = frozenset(method.name for method in (tokens.token, queries.resolve_roles, queries.resolve_policies))


class ServerFailover:
    """
    Chooses other servers for a L{Forwarder<txconsul.api.rpc.forwarder.Forwarder>}, which explains the three times.

    @ivar is_stopping: the agent stops, so requests do not wait for suspected servers.
    @ivar has_token: returns whether this server has cached the primary datacenter's token with the given secret.
    """

    def __init__(
        self,
        router: Router,
        send_to: Callable[[RoutableServer, str, Any, Context], Deferred[Any]],
        hold_timeout: float,
        default_query_time: float,
        max_query_time: float,
    ) -> None:
        self._router = router
        self._send_to = send_to
        self._hold_timeout = hold_timeout
        self._default_query_time = default_query_time
        self._max_query_time = max_query_time
        self.is_stopping = False
        self.has_token: Callable[[str], bool] = lambda secret: False
        self._log = ThrottledLog(router.seconds)
        #: Requests for other datacenters that wait until one of their servers is available.
        self._waiting: dict[RemoteRequest, None] = {}

    def resume_waiting(self) -> Steps[None]:
        """Let each request that waits for another datacenter try again or fail, after a change among the servers."""
        for remote_request in [*self._waiting]:
            remote_request.resume()
            yield

    def try_other_remotes(
        self, failure: Failure, server: RoutableServer, method: str, request: Any, context: Context, started: float
    ) -> object:
        """
        Continue a request at the other servers of a remote datacenter, after the first has failed or stayed silent.

        @param started: when the request began.
        @return: a Deferred of the response, or C{failure} itself if that is no error of txconsul, such as a
            cancellation.
        """
        if not isinstance(failure.value, errors.TxconsulError | CallStalled):
            return failure
        remote_request = self.remote_request(method, request, context, started)
        remote_request.on_failure(failure, server)  # decides whether and where to send the request again
        return remote_request.response

    def remote_request(self, method: str, request: Any, context: Context, started: float) -> RemoteRequest:
        """
        Return a L{RemoteRequest}, which tries the servers of another datacenter in turn. The caller starts it, with its
        C{on_failure} or C{wait}.

        @param started: when the request began. A repeated blocking query waits only for the rest of its time.
        """
        options = getattr(request, "options", None)
        blocks = options is not None and options.min_query_index > 0

        def send(other: RoutableServer) -> Deferred[Any]:
            if blocks:
                return self._continue_at(other, method, request, context, started)
            return self._send_to(other, method, request, context)

        return RemoteRequest(
            self._router,
            request.datacenter,
            send,
            self._waiting,  # it adds itself to these while it waits for a server
            reads=is_read(METHODS[method], request),
            blocks=blocks,
            may_wait=partial(self.may_wait, method, request, context),
            hold_timeout=self._hold_timeout,
        )

    def may_wait(self, method: str, request: Any, context: Context) -> bool:
        """
        Return whether a request should wait for another datacenter whose servers are all suspected to be down.

        It waits while one of those servers may only be slow (C{is_awaited}). But it fails at once if:

          - this agent is stopping;
          - another agent sent it, and can repeat it at a local server that still reaches the datacenter. C{cut_off}
            has the datacenters that such a server reaches and this one does not;
          - it looks up a token that is cached here, since the setting C{acl.down_policy} can allow using that copy;
          - it looks up the anonymous token, since waiting would delay C{/readyz} of client agents.
        """
        if self.is_stopping or (isinstance(context, FromAgent) and request.datacenter in self._router.cut_off):
            return False
        if method in _RESOLVING and (context.token in ("", ANONYMOUS_SECRET) or self.has_token(context.token)):
            return False
        return self._router.is_awaited(request.datacenter)

    def try_alternative(
        self, failure: Failure, tried: set[str], method: str, request: Any, context: Context, started: float
    ) -> object:
        """
        Continue a blocking query at another local server, if the server that got it has no path to the leader or
        datacenter that the query needs. Other requests fail instead, so that their clients learn at once that a
        datacenter is down.

        @param tried: the names of the servers that have had the query.
        @param started: when the query began.
        """
        # If the server had no path, avoid_for_destination has already made the router choose an alternative.
        server = self._router.alternatives.get(self.destination(method, request))
        if server is None or server.name in tried:
            return failure
        if not (is_without_path(str(failure.value)) and is_read(METHODS[method], request)):
            return failure
        response = self._continue_at(server, method, request, context, started)
        return response.addErrback(self.try_alternative, tried | {server.name}, method, request, context, started)

    def _continue_at(
        self, server: RoutableServer, method: str, request: Any, context: Context, started: float
    ) -> Deferred[Any]:
        """Send a blocking query to another server, with the wait time that is left since C{started}."""
        wait = bounded_seconds(request.options.max_query_time, self._default_query_time, self._max_query_time)
        left = max(1, round((started + wait - self._router.seconds()) * SECOND))  # in ns; 0 would mean the default
        shorter = replace(request, options=replace(request.options, max_query_time=left))
        # The context is a new one, because a Relayed context would send the original bytes, with the full wait time.
        return self._send_to(server, method, shorter, Context(token=context.token, source=context.source))

    def destination(self, method: str, request: Any) -> CallDestination:
        if request.datacenter in ("", self._router.datacenter):
            return CallDestination(method=method)
        return CallDestination(request.datacenter[:_NAME_LENGTH_MAX])

    def skip(self, server: RoutableServer, error: Exception) -> None:
        """
        Prefer the other servers to one whose call has failed.

        A client agent logs that, unless it is stopping, already suspects that server, or knows no other.
        """
        router = self._router
        router.failed(server)
        is_server = bool(router.own)  # own has this agent's name, if it is a server
        if not (is_server or self.is_stopping or router.is_suspected(server)) and len(router.locals()) > 1:
            self._log.info(
                server.name,  # the key by which the log limits its lines
                "A call has failed, so the next ones go to another server: server={server.name} error={error}",
                server=server,
                error=error_text(error),
            )

    def avoid_for_destination(self, server: RoutableServer, destination: CallDestination, error: Exception) -> None:
        """Make the router choose an alternative to a server that has no path to a destination, and log its choice."""
        self._router.has_no_path(server, destination)
        if (other := self._router.alternatives.get(destination)) is not None:
            self._log.info(
                server.name,  # the key by which the log limits its lines
                "A server cannot pass a request on, so the next one goes to another: server={server.name} "
                "next={other.name} destination={destination!a} error={error}",
                server=server,
                other=other,
                destination=destination.datacenter or destination.method,
                error=error_text(error),
            )
