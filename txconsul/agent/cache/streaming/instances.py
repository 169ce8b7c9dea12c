"""
The instances of a subscription, from the events of servers. No I/O.

A snapshot or a change becomes visible only when it is complete.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.agent.cache.streaming.selection import Key, SizedInstance
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.records.memory_size import instance_bytes

if TYPE_CHECKING:
    from txconsul.api.rpc.subscribe_events import InstancesSummary, SubscribeEvent

#: Bytes for the key of a row, its empty maps and lists, and its place in the map and in a selection.
ROW_BYTES = 1200


class StreamedInstances:
    """
    All instances of a service that a token may read.

    @ivar index: of the rows; 0 before the first snapshot.
    @ivar summary: of the rows; None if the server sends none.
    @ivar size: about how many bytes the rows take.
    @ivar source: identifies the call whose events are added.
    @ivar in_snapshot: the present call has not told yet what all instances are.
    """

    def __init__(self) -> None:
        self.rows: dict[Key, SizedInstance] = {}
        self.index = 0
        self.summary: InstancesSummary | None = None
        self.size = 0
        self.source: object = None
        self.in_snapshot = True
        #: The changes that are not visible yet; None for a removed instance.
        self._changes: dict[Key, SizedInstance | None] = {}
        #: In a snapshot: the keys that it had so far.
        self._seen: set[Key] = set()

    def restart(self, source: object) -> None:
        """A new call starts. The rows stay until its snapshot is complete."""
        self.source, self.in_snapshot = source, True
        self._changes, self._seen = {}, set()

    def add(self, event: SubscribeEvent) -> Steps[None]:
        """
        Decode the updates of an event. Equal instances stay the same objects, so that their JSON stays cached.

        @raise BadMessage: an update is malformed.
        """
        if event.starts_snapshot:
            self.restart(self.source)
        for number, ((node, id), instance, encoded_bytes) in enumerate(event.updates):
            key = node.lower(), id.lower()
            row = self.rows.get(key)
            if (None if row is None else row.instance) == instance:
                self._changes.pop(key, None)
            elif instance is None:
                self._changes[key] = None
            else:
                self._changes[key] = SizedInstance(instance, ROW_BYTES + instance_bytes(instance, encoded_bytes))
            if self.in_snapshot:
                self._seen.add(key)
            if number % 10 == 0:
                yield
        if event.ends_snapshot and self.in_snapshot:
            for keys in in_steps(self.rows):
                self._changes.update((key, None) for key in keys if key not in self._seen)
                yield
        if event.ends_snapshot or event.summary is not None:  # a summary alone says that no snapshot is needed
            self.in_snapshot, self._seen = False, set()

    def commit(self, last: SubscribeEvent) -> Steps[list[Key]]:
        """Make the added events visible, and return the keys that have changed. Do not read the rows meanwhile."""
        changes, self._changes = self._changes, {}
        self.index, self.summary = last.raft_index or 1, last.summary
        for keys in in_steps(changes):
            for key in keys:
                old_row, new_row = self.rows.pop(key, None), changes[key]
                self.size += (0 if new_row is None else new_row.size) - (0 if old_row is None else old_row.size)
                if new_row is not None:
                    self.rows[key] = new_row
            yield
        return [*changes]
