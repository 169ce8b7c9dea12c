"""
Changes of the encryption keys on all members of a pool, by queries.
"""

from __future__ import annotations

import typing
from collections.abc import Callable

from twisted.internet.defer import Deferred, fail, succeed

from txconsul.errors import Unavailable
from txconsul.gossip.files import KeyringFile
from txconsul.serf.keyring_queries import INSTALL, LIST, REMOVE, USE, KeyResults, request
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode
from txconsul.serf.outputs import QueryAnswer, QueryEnded, RingChanged
from txconsul.serf.query import QueryParameters
from txconsul.serf.settings import MessageTooLarge

_QUERIES = {"install": INSTALL, "use": USE, "remove": REMOVE, "list": LIST}
#: Members that can respond.
_PRESENT = (MemberStatus.ALIVE, MemberStatus.LEAVING)


class Do(typing.Protocol):
    """The type of L{GossipPool.do<txconsul.gossip.pool.GossipPool.do>}."""

    def __call__[T](self, verb: Callable[[SerfNode, float], T]) -> T: ...


class KeyQueries:
    """The key queries of one pool: those that this node sends, and those that it responds to."""

    def __init__(self, do: Do, file: KeyringFile | None) -> None:
        """@param do: calls a method of the node."""
        self._do = do
        self._file = file
        self._running: dict[tuple[int, int], tuple[KeyResults, Deferred[KeyResults]]] = {}
        #: For each key that this node is installing, the requests to use it that wait for the end.
        self._installing: dict[bytes, list[Deferred[None]]] = {}

    def start(self, operation: str, key: bytes, relay_factor: int) -> Deferred[KeyResults]:
        """
        Send a key query. One to use a key waits until this node has finished installing that key. Otherwise this node
        would gossip the installation encrypted with the new key, and so split the pool for good.
        """
        waiters = self._installing.get(key)
        if operation == "use" and waiters is not None:
            waiters.append(Deferred())
            return waiters[-1].addCallback(lambda _: self._send(operation, key, relay_factor))
        done = self._send(operation, key, relay_factor)
        if operation == "install" and waiters is None:
            self._installing[key] = []
            done.addBoth(self._end_installation, key)
        return done

    def _end_installation[T](self, result: T, key: bytes) -> T:
        for request_to_use in self._installing.pop(key, ()):
            request_to_use.callback(None)
        return result

    def _send(self, operation: str, key: bytes, relay_factor: int) -> Deferred[KeyResults]:
        query, parameters = _QUERIES[operation], QueryParameters(relay_factor=relay_factor)

        def send_query(node: SerfNode, now: float) -> Deferred[KeyResults]:
            query_key = node.query(query, request(query, key), now, parameters)
            results = KeyResults(sum([member.status in _PRESENT for member in node.members]))
            done: Deferred[KeyResults] = Deferred(lambda _: self._forget(query_key))
            self._running[query_key] = (results, done)
            return done

        try:
            return self._do(send_query)
        except MessageTooLarge as error:
            return fail(error)

    def add_response(self, response: QueryAnswer) -> bool:
        """
        Add a member's response to the results of its key query.

        @return: whether it is a key query.
        """
        running = self._running.get(response.key)
        if running is None:
            return False
        results, done = running
        results.add(response.sender, response.payload)
        if results.responses == results.members:
            del self._running[response.key]
            done.callback(results)
        return True

    def finish(self, ended: QueryEnded) -> bool:
        """
        End a key query whose time for responses is over.

        @return: whether it is a key query that still waited.
        """
        running = self._running.pop(ended.key, None)
        if running is None:
            return False
        results, done = running
        done.callback(results)
        return True

    def _forget(self, key: tuple[int, int]) -> None:
        """The caller has cancelled the query."""
        self._running.pop(key, None)

    def save(self, changed: RingChanged) -> None:
        """The keys have changed by a query: write them to the file, then respond."""
        saved = succeed("") if self._file is None else self._file.save()
        saved.addCallback(lambda problem: self._do(lambda node, now: node.keyring_saved(changed.key, problem, now)))

    def stop(self) -> None:
        """The pool is stopped: end all queries with the responses received so far."""
        while self._installing:
            for request_to_use in self._installing.popitem()[1]:
                request_to_use.errback(Unavailable("the gossip pool has stopped"))
        running, self._running = self._running, {}
        for results, done in running.values():
            done.callback(results)
