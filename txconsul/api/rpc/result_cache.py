"""
The last results of an agent's reads of lists and maps, with their renderings.

No result is returned unless a server has just confirmed it for the request's token; see
L{txconsul.api.rpc.result_chunks}. So the cache changes neither consistency nor permissions. An unchanged result is the
same object as before, and so are the rows in the unchanged chunks of a changed one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any
from weakref import ref

from msgspec import Struct
from msgspec.structs import replace

from txconsul.api.methods.all_methods import METHODS
from txconsul.api.rpc.bodies import IndexedReply
from txconsul.api.rpc.methods import CALLED
from txconsul.api.rpc.result_chunks import HEADER, NO_CHUNKS, SHORT_MANIFEST_BYTES, entries, is_manifest, part_at
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.basics.steps import Steps, finish
from txconsul.door.cached_reads import VIEW_BYTES, request_bytes, without_options
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import ReadResponse, View
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.json_pieces import PIECE_BYTES
from txconsul.records.field_declarations import Kind
from txconsul.records.memory_size import decoded_size
from txconsul.records.query import ReadRequest

#: The longest manifest that is sent with a request.
MANIFEST_BYTES_MAX = 1 << 16
#: Bytes for a chunk and for a row in the whole result, beside the decoded rows.
_CHUNK_BYTES, _ROW_BYTES = 150, 40

#: The method, the encoded request, and the token; None for a result that ACLs did not filter.
_Key = tuple[str, bytes, str | None]
#: Chunks by their digests: their rows, as a list or a map, and how many bytes these take.
_Chunks = dict[bytes, tuple[Any, int]]


class _Result(Struct):
    manifest: bytes
    chunks: _Chunks
    view: View
    awaited: ref[_Awaited] | None = None


@cache
def cached_reply(method: str) -> IndexedReply | None:
    """Return the form of a method's replies, if its results are cached."""
    form = CALLED[method].reply
    return form if type(METHODS[method]) is Read and isinstance(form, IndexedReply) and form.has_chunks else None


def result_key(method: str, request: ReadRequest, token: str) -> _Key:
    """Return the key of a result that is only for one token."""
    return method, request_bytes(without_options(request)), token


class ResultCache:
    """
    The results of one agent. All tokens that get the whole result of a request share one entry.

    @ivar count_rows: gets the number of rows that were added to a long result. The garbage collector does not count
        them, and would visit a million at once.
    @ivar drop: removes a result, if it is cached.
    @ivar waiting_bytes: the bytes of the results that blocking queries refer to. They stay in memory even if they are
        dropped here, so they have a limit of their own: half of the budget. Each counts once.
    """

    def __init__(self, budget: Budget, count_rows: Callable[[int], object] = lambda rows: None) -> None:
        self.count_rows = count_rows
        self._results: SizedCache[_Key, _Result] = SizedCache("results", budget)
        self.drop = self._results.pop
        self._budget = budget
        self.waiting_bytes = 0

    def __len__(self) -> int:
        return len(self._results)

    def start(self, form: IndexedReply, method: str, request: ReadRequest, token: str) -> PendingRead:
        """Prepare a call of a server with the last result of the same request. @param form: see L{cached_reply}."""
        key = result_key(method, request, token)
        last_result = self._results.get(key) or self._results.get((method, key[1], None))
        if last_result is not None and not request.options.min_query_index:
            return PendingRead(self, form, key, last_result.manifest, last_result.chunks)
        if last_result is None or (awaited := self._count_as_awaited(last_result)) is None:
            return PendingRead(self, form, key, NO_CHUNKS, {})
        return _BlockingRead(self, form, key, last_result.manifest, last_result.chunks, awaited)

    def _count_as_awaited(self, result: _Result) -> _Awaited | None:
        """Add a result to L{waiting_bytes}, unless it counts already. Return None if it does not fit."""
        awaited = None if result.awaited is None else result.awaited()
        if awaited is None and self.waiting_bytes + result.view.size <= self._budget.bytes_max // 2:
            awaited = _Awaited(self, result.view.size)
            result.awaited = ref(awaited)
        return awaited

    def find(self, key: _Key, manifest: bytes) -> _Result | None:
        """The cached result, if it has this manifest. It then counts as used."""
        result = self._results.get(key)
        if result is None or result.manifest != manifest:
            return None
        self._results.hits += 1
        self._results.touch(key)
        return result

    def add(self, key: _Key, manifest: bytes, chunks: _Chunks, value: Any, size: int) -> View | None:
        """
        Replace the result of a request, and return its view; None if it is not cached.

        @param size: the bytes of the decoded rows.
        """
        if len(manifest) > MANIFEST_BYTES_MAX or not (value or self._results.takes_empty()):
            self.drop(key)
            return None
        view = View(value, partial(self._on_growth, key), self._budget)
        view.is_short = size <= PIECE_BYTES
        view.size = VIEW_BYTES + len(key[1]) + len(key[2] or "") + size
        view.size += len(chunks) * _CHUNK_BYTES + len(value) * _ROW_BYTES
        return view if self._results.put(key, _Result(manifest, chunks, view), view.size) else None

    def _on_growth(self, key: _Key, view: View, size: int) -> None:
        result = self._results.get(key)
        if result is not None and result.view is view:
            view.size += size
            self._results.grow(key, size)


class PendingRead(Struct, eq=False):
    """
    One call of a server.

    @ivar validator: send this with the request.
    """

    _cache: ResultCache
    _form: IndexedReply
    _key: _Key
    validator: bytes
    _last_chunks: _Chunks

    def decode(self, body: bytes) -> ReadResponse[object] | Steps[ReadResponse[object]]:
        """
        Complete a reply of L{encode_changes<txconsul.api.rpc.result_chunks.encode_changes>} with the last result.

        @return: the response; if that may take long, steps that return it.
        @raise BadMessage: the reply is malformed.
        """
        if len(body) < HEADER.size:
            raise BadMessage("a reply without its header")
        _, index, contact, known, hidden = HEADER.unpack_from(body)
        key = self._key
        # The anonymous token is never told that its result was filtered.
        if not hidden and key[2] and key[2] != ANONYMOUS_SECRET:
            self._cache.drop(key)
            key = (key[0], key[1], None)
        manifest, position = self.validator, HEADER.size
        if position < len(body):
            part, position = part_at(body, position)
            manifest = bytes(part)
        result = self._cache.find(key, manifest)
        if result is not None:
            return ReadResponse(index, result.view.value, contact, known, result.view, None, False, hidden)
        if not is_manifest(manifest):
            raise BadMessage("a malformed list of chunks")
        steps = self._assemble(key, manifest, body, position, ReadResponse(index, None, contact, known, hidden=hidden))
        return finish(steps) if len(manifest) <= SHORT_MANIFEST_BYTES else steps

    def _assemble(
        self, key: _Key, manifest: bytes, body: bytes, position: int, metadata: ReadResponse[None]
    ) -> Steps[ReadResponse[object]]:
        """
        Join the chunks of the last result and those of the reply, and cache the new result.

        @param position: of the first chunk in the body.
        """
        form, size, is_long = self._form, 0, len(manifest) > SHORT_MANIFEST_BYTES
        chunks: _Chunks = {}
        value: Any = {} if form.shape.kind is Kind.MAP else []
        add_rows = value.update if type(value) is dict else value.extend
        for digest, _ in entries(manifest):
            chunk = chunks.get(digest) or self._last_chunks.get(digest)
            if chunk is None:
                data, position = part_at(body, position)
                rows: Any = form.from_wire(form.typed_decoder(data))
                chunk = rows, decoded_size(data, rows)
            chunks[digest] = chunk
            add_rows(chunk[0])
            size += chunk[1]
            if is_long:
                self._cache.count_rows(len(chunk[0]))
                yield
        if is_long and (result := self._cache.find(key, manifest)):  # another call has added it meanwhile
            return replace(metadata, value=result.view.value, view=result.view)
        view = self._cache.add(key, manifest, chunks, value, size)
        while view is None and chunks:  # they may have a million rows, so they are freed in steps
            chunks.popitem()
            yield
        return replace(metadata, value=value, view=view)


class _BlockingRead(PendingRead):
    """A call that may wait for minutes. The size of the last result counts meanwhile."""

    _awaited: _Awaited


class _Awaited:
    """The size of a result, which counts until the last blocking query that shares this object is freed."""

    __slots__ = ("__weakref__", "_cache", "_size")

    def __init__(self, cache: ResultCache, size: int) -> None:
        self._cache, self._size = cache, size
        cache.waiting_bytes += size

    def __del__(self) -> None:
        self._cache.waiting_bytes -= self._size
