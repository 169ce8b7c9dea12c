"""The rows of the lists of all nodes and of all services."""

from __future__ import annotations

from collections.abc import Callable
from types import GeneratorType
from typing import Any

from msgspec import Raw

from txconsul.basics.steps import Steps, finish
from txconsul.records.codec import json
from txconsul.records.codec.json_pieces import PIECE_BYTES, weigh


class LazyRow:
    """
    One row of a list, built when it is first needed.

    @ivar name: the sort key.
    @param make: C{name -> record}, or None if the object no longer exists. If this may take long, a generator that
        returns the record.
    """

    __slots__ = ("_json", "_make", "_record", "name")

    def __init__(self, name: str, make: Callable[[str], object]) -> None:
        self.name = name
        self._make: Callable[[str], object] | None = make
        self._record: object = None
        self._json: Raw | None = None

    @property
    def is_built(self) -> bool:
        """Whether the record is built."""
        return self._make is None

    def build_in_steps(self) -> Steps[None]:
        """Build the record in small steps."""
        if self._make is not None:
            record = self._make(self.name)
            if type(record) is GeneratorType:
                record = yield from record
            self._record, self._make = record, None

    @property
    def record(self) -> Any:
        """The record; None if the object no longer exists."""
        if self._make is not None:
            finish(self.build_in_steps())
        return self._record

    def json_value(self) -> object:
        """The row for the JSON encoder, rendered once unless it is long; None if the object no longer exists."""
        if self._json is None:
            record = self.record
            if record is None or weigh(record) > PIECE_BYTES:
                return record
            self._json = Raw(json.encode(record))
        return self._json
