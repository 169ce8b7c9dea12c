"""
The instances of a service at one index, and the events that lead subscribers there.

Everything is computed once for all subscribers that need it, in short steps.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import count

from msgspec import Raw

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.rpc import subscribe_events as events
from txconsul.api.rpc.subscribe_events import EncodedInstance, InstancesSummary, Key
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import STEP_ROWS, in_steps
from txconsul.records.catalog.nodes import CheckServiceNode, instance_key

#: The size of batches for txconsul's agents, which know from the summary when a change is complete.
BATCH_BYTES = 16 << 10
#: How many sequences of messages are cached with a version. Most subscribers need the same.
_CACHED_MAX = 4
_DIGEST_MASK = (1 << 64) - 1

_Summary = InstancesSummary | None
_Instances = Sequence[CheckServiceNode]

_numbers = count(1)


class Version:
    """
    The instances of a service that some tokens may read. They are never changed.

    @ivar number: identifies it.
    @ivar digest: the same for equal instances, on any server; never 0.
    @ivar is_filtered: ACLs hide some instances.
    @ivar names: the number of instances by the name of their service, which may be a proxy.
    """

    __slots__ = (
        "_changed",
        "_instances",
        "_messages",
        "_previous",
        "digest",
        "index",
        "is_filtered",
        "names",
        "number",
        "rows",
    )

    def __init__(self, index: int = 0, is_filtered: bool = False) -> None:
        """Create a version without instances."""
        self.number = next(_numbers)
        self.index = index
        self.is_filtered = is_filtered
        self.rows: dict[Key, EncodedInstance] = {}
        self.names: dict[str, int] = {}
        self.digest = 1
        #: The number of the version that this one was made from, and the keys whose rows differ.
        self._previous = 0
        self._changed: list[Key] = []
        #: As they were read; empty in a L{readable_part}.
        self._instances: _Instances = ()
        self._messages: dict[tuple[int, _Summary, bool, bool], list[bytes]] = {}

    # ---- later versions ----

    def with_instances(self, index: int, instances: _Instances, is_filtered: bool) -> Steps[Version]:
        """
        Return the next version. Only changed instances are encoded.

        @raise ValueError: an instance cannot be encoded.
        """
        version = self._successor(index, is_filtered)
        version._instances = instances
        old, new = self._instances, instances
        if len(old) == len(self.rows):  # otherwise an instance is listed twice, and may also be in one of the ends
            old, new = yield from _without_equal_ends(old, new)
        present_keys: set[Key] = set()
        step_bytes = 0
        for number, instance in enumerate(new, 1):
            key = instance_key(instance)
            present_keys.add(key)
            row = self.rows.get(key)
            if row is None or (row.instance is not instance and row.instance != instance):
                version._set(key, row := events.encode_update(instance))
                step_bytes += len(row.packed)
            if step_bytes > BATCH_BYTES or number % STEP_ROWS == 0:
                step_bytes = 0
                yield
        for number, key in enumerate(map(instance_key, old), 1):
            if key not in present_keys:
                version._set(key, None)
            if number % STEP_ROWS == 0:
                yield
        is_same = (index, is_filtered) == (self.index, self.is_filtered) and not version._changed
        return self if is_same else version

    def readable_part(self, authorizer: Authorizer, earlier: tuple[int, Version] | None) -> Steps[Version]:
        """
        Return the version with the instances that a token may read.

        @param earlier: the number of an earlier version, and its part for the same permissions.
        """
        keys: Iterable[Key] = self.rows
        part = Version(self.index)
        if earlier is not None and earlier[0] == self._previous:
            keys, part = self._changed, earlier[1]._successor(self.index, False)
        for number, key in enumerate(keys, 1):
            row = self.rows.get(key)
            part._set(key, row if row is not None and acl_filters.instance(authorizer, row.instance) else None)
            if number % STEP_ROWS == 0:
                yield
        part.is_filtered = len(part.rows) < len(self.rows)
        return part

    def _successor(self, index: int, is_filtered: bool) -> Version:
        version = Version(index, is_filtered)
        version.rows, version.digest, version._previous = self.rows.copy(), self.digest, self.number
        version.names = self.names.copy()
        return version

    def _set(self, key: Key, row: EncodedInstance | None) -> None:
        old_row = self.rows.get(key)
        if old_row is row:
            return
        self._changed.append(key)
        if row is None:
            del self.rows[key]
        else:
            self.rows[key] = row
            self._count(row, 1)
        if old_row is not None:
            self._count(old_row, -1)

    def _count(self, row: EncodedInstance, sign: int) -> None:
        assert row.instance.service is not None
        self.digest = (self.digest + sign * 2 * row.digest) & _DIGEST_MASK  # it stays odd
        name = row.instance.service.service
        self.names[name] = self.names.get(name, 0) + sign
        if not self.names[name]:
            del self.names[name]

    # ---- messages ----

    def messages(
        self, earlier: Version, summary: _Summary, is_packed: bool, is_compressed: bool = False
    ) -> Steps[list[bytes]]:
        """
        Return the messages that turn the instances of an earlier version into these; after L{NOTHING}, a snapshot.

        @raise ValueError: they are not packed, and protobuf cannot represent an instance.
        """
        messages = self._messages.get((earlier.number, summary, is_packed, is_compressed))
        if messages is None:
            keys: Iterable[Key] = self.rows
            if earlier is not NOTHING:
                keys = self._changed if earlier.number == self._previous else (yield from self._differing_keys(earlier))
                keys = sorted(keys, key=self.rows.__contains__)  # removals first: a new key may differ only in case
            messages = yield from (self._as_msgpack if is_packed else self._as_protobuf)(keys, earlier, summary)
            if is_compressed:
                for position, message in enumerate(messages):
                    messages[position] = events.compress(message)
                    yield
            if len(self._messages) >= _CACHED_MAX:
                del self._messages[next(iter(self._messages))]
            self._messages[earlier.number, summary, is_packed, is_compressed] = messages
        return messages

    def _differing_keys(self, earlier: Version) -> Steps[list[Key]]:
        keys: list[Key] = []
        for batch in in_steps(earlier.rows):
            keys += [key for key in batch if key not in self.rows]
            yield
        for batch in in_steps(self.rows):
            keys += [key for key in batch if earlier.rows.get(key) is not self.rows[key]]
            yield
        return keys

    def _as_msgpack(self, keys: Iterable[Key], earlier: Version, summary: _Summary) -> Steps[list[bytes]]:
        messages, removed, rows, size = [], list[Key](), list[Raw](), 0
        for key in keys:
            if size > BATCH_BYTES:
                messages.append(events.packed_event(self.index, False, removed, rows, None))
                removed, rows, size = [], [], 0
                yield
            if row := self.rows.get(key):
                rows.append(Raw(row.packed))
            else:
                removed.append(key)
            size += len((row or earlier.rows[key]).packed)
        return [*messages, events.packed_event(self.index, earlier is NOTHING, removed, rows, summary)]

    def _as_protobuf(self, keys: Iterable[Key], earlier: Version, summary: _Summary) -> Steps[list[bytes]]:
        update_events, messages = [], []
        for key in keys:
            update = self.rows[key].update if key in self.rows else events.encode_removal(earlier.rows[key].instance)
            update_events.append(events.update_event(self.index, update))
            yield
        consul_batch_bytes = 0 if earlier is NOTHING else events.BATCH_BYTES_MAX
        for message in events.in_batches(self.index, update_events, BATCH_BYTES if summary else consul_batch_bytes):
            messages.append(message)
            yield
        if earlier is NOTHING:
            messages.append(events.end_of_snapshot(self.index))
        if summary:
            messages[-1:] = [b"".join(messages[-1:]) + events.summary_event(self.index, summary)]
        return messages


#: What a subscriber has before its snapshot.
NOTHING = Version()


def _without_equal_ends(before: _Instances, after: _Instances) -> Steps[tuple[_Instances, _Instances]]:
    """Cut off most of what two lists have in common at their starts and ends. Identical instances compare quickly."""
    start, end, min_length = 0, 0, min(len(before), len(after))
    while start + STEP_ROWS <= min_length and before[start : start + STEP_ROWS] == after[start : start + STEP_ROWS]:
        start += STEP_ROWS
        yield
    while start + end + STEP_ROWS <= min_length:
        tail_block = slice(-end - STEP_ROWS, -end or None)
        if before[tail_block] != after[tail_block]:
            break
        end += STEP_ROWS
        yield
    return before[start : len(before) - end], after[start : len(after) - end]
