"""
The last results of an agent's reads of lists and maps, with their renderings.

No result is returned unless a server has just confirmed it for the request's token; see
L{txconsul.rpc_api.result_chunks}. So the cache changes neither consistency nor permissions. An unchanged result is the
same object as before, and so are the rows in the unchanged chunks of a changed one.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from txconsul.codec import typed_msgpack
from txconsul.codec.gomsgpack import BadMessage
from txconsul.door.cached_reads import VIEW_BYTES, request_bytes, without_options
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import ReadResponse, View
from txconsul.endpoints.methods import METHODS
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.field_declarations import Kind
from txconsul.records.memory_size import decoded_size
from txconsul.records.query import ReadRequest
from txconsul.rpc_api.bodies import IndexedReply
from txconsul.rpc_api.methods import CALLED
from txconsul.rpc_api.result_chunks import HEADER, NO_CHUNKS, entries, is_manifest, is_short, parts_of
from txconsul.sized_cache import Budget, SizedCache
from txconsul.steps import Steps, finish

#: The longest manifest that is sent with a request.
MANIFEST_BYTES_MAX = 1 << 16
#: Bytes for a chunk and for a row in the whole result, beside the decoded rows.
_CHUNK_BYTES, _ROW_BYTES = 150, 40

#: The method, the encoded request, and the token; None for a result that ACLs did not filter.
_Key = tuple[str, bytes, str | None]


class _Result(NamedTuple):
    """@ivar chunks: by their digests: their rows, as a list or a map, and how many bytes these take."""

    manifest: bytes
    chunks: dict[bytes, tuple[Any, int]]
    view: View


@cache
def _cached_reply(method: str) -> IndexedReply | None:
    form = CALLED[method].reply
    return form if type(METHODS[method]) is Read and type(form) is IndexedReply and form.has_chunks else None


class ResultCache:
    """
    The results of one agent. All tokens that get the whole result of a request share one entry.

    @ivar waiting_bytes: the bytes of the results that blocking queries refer to. They stay in memory even if they are
        dropped here, so they have a limit of their own: half of the budget.
    """

    def __init__(self, budget: Budget) -> None:
        self._results: SizedCache[_Key, _Result] = SizedCache("results", budget)
        self._budget = budget
        self.waiting_bytes = 0

    def __len__(self) -> int:
        return len(self._results)

    def start(self, method: str, request: ReadRequest, token: str) -> PendingRead | None:
        """Prepare a call of a server with the last result of the same request; None if its results are not cached."""
        form = _cached_reply(method)
        if form is None:
            return None
        key: _Key = (method, request_bytes(without_options(request)), token)
        last = self._results.get(key) or self._results.get((method, key[1], None))
        if last is None or not request.options.min_query_index:
            return PendingRead(self, form, key, last)
        if self.waiting_bytes + last.view.size > self._budget.bytes_max // 2:
            return PendingRead(self, form, key, None)
        return _BlockingRead(self, form, key, last)

    def find(self, key: _Key, manifest: bytes) -> _Result | None:
        """The cached result, if it has this manifest. It then counts as used."""
        result = self._results.get(key)
        if result is None or result.manifest != manifest:
            return None
        self._results.hits += 1
        self._results.touch(key)
        return result

    def add(self, key: _Key, manifest: bytes, chunks: dict[bytes, tuple[Any, int]], value: Any) -> _Result | None:
        """Replace the result of a request; None if the new one is too large to be cached."""
        self.drop(key)
        result = _Result(manifest, chunks, View(value, partial(self._on_growth, key), self._budget))
        view = result.view
        view.size = VIEW_BYTES + len(key[1]) + len(key[2] or "") + sum([size for _, size in chunks.values()])
        view.size += len(chunks) * _CHUNK_BYTES + len(value) * _ROW_BYTES
        return result if len(manifest) <= MANIFEST_BYTES_MAX and self._results.put(key, result, view.size) else None

    def drop(self, key: _Key) -> None:
        """Remove a result, if it is cached."""
        self._results.pop(key)

    def _on_growth(self, key: _Key, view: View, size: int) -> None:
        result = self._results.get(key)
        if result is not None and result.view is view:
            view.size += size
            self._results.grow(key, size)


class PendingRead:
    """
    One call of a server.

    @ivar validator: send this with the request.
    """

    __slots__ = ("_cache", "_form", "_key", "_last", "validator")

    def __init__(self, cache: ResultCache, form: IndexedReply, key: _Key, last: _Result | None) -> None:
        self._cache = cache
        self._form = form
        self._key = key
        self._last = last
        self.validator = NO_CHUNKS if last is None else last.manifest

    def decode(self, body: bytes) -> ReadResponse[object] | Steps[ReadResponse[object]]:
        """
        Complete a reply of L{encode_changes<txconsul.rpc_api.result_chunks.encode_changes>} with the last result.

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
        parts = None if len(body) == HEADER.size else parts_of(body)
        manifest = self.validator if parts is None else bytes(next(parts))
        result = self._cache.find(key, manifest)
        if result is not None:
            return ReadResponse(index, result.view.value, contact, known, result.view, None, False, hidden)
        if not is_manifest(manifest):
            raise BadMessage("a malformed list of chunks")
        metadata = ReadResponse(index, None, contact, known, hidden=hidden)
        steps = self._assemble(key, manifest, parts or parts_of(body), metadata)
        return finish(steps) if is_short(manifest) else steps

    def _assemble(
        self, key: _Key, manifest: bytes, parts: Iterator[memoryview], metadata: ReadResponse[None]
    ) -> Steps[ReadResponse[object]]:
        """Join the chunks of the last result and those of the reply, and cache the new result."""
        form, last = self._form, {} if self._last is None else self._last.chunks
        decode = typed_msgpack.decoder(form.shape)
        chunks: dict[bytes, tuple[Any, int]] = {}
        value: Any = {} if form.shape.kind is Kind.MAP else []
        add_rows = value.update if form.shape.kind is Kind.MAP else value.extend
        for digest, _ in entries(manifest):
            chunk = chunks.get(digest) or last.get(digest)
            if chunk is None:
                data = next(parts)
                rows = form.from_wire(decode(data))
                chunk = rows, decoded_size(data, rows)
            chunks[digest] = chunk
            add_rows(chunk[0])
            yield
        result = self._cache.find(key, manifest) or self._cache.add(key, manifest, chunks, value)
        if result is None:
            while chunks:  # they may have a million rows, so they are freed in steps
                chunks.popitem()
                yield
            return replace(metadata, value=value)
        return replace(metadata, value=result.view.value, view=result.view)


class _BlockingRead(PendingRead):
    """A call that may wait for minutes, and counts the size of the last result meanwhile."""

    __slots__ = ("_size",)

    def __init__(self, cache: ResultCache, form: IndexedReply, key: _Key, last: _Result) -> None:
        super().__init__(cache, form, key, last)
        self._size = last.view.size
        cache.waiting_bytes += self._size

    def __del__(self) -> None:
        self._cache.waiting_bytes -= self._size
