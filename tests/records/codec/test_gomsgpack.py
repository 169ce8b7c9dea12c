"""Harmful data in HashiCorp's msgpack. Valid data is tested in tests/records."""

import io
import tracemalloc
from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService, ServicePort
from txconsul.records.codec.gomsgpack import BadMessage, Name, decode, encode, pack, unpack, unpack_first
from txconsul.records.codec.msgpack_scanner import stream


class Loose(Record, frozen=True):
    """A value without a declared type."""

    any_: Any = None


def nested(depth: int) -> Any:
    """Return nested lists."""
    value: list[Any] = []
    for _ in range(depth - 1):
        value = [value]
    return value


class HostileTests(SynchronousTestCase):
    """Invalid lengths and types."""

    def test_lengths(self) -> None:
        """
        A msgpack header that announces a huge length without the data is refused, and less than 8 MiB is allocated.
        """
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        for head in (b"\xdd", b"\xdf", b"\xdb", b"\xc6", b"\xc9"):
            for data in (head + b"\xff" * 4, (head + b"\x00\x0f\xff\xff") * 20):
                self.assertRaises(BadMessage, unpack, data)
                self.assertRaises(BadMessage, list, stream(io.BytesIO(data).read))
        self.assertLess(tracemalloc.get_traced_memory()[1], 8 << 20)

    def test_depth(self) -> None:
        """Deep nesting is refused: beyond the library's limit, and in a record that contains its own class."""
        deep = Loose(any_=nested(200))
        self.assertEqual(decode(Loose, encode(deep)), deep)
        self.assertRaises(BadMessage, decode, Loose, b"\x81\xa3Any" + b"\x91" * 2000 + b"\x90")
        service: dict[str, Any] = {}
        for _ in range(250):
            service = {"Connect": {"SidecarService": service}}
        self.assertRaises(BadMessage, decode, RegisterRequest, pack({"Service": service}))

    def test_extensions(self) -> None:
        """msgpack's later types are refused in values without a type, since they could not be encoded again."""
        for data in (b"\xd4\x05\x00", b"\xd6\xff\x00\x00\x00\x00", b"\xc7\x00\x01"):
            self.assertRaises(BadMessage, decode, Loose, b"\x81\xa3Any" + data)
            self.assertRaises(BadMessage, decode, Loose, b"\x81\xa3Any\x91" + data)

    def test_keysAreText(self) -> None:
        """The keys of a map must be strings, since others could not be sorted again."""
        for key in (1, None, True):
            self.assertRaises(BadMessage, decode, Loose, pack({"Any": {key: 1, "a": 2}}))
        odd = decode(Loose, pack({"Any": {b"\xff": 1, "a": 2}}))
        self.assertEqual(decode(Loose, encode(odd)), odd)


class OmittedTests(SynchronousTestCase):
    """Fields that are absent when they are empty, so that records without them keep their bytes."""

    def test_order(self) -> None:
        """
        The field C{Ports} is left out of an encoded service when empty, and otherwise has its sorted place among the
        keys.
        """
        plain, ports = NodeService(service="web"), (ServicePort(name="http", port=80, default=True),)
        keys = [*unpack(encode(plain))]
        self.assertNotIn(b"Ports", keys)
        found = unpack(encode(replace(plain, ports=ports)))
        self.assertEqual([*found], sorted([*keys, b"Ports"]))
        self.assertEqual(found[b"Ports"], [{b"Default": True, b"Name": b"http", b"Port": 80}])


class NameTests(SynchronousTestCase):
    """Maps by service, whose keys are records."""

    def test_names(self) -> None:
        """
        A msgpack map whose keys are records with a C{Name} is decoded with the names as keys. A list as a key is
        refused.
        """
        value = pack({"Services": {Name(Name="a"): 1, Name(Name="b"): 2}})
        self.assertEqual(value, b"\x81\xa8Services\x82\x81\xa4Name\xa1a\x01\x81\xa4Name\xa1b\x02")
        self.assertEqual(unpack(value), {b"Services": {b"a": 1, b"b": 2}})
        self.assertEqual(unpack_first(value + b"x"), ({b"Services": {b"a": 1, b"b": 2}}, b"x"))
        for garbage in (b"\x81\x90\x01", b"\x81\x81\xa4Name\x90\x01"):
            self.assertRaises(BadMessage, unpack, garbage)
            self.assertRaises(BadMessage, unpack_first, garbage)
