"""
Responses that have only addresses of one family. These are most responses, and they are joined from bytes. Pure.

All their records have the same size. So how many of them fit, the header and the OPT record do not depend on the
addresses. This layout is taken from one response that is encoded and truncated like any other.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from math import floor
from typing import NamedTuple

from txconsul.api.dns.message import AAAA, HEADER_BYTES, IN, QUESTION_POINTER, RECORD_FIELDS, A
from txconsul.api.dns.queries import Form
from txconsul.api.dns.weights import WeightedItems

#: The bytes of an address, by the type of its record.
ADDRESS_BYTES = {A: 4, AAAA: 16}


class Layout(NamedTuple):
    """
    A response without its question and answers.

    @ivar header: without the ID.
    @ivar answers: their number.
    @ivar is_compressed: whether their names are pointers to the question.
    @ivar rest: the bytes after them.
    """

    header: bytes
    answers: int
    is_compressed: bool
    rest: bytes

    @classmethod
    def of(cls, response: bytes, question_bytes: int, kind: int) -> Layout:
        """The layout of an encoded response whose answers are addresses of this type."""
        answer_count = int.from_bytes(response[6:8], "big")
        start = HEADER_BYTES + question_bytes
        is_compressed = response.startswith(QUESTION_POINTER, start)
        name_bytes = len(QUESTION_POINTER) if is_compressed else question_bytes - 4
        end = start + answer_count * (name_bytes + RECORD_FIELDS.size + ADDRESS_BYTES[kind])
        return cls(response[2:HEADER_BYTES], answer_count, is_compressed, response[end:])


#: Returns the layout for C{(form, bytes of the question, type, number of addresses)}.
LayOut = Callable[[Form, int, int, int], Layout]


def choose[Item: Hashable](items: list[Item], count: int, random: Callable[[], float]) -> dict[Item, None]:
    """
    Choose up to C{count} distinct items at random (Fisher and Yates). The time depends on how many are chosen.
    @param items: their order is changed.
    @param random: returns a number from 0 to below 1.
    """
    chosen: dict[Item, None] = {}
    remaining = len(items)
    while remaining and len(chosen) < count:
        index = floor(random() * remaining)
        remaining -= 1
        item = items[index]
        items[index] = items[remaining]
        items[remaining] = item
        chosen[item] = None
    return chosen


class AddressAnswers:
    """The addresses of one name. Each response has a new random choice of them."""

    __slots__ = ("_addresses", "_count", "_fields", "_kind", "_lay_out", "_random")

    def __init__(
        self,
        addresses: list[bytes] | WeightedItems[bytes],
        kind: int,
        ttl: int,
        limit: int,
        lay_out: LayOut,
        random: Callable[[], float],
    ) -> None:
        """
        @param addresses: a list has one for each instance, so some may be equal.
        @param limit: the most addresses in a response.
        """
        self._addresses = addresses
        self._kind = kind
        self._fields = RECORD_FIELDS.pack(kind, IN, ttl, ADDRESS_BYTES[kind])
        self._count = min(len(set(addresses) if isinstance(addresses, list) else addresses), limit)
        self._lay_out = lay_out
        self._random = random

    def __len__(self) -> int:
        return len(self._addresses)

    def encode(self, question: bytes, form: Form) -> bytes:
        """A response without its ID."""
        header, count, is_compressed, rest = self._lay_out(form, len(question), self._kind, self._count)
        before_address = (QUESTION_POINTER if is_compressed else question[:-4]) + self._fields
        addresses, random = self._addresses, self._random
        chosen = choose(addresses, count, random) if isinstance(addresses, list) else addresses.choose(count, random)
        return before_address.join([header + question, *chosen]) + rest
