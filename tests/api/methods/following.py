"""Clients that follow the responses of one server while its state changes, and report what they would miss."""

from collections.abc import Generator, Iterable, Iterator
from copy import deepcopy
from dataclasses import replace
from inspect import unwrap
from io import BytesIO
from random import Random
from typing import Any, NamedTuple

import msgspec

from tests.api.methods.command_samples import START, Commands, Sample
from tests.api.methods.serving import Served, evaluated
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenAuthorizer
from txconsul.errors import TxconsulError
from txconsul.records.query import DEFAULT, QuerySource
from txconsul.state.catalog.list_rows import LazyRow
from txconsul.state.commands import encode_command
from txconsul.state.machine import StateMachine
from txconsul.state.store import Store


def _token(rules: str) -> Authorizer:
    return TokenAuthorizer("accessor", PolicyAuthorizer((read_rules(rules),), default=False), secret="secret")


def _all(*resources: str) -> str:
    return "".join([f'{resource}_prefix "" {{ policy = "read" }} ' for resource in resources])


#: No ACLs, a token that reads the catalog, and one that may not read some of each kind.
TOKENS = (
    ALLOW_ALL,
    _token(_all("node", "service") + 'acl = "read" operator = "read" mesh = "read" key_prefix "a" { policy = "read" }'),
    _token(
        _all("service", "key", "query")
        + 'service "web" { policy = "write" } service "db" { policy = "deny" } key "a/b" { policy = "deny" }'
        + 'node "n1" { policy = "read" } node "n2" { policy = "read" } session "n1" { policy = "read" }'
    ),
)


class Response(NamedTuple):
    """@ivar index: None for a refusal, whose text is the value."""

    index: int | None
    value: Any


def plain(value: Any) -> Any:
    """The value of a read, in a form that can be compared."""
    if type(value) is list and value and type(value[0]) is LazyRow:
        return [row.record for row in value if row.record is not None]
    return value


class Server:
    """A state with the cache of its views."""

    def __init__(self, rng: Random) -> None:
        self.served = Served()
        self.store = self.served.store
        self.commands = Commands(rng, self.store)
        self.index = 1
        self.batch: list[Sample] = []
        self._copy: Store | None = None
        self.apply(START)

    def apply(self, commands: Iterable[Sample]) -> None:
        """Apply commands in one batch."""
        machine, self.batch, self._copy = self.served.machine, [], None
        for type_, record in commands:
            self.index += 1
            self.batch.append((type_, record))
            machine.apply(self.index, encode_command(type_, record), None)
        machine.applied(self.index)

    def write(self, count: int = 1) -> None:
        """Apply random commands in one batch."""
        self.apply(self.commands.any() for _ in range(count))

    def restore(self, snapshot: bytes) -> None:
        """Replace the state."""
        self._copy = None
        finish(self.served.machine.restore(BytesIO(snapshot)))

    def copy(self) -> Store:
        """A store without caches, restored from a snapshot."""
        if self._copy is None:
            machine = StateMachine()
            finish(machine.restore(BytesIO(b"".join(self.served.machine.freeze()))))
            self._copy = machine.store
        return self._copy


class Client:
    """
    Repeats one request, and has the watch that a blocking query would have.

    @ivar last: its last response.
    """

    def __init__(self, server: Server, method: str, request: Any, token: Authorizer = ALLOW_ALL) -> None:
        self._server, self._read, self._request, self._token = server, METHODS[method], request, token
        self._unchecked = replace(self._read, function=unwrap(self._read.function))
        self._highest = 0
        self._is_woken = True
        self.last: Response | None = None
        #: The very object that the server has returned last, and a copy of its content at that time.
        self._returned: Any = None
        self._returned_copy: Any = None
        self._was_changed = False

    def __repr__(self) -> str:
        usual, fields = (DEFAULT, QuerySource(), "dc1"), msgspec.structs.asdict(self._request)
        fields = {name: value for name, value in fields.items() if value and value not in usual}
        return f"{self._read.name} {fields} with token {TOKENS.index(self._token)}"

    def cached(self) -> Response:
        """The server's response."""
        try:
            index, value, *_ = self._server.served.door.views.read(self._read, self._request, self._token, finish)
        except TxconsulError as error:
            return Response(None, str(error))
        self._was_changed |= plain(self._returned) != self._returned_copy
        self._returned = value
        if plain(value) != self._returned_copy:
            self._returned_copy = deepcopy(plain(value))
        return Response(index, plain(value))

    def fresh(self) -> Response:
        """The response of a server that has just restored the state."""
        read, request, token = self._unchecked, self._request, self._token
        token = token.for_imported() if read.of_peer and request.peer_name else token.for_response()
        try:
            index, value = evaluated(read, read.source(self._server.copy(), request), request, token)
        except TxconsulError as error:
            return Response(None, str(error))
        return Response(index, plain(value))

    def in_steps(self) -> Generator[None, None, Response]:
        """Read without the cache of views, and pause wherever the read does."""
        read, request, token = self._unchecked, self._request, self._token
        token = token.for_imported() if read.of_peer and request.peer_name else token.for_response()
        try:
            result = read.function(read.source(self._server.store, request), request, token)
            index, value = (yield from result) if isinstance(result, Generator) else result
        except TxconsulError as error:
            return Response(None, str(error))
        return Response(index, plain(value))

    def faults(self) -> Iterator[str]:
        """Repeat the request, and describe what is wrong."""
        cached, fresh, last = self.cached(), self.fresh(), self.last
        if self._was_changed:
            yield "a response changed after it was returned"
        elif cached.value != fresh.value:
            yield "the response differs from a fresh one"
        elif last is not None and not self.is_same(cached, last):
            if not self._is_woken:
                yield "the response changed, but its watch was not called"
            if cached.index is not None and cached.index <= self._highest:
                yield "the response changed, but its index did not rise"
        self.last, self._highest = cached, max(self._highest, cached.index or 0)
        if self._is_woken:
            self._is_woken, store = False, self._server.store
            store.watches.wait(self._read.watch_keys(store, self._request), self._wake)

    def change_response(self) -> None:
        """Apply a few random commands, until one of them touches the watch keys of the request."""
        store, woken = self._server.store, []
        wait = store.watches.wait(self._read.watch_keys(store, self._request), lambda: woken.append(True))
        for _ in range(12):
            if not woken:
                self._server.write()
        store.watches.cancel(wait)

    def is_missed(self, response: Response) -> bool:
        """Whether a response is outdated, although a blocking query with its index would wait."""
        present = self.fresh()
        has_indexes = None not in (response.index, present.index)
        return has_indexes and response.index >= present.index and not self.is_same(response, present)

    def is_same(self, one: Response, other: Response) -> bool:
        """Whether two responses are the same for a blocking query, which does not wait for the order of C{?near}."""
        if one.value == other.value:
            return True
        is_sorted = self._read.order_keys is not None and self._read.order_keys(self._request)
        return bool(is_sorted) and sorted(map(repr, one.value)) == sorted(map(repr, other.value))

    def _wake(self) -> None:
        self._is_woken = True
