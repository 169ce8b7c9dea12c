"""What a target is, and how inputs are divided and changed. It needs no fuzzer."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from random import Random
from typing import Any, NamedTuple
from zlib import crc32

import msgpack
from twisted.logger import globalLogPublisher

from tests import ROOT
from txconsul.records.codec.gomsgpack import pack

#: The longest input. It has room for more levels of nesting than Python's stack.
INPUT_BYTES_MAX = 1 << 14
#: Divides an input into the parts that a target frames one by one.
SEPARATOR = b"\xfd\xfc\xfb"
_BYTES = (0, 1, 0xC0, 0xFF, 0x3F, 12)
#: The start of a field's name in msgpack: in Consul's formats, and in those of txconsul.
_FIELD, _OWN_FIELD = re.compile(rb"[\xa1-\xbf][A-Z]"), re.compile(rb"[\xa1-\xbf][a-z]")
_NUMBERS = (0, 1, 2, -1, 255, 65536, 2**31, 2**32, 2**63 - 1, 2**63, 2**64 - 1, -(2**63), 0.5, 1e308, float("nan"))
_TEXTS = ("", "a", "*", "dc1", "server1", "10s", "11111111-aaaa-4aaa-8aaa-000000000001", "\udcff", "\0", "x" * 300)
_TIMES = ("0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00")
_OTHERS = (None, True, False, [], {}, [None], [[]], [{}], ["a"], {"a": None}, {"": {}}, {1: 1})
_JSON_VALUES = tuple(json.dumps(value).encode() for value in (*_NUMBERS, 2**64, 10**400, *_TEXTS, *_TIMES, *_OTHERS))
#: Values of msgpack. The last ones are nested deeply, or announce four billion items.
_VALUES = (
    *map(pack, (*_NUMBERS, *_TEXTS, *_OTHERS)),
    msgpack.packb(msgpack.Timestamp(1)),
    *(level * depth + b"\xc0" for level in (b"\x91", b"\x81\xa1a") for depth in (100, 300, 490, 900, 1010, 1100)),
    *(bytes([kind]) + b"\xff" * 4 for kind in (0xC6, 0xDB, 0xDD, 0xDF)),
)


class Target(NamedTuple):
    """
    A parser with its checks.

    @ivar read: passes one input to the parser, and asserts what must hold for the result.
    @ivar seeds: returns the first inputs.
    @ivar modules: the parser's files, as patterns below C{txconsul}. Their coverage guides the fuzzer, and is reported.
    @ivar errors: those that C{read} may raise.
    @ivar words: what the fuzzer may insert, as it cannot guess keys of dictionaries or regular expressions.
    """

    read: Callable[[bytes], object]
    seeds: Callable[[], Iterable[bytes]]
    modules: tuple[str, ...]
    errors: tuple[type[Exception], ...] = ()
    words: tuple[bytes, ...] = ()

    def files(self) -> list[str]:
        """Return the paths of the parser's modules."""
        return [str(path) for pattern in self.modules for path in (ROOT / "txconsul").glob(pattern)]

    def check(self, data: bytes) -> None:
        """Read an input. Raise any error that is not declared, also one that the parser has caught and logged."""
        failures = []

        def observe(event: Any) -> None:
            if event.get("log_failure") is not None:
                failures.append(event["log_failure"])

        globalLogPublisher.addObserver(observe)
        try:
            with suppress(*self.errors):
                self.read(data)
        finally:
            globalLogPublisher.removeObserver(observe)
        if failures:
            failures[0].raiseException()

    def fixed_inputs(self, number: int) -> Iterator[bytes]:
        """Yield the seeds, and then this many changed ones. They are the same in each run."""
        seeds, random = list(self.seeds()), Random(1)
        yield from seeds
        for count in range(number):
            yield _CHANGES[count % len(_CHANGES)](random.choice(seeds), random)


def in_pieces(data: bytes) -> list[bytes]:
    """Cut data as a network may. The places follow from the data, so that a finding can be repeated."""
    checksum = crc32(data)
    places = {0, len(data), *((checksum >> shift) % (len(data) + 1) for shift in (0, 8, 16))}
    return [data[start:end] for start, end in pairwise(sorted(places))]


def choice_and_rest(data: bytes, choices: int) -> tuple[int, bytes]:
    """Return the number below C{choices} that the first byte selects, and the other bytes."""
    return int.from_bytes(data[:1]) % choices, data[1:]


def words_of(text: str) -> tuple[bytes, ...]:
    """Return the words of a text, for L{Target}."""
    return tuple(text.encode().split())


def mutated(original: bytes, random: Random) -> bytes:
    """Return the data with some errors, or with none."""
    data = bytearray(original)
    for _ in range(random.choice((0, 1, 1, 1, 2, 3, 5))):
        kind, at = random.randrange(6), random.randrange(len(data) + 1)
        if kind < 3 and at < len(data):
            data[at] = random.choice((*_BYTES, data[at] ^ 1 << random.randrange(8), random.randrange(256)))
        elif kind == 3:
            del data[at : at + random.randrange(1, 9)]
        elif kind == 4:
            data[at:at] = random.randbytes(random.randrange(1, 9))
        else:
            data[at:at] = data[random.randrange(len(data) + 1) :][:60]
    return bytes(data)


def repeated(data: bytes, random: Random) -> bytes:
    """Repeat a few bytes up to thousands of times. That gives deep nesting, long numbers and long lists."""
    at = random.randrange(len(data) + 1)
    piece = data[at : at + random.choice((1, 1, 2, 3, 4, random.randrange(1, 40)))]
    room = (INPUT_BYTES_MAX - len(data)) // max(len(piece), 1)
    return data[:at] + piece * min(room, random.choice((70, 300, 1100, 5000))) + data[at:]


def with_other_value(data: bytes, random: Random) -> bytes:
    """Give a field of JSON or msgpack another value. Changes of single bytes mostly break the structure around it."""
    if starts := [name.end() for name in re.finditer(rb'": ?', data)]:
        with suppress(ValueError, RecursionError):
            start = random.choice(starts)
            end = json.JSONDecoder().raw_decode(data.decode("latin-1"), start)[1]
            return data[:start] + random.choice(_JSON_VALUES) + data[end:]
    names = [*_FIELD.finditer(data)] or _OWN_FIELD.finditer(data)
    fields = [name.start() + 1 + (name[0][0] & 31) for name in names]
    if fields:
        with suppress(ValueError, msgpack.UnpackException):
            start, other = random.choice(fields), random.choice(fields)
            value = random.choice(_VALUES) if random.random() < 0.8 else _value_at(data, other)
            return data[:start] + value + data[start + len(_value_at(data, start)) :]
    return mutated(data, random)


def _value_at(data: bytes, start: int) -> bytes:
    reader = msgpack.Unpacker(max_buffer_size=len(data))
    reader.feed(data[start:])
    reader.skip()
    return data[start : start + reader.tell()]


_CHANGES = (*[mutated, with_other_value] * 20, repeated)
