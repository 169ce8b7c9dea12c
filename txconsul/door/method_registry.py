"""
The table of all methods. A method is declared once, by a decorator that says everything about it: its request, where
it may run, what changes its response, its reply by RPC, and how it is measured, cached and limited.

C{@read} is a pure function of the state: the door adds blocking, staleness, consistency and metadata. C{@write} checks
or completes a request before it is proposed to Raft. C{@server} is any other method; it may return a Deferred.
Each returns a L{Method}, for L{call_method}.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import KW_ONLY, dataclass, field, replace
from enum import Enum
from inspect import iscoroutinefunction
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Literal,
    NamedTuple,
    NoReturn,
    cast,
    final,
    overload,
)

import msgspec
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure

from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NotYetWritten, TxconsulError
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.query import ReadRequest
from txconsul.state.db.watches import peer_key

if TYPE_CHECKING:
    from txconsul.basics.caching.entry import CachedType
    from txconsul.door.authorizer import Authorizer
    from txconsul.door.door_context import DoorContext
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.records.query import Context
    from txconsul.state.db.watches import Key
    from txconsul.state.store import Store

#: C{(request, server) -> request}: called before a request is routed. It may choose the datacenter, or refuse.
type Redirect[T] = Callable[[T, ServerContext], T]


class Rule(Enum):
    """Where a method may run, as it is declared."""

    READ = "read"  # on the leader; with allow_stale, on any server that has caught up
    WRITE = "write"  # on the leader
    PRIMARY = "primary"  # on the leader of the primary datacenter, whichever is named
    SERVER = "server"  # on the server that is called
    AGENT = "agent"  # on the agent that is called, whichever datacenter is named


class AgentResponse[Value = Any](msgspec.Struct, frozen=True):
    """
    Data of the agent itself, which has no index.

    @ivar hidden: something was left out that the token may not read.
    """

    value: Value
    hidden: bool = False


@final
class NoCommit(msgspec.Struct, frozen=True):
    """The reply of a write that needs no commit."""

    value: object


class MethodGroup(NamedTuple):
    """
    What the methods of one group (C{KVS}, C{Catalog}) have in common.

    @ivar rate_limited: C{limits.request_limits} applies.
    @ivar feature: C{connect} or C{peering}: the feature without which these methods refuse.
    """

    rate_limited: bool = True
    feature: str = ""


_DEFAULT_GROUP = MethodGroup()
#: Groups that differ from the default.
GROUPS = {
    "ConnectCA": MethodGroup(feature="connect"),
    "DiscoveryChain": MethodGroup(feature="connect"),
    "Intention": MethodGroup(feature="connect"),
    # operators need these two to repair an overloaded datacenter
    "Operator": MethodGroup(rate_limited=False),
    "Status": MethodGroup(rate_limited=False),
    "Peering": MethodGroup(feature="peering"),
    # snapshots have connections of their own
    "Snapshot": MethodGroup(rate_limited=False),
}


def _raise_undeclared(*arguments: object) -> NoReturn:
    raise TypeError("a method is called before its decorator got the function")


class Rows(NamedTuple):
    """
    A reply with a list of records.

    @ivar field: the list's key in the reply.
    @ivar none_is_nil: an empty list is written as nil, as Consul does for this method.
    """

    field: str
    record: type[Record]
    none_is_nil: bool = False


class RowReply(NamedTuple):
    """A reply with one record, or none. @ivar field: the record's key in the reply."""

    field: str
    record: type[Record]


#: What a method replies by RPC: a list of records or a single one, with the query metadata; or a value alone:
#: a record, C{str}, C{bool}, or nothing (C{NoneType}).
Reply = Rows | RowReply | type[Any]


def _returning_deferred[T](function: Callable[..., Coroutine[Deferred[T], object, T]]) -> Callable[..., Deferred[T]]:
    """
    Wrap a coroutine function so that it returns a Deferred.

    If it raises L{NotYetWritten} before it has waited for anything, the wrapper raises that, so that the door holds the
    request as it does for other methods. Later, the function may have written something, and must not be repeated.
    """

    def call(*arguments: object) -> Deferred[T]:
        started = Deferred.fromCoroutine(function(*arguments))
        failure = getattr(started, "result", None)
        if isinstance(failure, Failure) and failure.check(NotYetWritten):
            started.addErrback(lambda _: None)
            failure.raiseException()
        return started

    return call


class Method[Request, Result](typing.Protocol):
    """
    A declared function, with the types of its request and of the result that a caller gets from the door.

    @ivar name: as in Consul's RPC, C{Group.Method}.
    """

    name: str

    def __call__(self, source: Store | DoorContext, request: Request, /, *context: object) -> object:
        """Run the function itself, without the door."""


class WriteMethod[Request, Result, Prepared](Method[Request, Result], typing.Protocol):
    """A declared write. A caller gets the result of C{after}; without that, the state machine's, of an unknown type."""

    def __call__(self, source: Store | DoorContext, request: Request, /, *context: object) -> Prepared:
        """Check and complete a request, without committing it."""


def call_method[Request, Result](
    call: Callable[[str, Request, Context], object], method: Method[Request, Result], request: Request, context: Context
) -> Deferred[Result]:
    """
    Call a method so that mypy checks the request and the result.

    @param call: L{txconsul.interfaces.ICaller.call} of the door, the cache or another caller.
    """
    return cast("Deferred[Result]", maybeDeferred(call, method.name, request, context))


def as_server(context: DoorContext) -> ServerContext | None:
    """Return a context if it is a server's. Client agents do not load that class, so this is no C{isinstance}."""
    return context if context.has_state else None  # type: ignore[return-value]


@dataclass(frozen=True, slots=True)
class Declaration[Declared: Record = Record]:
    """
    The properties that all kinds of methods have. An instance is the decorator that declares one.

    @ivar name: as in Consul's RPC, C{Group.Method}.
    @ivar redirect: see L{Redirect}.
    @ivar rule_of: with L{Rule.PRIMARY}, if only some requests are for the primary: returns the rule of one.
    @ivar checks_token: whether the token is looked up first. Otherwise the method can be called without one, and with
        one that does not exist: agents and monitoring do so before they have a token.
    @ivar timer: the metric that measures how long a call takes; empty for none. Of reads, only long ones can have it.
    @ivar cached_as: how agents cache responses; None if they do not.
    @ivar reply: what other servers get; None for what they cannot call, or get in a form of its own: see
        C{txconsul.api.rpc.methods}.
    @ivar function: what the decorator is applied to.
    """

    name: str
    request: type[Declared]
    _: KW_ONLY
    redirect: Redirect[Declared] | None = None
    rule_of: Callable[[Declared, ServerContext], Rule] | None = None
    checks_token: bool = True
    timer: str = ""
    cached_as: CachedType | None = None
    reply: Reply | None = None
    function: Callable[..., Any] = field(default=_raise_undeclared, repr=False)

    def _declare(self, function: Any) -> WriteMethod[Declared, NoReturn, NoReturn]:
        """Add a function to L{METHODS}. It is not wrapped, so that a call costs nothing more."""
        if self.name in METHODS:
            raise ValueError(f"two methods are named {self.name}")
        called = _returning_deferred(function) if iscoroutinefunction(function) else function
        METHODS[self.name] = cast("AnyMethod", replace(self, function=called))
        function.name = self.name
        return cast("WriteMethod[Declared, NoReturn, NoReturn]", function)

    @property
    def group(self) -> MethodGroup:
        """The properties of the method's group."""
        return GROUPS.get(self.name.partition(".")[0], _DEFAULT_GROUP)


@dataclass(frozen=True, slots=True)
class Read[Query: ReadRequest = ReadRequest](Declaration[Query]):
    """
    Declares a read: C{(store, request, authorizer) -> (index, value)}. Where that may take long, a generator that
    returns it: see L{txconsul.door.long_reads}.

    @ivar watch: C{request -> keys}: the parts of the state that the response depends on.
    @ivar watch_state: C{(store, request) -> keys}: further ones, which depend on the state itself.
    @ivar absent: whether a value says that there is nothing. As in Consul, a blocking query that got no result twice
        continues to wait though the index has grown.
    @ivar view_index: C{(store, request) -> index}: the value, which has a length, is cached as a L{View}; this is its
        present index. 0 if this value is not to be cached; negative if it is worth that only for tokens that may not
        read everything.
    @ivar order_keys: C{request -> keys}: what changes only the order of a cached value. Blocking queries do not wait
        for it.
    @ivar counted_as: C{catalog} or C{health}: requests are also counted by the name of the service.
    @ivar rule: L{Rule.AGENT} for what only other methods of the same server read.
    @ivar of_peer: the request's C{peer_name} names the cluster peer whose imported services are read.
    @ivar fails_unchecked: a token that cannot be checked gets L{txconsul.errors.TokenUnchecked}, since callers would
        act on an empty result. Reads of one node must not have this: anti-entropy and alias checks need their result.
    """

    #: Whether it counts as a write for rate limits.
    writes: ClassVar[bool] = False
    #: See L{ServerMethod}.
    reads_state: ClassVar[Literal[True]] = True
    for_outages: ClassVar[Literal[False]] = False

    watch: Callable[[Query], Iterable[Key]]
    absent: Callable[[Any], bool] | None = None
    _: KW_ONLY
    view_index: Callable[[Store, Query], int] | None = None
    order_keys: Callable[[Query], Iterable[Key]] | None = None
    counted_as: str = ""
    rule: Rule = Rule.READ
    watch_state: Callable[[Store, Query], Iterable[Key]] | None = None
    of_peer: bool = False
    fails_unchecked: bool = False

    def __call__[Value = Any](
        self,
        function: Callable[[Store, Query, Authorizer], tuple[int, Value] | Steps[tuple[int, Value]]],
    ) -> Method[Query, ReadResponse[Value]]:
        """Declare the method."""
        return self._declare(function)

    def source(self, store: Store, request: Any) -> Store:
        """The store that is read: that of the peer, if the request names one."""
        return store.of_peer_for_reading(request.peer_name) if self.of_peer and request.peer_name else store

    def watch_keys(self, store: Store, request: Query) -> Iterable[Key]:
        """The watch keys of all state that the response to a request depends on now."""
        store = self.source(store, request)
        keys = self.watch(request)
        if self.watch_state is not None:
            keys = (*keys, *self.watch_state(store, request))
        peer = request.peer_name.lower() if self.of_peer else ""  # type: ignore[attr-defined]
        return [peer_key(peer, key) for key in keys] if peer else keys


@dataclass(frozen=True, slots=True)
class Write[Declared: Record = Record, Outcome = object](Declaration[Declared]):
    """
    Declares a write: C{(store, request, authorizer, leader) -> request | NoCommit}; it may raise. Where that may take
    long, a generator that returns it, as for a read.

    @ivar before: C{(store, request) -> [(command, record)]}: commands that do a part of a large write. They are
        committed first, and then the write is authorized and prepared again.
    @ivar follow_up: C{(server, request) -> Deferred | None}: commits what must follow the applied command. The reply
        waits for it. It continues if the caller cancels.
    @ivar after: C{(request, result, leader) -> value}: makes the reply when the request is committed.
    @ivar undecided: C{(request, leader)}: called instead of C{after} if the caller gets an error, although this leader
        may still commit the request: see L{txconsul.errors.NoSpaceAtOthers}.
    @ivar visible: C{(value, authorizer) -> steps}: these return what of the reply the token may read.
    @ivar refusal: the prefix of the error for a command that the state refused; empty for no prefix.
    @ivar rule: L{Rule.PRIMARY} for what all datacenters share.
    """

    writes: ClassVar[bool] = True
    reads_state: ClassVar[Literal[False]] = False
    for_outages: ClassVar[Literal[False]] = False

    command: Command
    _: KW_ONLY
    before: Callable[[Store, Declared], list[tuple[Command, Record]]] | None = None
    follow_up: Callable[[ServerContext, Any], Deferred[None] | None] | None = None
    after: Callable[[Any, Any, LeaderContext], Outcome] | None = None
    undecided: Callable[[Any, LeaderContext], None] | None = None
    refusal: str = ""
    rule: Rule = Rule.WRITE
    visible: Callable[[Outcome, Authorizer], Steps[Outcome]] | None = None

    def __call__[Prepared](
        self, function: Callable[[Store, Declared, Authorizer, LeaderContext], Prepared]
    ) -> WriteMethod[Declared, Outcome, Prepared]:
        """Declare the method."""
        return self._declare(function)


@dataclass(frozen=True, slots=True)
class ServerMethod[Declared: Record = Record](Declaration[Declared]):
    """
    Declares any other method: C{(server, request, authorizer) -> value | Deferred}, or a coroutine function, where
    C{server} is the door's L{ServerContext}.

    @ivar rule: with L{Rule.WRITE}, it runs on the leader; with L{Rule.READ}, it is routed as a read
        is, and sees as fresh a state.
    @ivar watch: C{(server, request) -> keys}: what changes the response. None, itself or what it returns, where that is
        not known.
    @ivar changes: whether it counts as a write for rate limits; None if that follows from the rule.
    @ivar reads_state: with L{Rule.READ}: it needs only the replicated state, so that a follower may serve it.
    @ivar for_outages: with L{Rule.READ}: operators need it while the leader has no majority. So a server that has not
        caught up passes a stale request on as it is, although the response may be older than an earlier one.
    @ivar needs_lease: with L{Rule.WRITE}: as for a read, the leader first makes sure that no other has been elected.
    @ivar waits_for: C{(store, request) -> keys}: with these watch keys, such a read can be a blocking query. It must
        return a L{ReadResponse} at once.
    """

    rule: Rule = Rule.SERVER
    watch: Callable[[DoorContext, Declared], Iterable[Key] | None] | None = None
    _: KW_ONLY
    changes: bool | None = None
    reads_state: bool = False
    for_outages: bool = False
    needs_lease: bool = False
    waits_for: Callable[[Store, Declared], Iterable[Key]] | None = None

    @overload
    def __call__[Result](
        self, function: Callable[[ServerContext, Declared, Authorizer], Awaitable[Result]]
    ) -> Method[Declared, Result]: ...

    @overload
    def __call__[Result](
        self, function: Callable[[ServerContext, Declared, Authorizer], Deferred[Result] | Result]
    ) -> Method[Declared, Result]: ...

    def __call__(self, function: Callable[..., object]) -> Method[Declared, object]:
        """Declare the method."""
        return self._declare(function)

    def as_read(self, server: ServerContext) -> Read:
        """Return the read that a blocking query for this method repeats."""

        def function(store: Store, request: Declared, authorizer: Authorizer) -> tuple[int, object]:
            response = self.function(server, request, authorizer)
            return response.index, response.value

        return Read(
            self.name,
            ReadRequest,
            lambda request: (),
            watch_state=cast(Any, self.waits_for),
            checks_token=self.checks_token,
            function=function,
        )

    @property
    def writes(self) -> bool:
        """Whether it counts as a write for rate limits."""
        return self.rule is Rule.WRITE if self.changes is None else self.changes


AnyMethod = Read | Write | ServerMethod

#: Every method by its name.
METHODS: dict[str, AnyMethod] = {}

#: The decorators that declare methods.
read, write, server = Read, Write, ServerMethod


def disable_feature(methods: dict[str, AnyMethod], feature: str, error: type[TxconsulError]) -> dict[str, AnyMethod]:
    """Copy a table of methods, and make those of a disabled feature raise an error."""

    def refuse(server: object, request: object, authorizer: Authorizer) -> NoReturn:
        raise error()

    return {
        name: ServerMethod(name, method.request, function=refuse) if method.group.feature == feature else method
        for name, method in methods.items()
    }
