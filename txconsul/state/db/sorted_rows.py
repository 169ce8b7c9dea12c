"""
Sorted rows, for tables that are read by prefix.

The rows are in sorted blocks of about a thousand. In one sorted list of a million keys, an insertion would move half of
them (207 us measured); in a block it moves a few hundred pointers (1-2 us).

A L{Range} keeps the state of its rows at one moment, but copies only the list of blocks. A block that is part of a
range is copied before it is changed.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, chain
from operator import itemgetter
from typing import Any

from msgspec import Struct

from txconsul.basics.steps import Steps
from txconsul.errors import TakesTooLong

#: A block with twice this many rows is split. A thousand pointers are 8 KB: moving a few hundred of them costs less
#: than finding the block.
BLOCK_ROWS = 1000
#: If a block loses this many rows at once, building a new one costs less.
MANY_OF_BLOCK = 32


class _Block[R](Struct, eq=False):
    """
    Consecutive rows.

    @ivar newest: the highest index of a row; -1 if it must be computed.
    @ivar shared: whether a L{Range} contains this block, so that it must not be changed any more.
    """

    keys: list[bytes]
    rows: list[R]
    newest: int = -1
    shared: bool = False


class Range[R]:
    """
    The rows of consecutive keys at one moment.

    @ivar blocks: all blocks that contain some of them.
    @ivar bytes_replaced_max: reading fails with L{TakesTooLong} when C{bytes_replaced} exceeds this; 0 for no limit.
    """

    __slots__ = ("_end", "_is_copy", "_length", "_replaced_before", "_source", "_start", "blocks", "bytes_replaced_max")

    def __init__(self, source: OrderedRows[R], blocks: list[_Block[R]], start: int, end: int) -> None:
        """
        @param start: the position of the first row in the first block; C{end}: after the last one in the last block.
        """
        self.blocks = blocks
        self.bytes_replaced_max = 0
        self._start = start
        self._end = end
        self._source = source
        self._replaced_before = source.bytes_replaced
        #: There is only one block, without other rows.
        self._is_copy = len(blocks) == 1 and not start and end == len(blocks[0].keys)
        self._length = end - start
        if len(blocks) > 1:
            self._length += sum([len(block.keys) for block in blocks[:-1]])

    @property
    def bytes_replaced(self) -> int:
        """Bytes of rows that were replaced or deleted since, which this range may keep in memory."""
        return self._source.bytes_replaced - self._replaced_before

    def __len__(self) -> int:
        return self._length

    def _check(self) -> None:
        if 0 < self.bytes_replaced_max < self.bytes_replaced:
            raise TakesTooLong()

    def parts(self) -> Iterator[tuple[list[bytes], list[R]]]:
        """Keys and rows, block by block."""
        last = len(self.blocks) - 1
        for block_index, block in enumerate(self.blocks):
            self._check()
            start, end = (0 if block_index else self._start), (self._end if block_index == last else len(block.keys))
            if start == 0 and end == len(block.keys):
                yield block.keys, block.rows
            else:
                yield block.keys[start:end], block.rows[start:end]

    def clear_in_steps(self) -> Steps[None]:
        """Drop one block after the other. The range cannot be used afterwards."""
        while self.blocks:
            self.blocks.pop()
            yield

    def __iter__(self) -> Iterator[R]:
        if len(self.blocks) == 1 and not self.bytes_replaced_max:
            return iter(self.blocks[0].rows[self._start : self._end])
        return chain.from_iterable(map(itemgetter(1), self.parts()))

    def __reversed__(self) -> Iterator[R]:
        last = len(self.blocks) - 1
        for at in range(last, -1, -1):
            rows = self.blocks[at].rows
            yield from reversed(rows[0 if at else self._start : self._end if at == last else len(rows)])

    def rows(self) -> list[R]:
        """All rows as a list, which must not be changed."""
        return self.blocks[0].rows if self._is_copy else [*self]

    def names(self) -> list[bytes]:
        """All keys as a list, which must not be changed."""
        return self.blocks[0].keys if self._is_copy else [*self.keys()]

    def keys(self) -> Iterator[bytes]:
        """The keys in order."""
        return chain.from_iterable(map(itemgetter(0), self.parts()))

    def next(self, key: bytes) -> bytes | None:
        """The key itself if it is here, otherwise the next one; None after the last."""
        blocks = self.blocks
        block_index = bisect_left(blocks, key, key=_last_key)
        if block_index == len(blocks):
            return None
        keys = blocks[block_index].keys
        position = bisect_left(keys, key, 0 if block_index else self._start)
        return keys[position] if block_index < len(blocks) - 1 or position < self._end else None

    def newest(self) -> int:
        """The highest index of a row; 0 if there is none. Only the first and the last block are searched."""
        blocks, index_of = self.blocks, self._source.index_of
        if not self._length:
            return 0
        starts_within, ends_within = self._start > 0, self._end < len(blocks[-1].keys)
        if len(blocks) == 1 and (self._is_copy or starts_within or ends_within):
            return max(map(index_of, blocks[0].rows[self._start : self._end]))
        edge_rows = [*(blocks[0].rows[self._start :] if starts_within else ())]
        edge_rows += blocks[-1].rows[: self._end] if ends_within else ()
        whole_blocks = blocks[starts_within : len(blocks) - ends_within]
        for block in whole_blocks:
            if block.newest < 0:
                block.newest = max(map(index_of, block.rows))
        return max([*map(index_of, edge_rows), *[block.newest for block in whole_blocks]])

    def folders(self, length: int, separator: bytes) -> Iterator[bytes]:
        """
        The keys in order, each cut after the first C{separator} that follows its first C{length} bytes, without
        duplicates. Keys with the same result are skipped by bisection.
        """
        blocks, last = self.blocks, len(self.blocks) - 1
        block_index, position = 0, self._start
        while block_index <= last:
            self._check()
            keys = blocks[block_index].keys
            end = self._end if block_index == last else len(keys)
            while position < end:
                key = keys[position]
                separator_at = key.find(separator, length)
                if separator_at < 0:
                    yield key
                    position += 1
                    continue
                folder = key[: separator_at + len(separator)]
                yield folder
                after_folder = after(folder)
                if after_folder is None:
                    return
                if keys[end - 1] >= after_folder:
                    position = bisect_left(keys, after_folder, position, end)
                    continue
                block_index = bisect_left(blocks, after_folder, block_index + 1, last + 1, key=_last_key)
                if block_index > last:
                    return
                keys = blocks[block_index].keys
                end = self._end if block_index == last else len(keys)
                position = bisect_left(keys, after_folder, 0, end)
            block_index, position = block_index + 1, 0


def _last_key[R](block: _Block[R]) -> bytes:
    return block.keys[-1]


class OrderedRows[R]:
    """
    Rows sorted by key; iterating returns the keys. Keys are byte strings, or other sortable values: for those there are
    no prefixes, only L{between}.

    @param index_of: returns the index of a row's last write.
    @param weigh: returns the approximate size of a row in bytes.
    @ivar bytes_replaced: the size of all rows replaced or deleted so far.
    @ivar is_settled: whether the newest row of any range is known at once; see L{settle_in_steps}.
    """

    __slots__ = ("_blocks", "_highest", "_weigh", "bytes_replaced", "index_of", "is_settled")

    def __init__(self, index_of: Callable[[R], int] = lambda row: 0, weigh: Callable[[R], int] = lambda row: 0) -> None:
        self.index_of = index_of
        self.bytes_replaced = 0
        self.is_settled = True
        self._weigh = weigh
        self._blocks: list[_Block[R]] = []
        self._highest: list[bytes] = []

    def put(self, key: Any, row: R) -> None:
        """Insert a row, or replace the one of this key."""
        blocks, highest = self._blocks, self._highest
        index = self.index_of(row)
        block_index = bisect_left(highest, key)
        if block_index == len(blocks):
            if not blocks or len(blocks[-1].keys) >= BLOCK_ROWS:
                blocks.append(_Block([key], [row], index))
                highest.append(key)
                return
            block_index -= 1
            highest[block_index] = key
        block = blocks[block_index]
        if block.shared:
            block = self._unshare(block_index)
        keys = block.keys
        position = bisect_left(keys, key)
        if position < len(keys) and keys[position] == key:
            self.bytes_replaced += self._weigh(block.rows[position])
            block.rows[position] = row
            if index >= block.newest >= 0:
                block.newest = index
            else:
                block.newest = -1
                self.is_settled = False
            return
        keys.insert(position, key)
        block.rows.insert(position, row)
        if block.newest < index and block.newest >= 0:
            block.newest = index
        if len(keys) >= 2 * BLOCK_ROWS:
            rows = block.rows
            blocks[block_index : block_index + 1] = [
                _Block(keys[block_index:end], rows[block_index:end], max(map(self.index_of, rows[block_index:end])))
                for block_index, end in ((0, BLOCK_ROWS), (BLOCK_ROWS, len(keys)))
            ]
            highest.insert(block_index, keys[BLOCK_ROWS - 1])

    def _unshare(self, at: int) -> _Block[R]:
        """Replace a shared block with a copy that may be changed."""
        shared = self._blocks[at]
        block = self._blocks[at] = _Block(shared.keys[:], shared.rows[:], shared.newest)
        return block

    def settle_in_steps(self) -> Steps[None]:
        """Find the newest row of each block that lost it, in small steps, so that L{Range.newest} returns at once."""
        if not self.is_settled:
            self.is_settled = True
            for block in self._blocks[:]:
                if block.newest < 0 and block.rows:
                    block.newest = max(map(self.index_of, block.rows))
                    yield

    def discard(self, key: Any) -> None:
        """Delete the row of this key, if there is one."""
        block_index = bisect_left(self._highest, key)
        if block_index == len(self._blocks):
            return
        block = self._blocks[block_index]
        position = bisect_left(block.keys, key)
        if block.keys[position] != key:
            return
        if block.shared:
            block = self._unshare(block_index)
        row = block.rows[position]
        self.bytes_replaced += self._weigh(row)
        if self.index_of(row) >= block.newest:
            block.newest = -1
            self.is_settled = False
        del block.keys[position], block.rows[position]
        if not block.keys:
            del self._blocks[block_index], self._highest[block_index]
        elif position == len(block.keys):
            self._highest[block_index] = block.keys[-1]

    def discard_all(self, keys: list[Any]) -> None:
        """Delete the rows of these sorted keys. A block that loses many rows is rebuilt once."""
        start = 0
        while start < len(keys):
            block_index = bisect_left(self._highest, keys[start])
            if block_index == len(self._blocks):
                return
            end = bisect_right(keys, self._highest[block_index], start)
            if end - start < MANY_OF_BLOCK:
                for key in keys[start:end]:
                    self.discard(key)
            else:
                self._remove_from_block(block_index, {*keys[start:end]})
            start = end

    def _remove_from_block(self, at: int, removed: set[Any]) -> None:
        """Replace a block with one without these keys."""
        block, kept = self._blocks[at], []
        for key, row in zip(block.keys, block.rows, strict=True):
            if key in removed:
                self.bytes_replaced += self._weigh(row)
            else:
                kept.append((key, row))
        self._splice(at, at + 1, [_Block([key for key, _ in kept], [row for _, row in kept])])

    def discard_prefix(self, prefix: bytes) -> Range[R]:
        """
        Delete all rows with a prefix. The cost depends on the number of blocks, not of rows.

        @return: the deleted rows.
        """
        matching = self.range(prefix)
        if len(matching) < MANY_OF_BLOCK:  # the rest would copy their block, and leave it split
            self.discard_all(matching.names())
            return matching
        parts = [*matching.parts()]
        if len(parts) == 1:
            self.bytes_replaced += sum(map(self._weigh, parts[0][1]))
        else:  # approximately
            self.bytes_replaced += sum([self._weigh(rows[0]) * len(rows) for _, rows in parts])
        blocks, highest = self._blocks, self._highest
        first_key, last_key = parts[0][0][0], parts[-1][0][-1]
        first, last = bisect_left(highest, first_key), bisect_left(highest, last_key)
        start, end = bisect_left(blocks[first].keys, first_key), bisect_left(blocks[last].keys, last_key) + 1
        self._splice(
            first,
            last + 1,
            [
                _Block(blocks[first].keys[:start], blocks[first].rows[:start]),
                _Block(blocks[last].keys[end:], blocks[last].rows[end:]),
            ],
        )
        return matching

    def put_back(self, removed: Range[R]) -> None:
        """Undo a L{discard_prefix}. There must be no row between the restored keys."""
        new_blocks = [
            block if len(keys) == len(block.keys) else _Block(keys, rows)
            for block, (keys, rows) in zip(removed.blocks, removed.parts(), strict=True)
        ]
        lowest = new_blocks[0].keys[0]
        at = bisect_left(self._highest, lowest)
        if at == len(self._blocks):
            self._splice(at, at, new_blocks)
            return
        around = self._blocks[at]
        position = bisect_left(around.keys, lowest)
        before = _Block(around.keys[:position], around.rows[:position])
        self._splice(at, at + 1, [before, *new_blocks, _Block(around.keys[position:], around.rows[position:])])

    def _splice(self, first: int, end: int, blocks: list[_Block[R]]) -> None:
        """Replace some blocks with others, without empty ones."""
        self.is_settled = False
        blocks = [block for block in blocks if block.keys]
        self._blocks[first:end] = blocks
        self._highest[first:end] = [block.keys[-1] for block in blocks]

    def range(self, prefix: bytes = b"") -> Range[R]:
        """All rows with a prefix, in their present state."""
        return self.between(prefix, after(prefix))

    def between(self, lowest: Any, above: Any, *, keep: bool = True) -> Range[R]:
        """
        All rows from one key up to, but not including, another one, in their present state; None for no upper limit.

        A short range copies its rows, because otherwise the next change there would copy a block.

        @param keep: whether the range is used later than now. Otherwise it is not protected from changes.
        """
        blocks, highest = self._blocks, self._highest
        first = bisect_left(highest, lowest)
        if first == len(blocks):
            return Range(self, [], 0, 0)
        start = bisect_left(blocks[first].keys, lowest)
        last = len(blocks) if above is None else bisect_left(highest, above, first)
        if last == len(blocks):
            last -= 1
            end = len(blocks[last].keys)
        else:
            end = bisect_left(blocks[last].keys, above)
        if last > first and not end:  # the last block starts after the prefix
            last -= 1
            end = len(blocks[last].keys)
        if keep and first == last and end - start < BLOCK_ROWS // 2:
            block = blocks[first]
            return Range(
                self, [_Block(block.keys[start:end], block.rows[start:end])] if end > start else [], 0, end - start
            )
        selected = blocks[first : last + 1]
        if keep:
            for block in selected:
                block.shared = True
        return Range(self, selected, start, end)

    def count(self, spans: Iterable[tuple[Any, Any]]) -> int:
        """The number of rows in some ranges, each from one key up to, but not including, another one or None."""
        blocks, highest = self._blocks, self._highest
        before = [0, *accumulate([len(block.keys) for block in blocks])]

        def place(key: Any) -> int:
            at = len(blocks) if key is None else bisect_left(highest, key)
            return before[at] + (bisect_left(blocks[at].keys, key) if at < len(blocks) else 0)

        return sum([place(above) - place(lowest) for lowest, above in spans])

    def get(self, key: bytes) -> R | None:
        """The row of this key."""
        block_index = bisect_left(self._highest, key)
        if block_index == len(self._blocks):
            return None
        block = self._blocks[block_index]
        position = bisect_left(block.keys, key)
        return block.rows[position] if block.keys[position] == key else None

    def around(self, prefix: bytes) -> tuple[bytes | None, bytes | None, bytes | None]:
        """The key before all those with a prefix, the first of them, and the key after them; None for missing ones."""
        above = after(prefix)
        first = self.next(prefix)
        if first is not None and not first.startswith(prefix):
            first = None
        return self._last_before(prefix), first, None if above is None else self.next(above)

    def next(self, key: bytes) -> bytes | None:
        """The key itself if it is there, otherwise the next one."""
        at = bisect_left(self._highest, key)
        if at == len(self._blocks):
            return None
        keys = self._blocks[at].keys
        return keys[bisect_left(keys, key)]

    def _last_before(self, key: bytes) -> bytes | None:
        """The last key before this one, which need not exist."""
        block_index = bisect_left(self._highest, key)
        position = bisect_left(self._blocks[block_index].keys, key) if block_index < len(self._blocks) else 0
        if position:
            return self._blocks[block_index].keys[position - 1]
        return self._highest[block_index - 1] if block_index else None

    def clear_in_steps(self) -> Steps[None]:
        """Drop one block after the other. The rows cannot be used afterwards."""
        while self._blocks:
            self._blocks.pop()
            yield

    def __iter__(self) -> Iterator[bytes]:
        for block in self._blocks:
            yield from block.keys

    def __len__(self) -> int:
        return sum([len(block.keys) for block in self._blocks])

    def __bool__(self) -> bool:
        return bool(self._blocks)

    def __contains__(self, key: bytes) -> bool:
        return self.next(key) == key


def after(prefix: bytes) -> bytes | None:
    """The smallest byte string after all those with C{prefix}; None if there is none (all bytes are 255)."""
    rest = prefix.rstrip(b"\xff") if prefix[-1:] == b"\xff" else prefix
    return rest[:-1] + bytes([rest[-1] + 1]) if rest else None
