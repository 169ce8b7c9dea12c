"""JSON with Go's rules."""

import contextlib
import json as stdlib_json
from typing import Annotated, Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.time import pack_time
from txconsul.language.nesting import DEPTH_MAX
from txconsul.records.base import OMIT_JSON, Record, Text, Time, Uint
from txconsul.records.catalog.coordinates import Position
from txconsul.records.codec import gomsgpack, json


class Inner(Record, frozen=True):
    """A record in a record."""

    port: int = 0


class Sample(Record, frozen=True):
    """A field of each type."""

    node_id: str = ""
    count: Uint = 0
    value: bytes | None = None
    key: Text = b""
    at: Time = pack_time(0)
    note: Annotated[str, OMIT_JSON] = ""
    tags: tuple[str, ...] | None = None
    meta: dict[str, str] | None = None
    inner: Inner | None = None
    inners: tuple[Inner, ...] | None = None
    any_: Any = None


class WriteTests(SynchronousTestCase):
    """Encoding records."""

    def show(self, record: Record) -> Any:
        """Return a record's JSON, parsed."""
        return stdlib_json.loads(json.encode(record))

    def test_zero(self) -> None:
        """
        In the JSON of a default record, C{None} is null, an empty text is written, and an C{OMIT_JSON} field is left
        out.
        """
        self.assertEqual(
            self.show(Sample()),
            {
                "NodeID": "",
                "Count": 0,
                "Value": None,
                "Key": "",
                "At": "1970-01-01T00:00:00Z",
                "Tags": None,
                "Meta": None,
                "Inner": None,
                "Inners": None,
                "Any": None,
            },
        )

    def test_full(self) -> None:
        """Bytes are base64, keys are strings, lists and maps of records are encoded, too."""
        shown = self.show(
            Sample(
                value=b"\x00\xff",
                key="café".encode(),
                note="n",
                tags=(),
                meta={"a": "b"},
                inner=Inner(port=1),
                inners=(Inner(port=2),),
            )
        )
        self.assertEqual(shown["Value"], "AP8=")
        self.assertEqual(shown["Key"], "café")
        self.assertEqual(shown["Note"], "n")
        self.assertEqual(shown["Tags"], [])
        self.assertEqual(shown["Inner"], {"Port": 1})
        self.assertEqual(shown["Inners"], [{"Port": 2}])

    def test_notUTF8(self) -> None:
        """Invalid UTF-8 becomes U+FFFD everywhere."""
        self.assertEqual(self.show(Sample(key=b"a\xff"))["Key"], "a\ufffd")
        self.assertEqual(self.show(Sample(node_id=b"a\xff".decode("utf-8", "surrogateescape")))["NodeID"], "a\ufffd")

    def test_indent(self) -> None:
        """Indented JSON has four spaces for each level."""
        self.assertEqual(json.indent(b'{"a":[1]}'), b'{\n    "a": [\n        1\n    ]\n}')


class FloatTests(SynchronousTestCase):
    """Floats in Go's format, in all containers."""

    def test_text(self) -> None:
        """Whole numbers have no point, small and large ones an exponent without padding."""
        for value, text in {
            0.0: "0",
            1.0: "1",
            -2.0: "-2",
            0.25: "0.25",
            0.00001: "0.00001",
            -1.2345678901234568e-5: "-0.000012345678901234568",
            9.9e-6: "0.0000099",
            0.000001: "0.000001",
            9.9e-7: "9.9e-7",
            1.5e-10: "1.5e-10",
            2.0**60: "1152921504606847000",
            1e20: "100000000000000000000",
            1e21: "1e+21",
            -1.5e300: "-1.5e+300",
        }.items():
            self.assertEqual(json.encode([value]).decode(), f"[{text}]")
        self.assertEqual(json.encode(-0.0), b"-0")

    def test_sameValue(self) -> None:
        """An encoded number is decoded to the same value; NaN and infinity are null."""

        @given(st.floats(allow_nan=False, allow_infinity=False))
        def same(value: float) -> None:
            written = json.encode({"x": value})
            self.assertEqual(float(stdlib_json.loads(written)["x"]), value)
            self.assertEqual(float(json.parse(written)["x"]), value)

        same()
        self.assertEqual(json.encode([float("nan"), float("inf")]), b"[null,null]")

    def test_fields(self) -> None:
        """A record's floats, alone or in a list, are written as Go writes them: 1.0 as 1, and 1e-5 as 0.00001."""
        shown = json.encode(Position(error=1.0, height=1e-5, vec=(0.0, 0.5)))
        self.assertEqual(shown, b'{"Adjustment":0,"Error":1,"Height":0.00001,"Vec":[0,0.5]}')


class ReadTests(SynchronousTestCase):
    """Decoding records."""

    def test_anyCase(self) -> None:
        """Names ignore case; unknown ones are ignored, null changes nothing."""
        read = json.decode(Sample, b'{"nodeid": "x", "COUNT": 3, "Other": 1, "Note": null}')
        self.assertEqual(read, Sample(node_id="x", count=3))

    def test_strict(self) -> None:
        """In strict mode, an unknown name is refused at any depth."""
        for body in (b'{"Other": 1}', b'{"Inner": {"Other": 1}}', b'{"Inners": [{"Other": 1}]}'):
            self.assertRaises(json.BadJSON, json.decode, Sample, body, strict=True)

    def test_wrongTypes(self) -> None:
        """A value of a wrong type is refused with the name of its field."""
        for body in (
            b'{"NodeID": 1}',
            b'{"Count": "1"}',
            b'{"Count": 1.0}',
            b'{"Count": -1}',
            b'{"Count": 18446744073709551616}',
            b'{"Count": true}',
            b'{"Value": 1}',
            b'{"Value": "***"}',
            b'{"Tags": "a"}',
            b'{"Tags": [1]}',
            b'{"Meta": []}',
            b'{"Inner": []}',
            b"[]",
            b'"text"',
        ):
            self.assertRaises(json.BadJSON, json.decode, Sample, body)
        error = self.assertRaises(json.BadJSON, json.decode, Sample, b'{"Inner": {"Port": "x"}}')
        self.assertIn("Inner.Port", str(error))

    def test_trailing(self) -> None:
        """Data after the first value is ignored, as in Go's decoder; an empty text is EOF."""
        self.assertEqual(json.decode(Sample, b'{"NodeID": "x"} trailing'), Sample(node_id="x"))
        self.assertEqual(json.decode(Sample, b"null"), Sample())
        error = self.assertRaises(json.BadJSON, json.decode, Sample, b" ")
        self.assertEqual(str(error), "EOF")

    def test_trailingHidesNothing(self) -> None:
        """Invalid JSON is also refused if more data follows; half surrogates are replaced."""
        for body in (b'{"Any": NaN} x', b'{"Any": 1e400} x'):
            self.assertRaises(json.BadJSON, json.decode, Sample, body)
        for body, wanted in {
            rb'{"NodeID": "\ud800"} x': "\ufffd",
            rb'{"NodeID": "\udcc3\udca9"} x': "\ufffd\ufffd",
        }.items():
            self.assertEqual(json.decode(Sample, body).node_id, wanted)

    def test_numbersTooLarge(self) -> None:
        """A number that does not fit into 64 bits is a float in a value without a type, as in Go, or refused."""
        found = json.decode(Sample, b'{"Any": [18446744073709551615, 18446744073709551616, -9223372036854775809]}').any_
        self.assertEqual(found, [2**64 - 1, float(2**64), -float(2**63)])
        self.assertEqual([type(one) for one in found], [int, float, float])
        self.assertRaises(json.BadJSON, json.decode, Sample, b'{"Any": 1' + b"0" * 400 + b"}")

    def test_many(self) -> None:
        """
        JSON with more than C{VALUES_MAX} values is refused. Brackets, commas and quotes inside a string are not
        counted.
        """
        self.assertEqual(len(json.parse(b"[" + b"1," * (json.VALUES_MAX - 2) + b"1]")), json.VALUES_MAX - 1)
        for one in (b"{},", b"1,", b'"",'):
            error = self.assertRaises(json.BadJSON, json.parse, b"[" + one * json.VALUES_MAX + b"1]")
            self.assertIn(f"more than {json.VALUES_MAX} values", str(error))
        for text in ("[{," * json.VALUES_MAX, '"' * 3 * json.VALUES_MAX):
            self.assertEqual(json.parse(json.encode(text)), text)

    def test_cutOff(self) -> None:
        """A long JSON text that ends inside a string is refused with L{BadJSON}."""
        for end in (b"", b"\\"):
            self.assertRaises(json.BadJSON, json.parse, b'["' + b'\\",' * (json.VALUES_MAX + 1) + end)

    def test_deepest(self) -> None:
        """
        A record whose JSON has the maximum depth survives msgpack encoding and decoding, and can be written as JSON.
        One more level is refused, and the error names the limit.
        """
        for left, right in ((b"[", b"]"), (b'{"a": ', b"}")):
            fits, deep = [
                (b'{"Any": ' + left * depth + right * depth + b"}").replace(b'{"a": }', b"{}")
                for depth in (DEPTH_MAX - 1, DEPTH_MAX)
            ]
            record = json.decode(Sample, fits)
            self.assertEqual(gomsgpack.decode(Sample, gomsgpack.encode(record)), record)
            json.encode(record)
            self.assertIn(str(DEPTH_MAX), str(self.assertRaises(json.BadJSON, json.decode, Sample, deep)))

    def test_deep(self) -> None:
        """JSON that is nested tens of thousands of levels deep raises L{BadJSON}, and not a recursion error."""
        self.assertRaises(json.BadJSON, json.decode, Sample, b"[" * 100_000)
        self.assertRaises(json.BadJSON, json.decode, Sample, b'{"Any":' * 50_000)

    @given(st.binary(max_size=60))
    def test_anyBytes(self, data: bytes) -> None:
        """Any bytes give a record or L{BadJSON}."""
        with contextlib.suppress(json.BadJSON):
            json.decode(Sample, data)

    @given(
        st.builds(
            Sample,
            node_id=st.text(st.characters(exclude_categories=("Cs",))),
            count=st.integers(0, 2**64 - 1),
            value=st.none() | st.binary(min_size=1),
            key=st.text(st.characters(exclude_categories=("Cs",))).map(str.encode),
            at=st.just(pack_time(0)),
            tags=st.none() | st.lists(st.text(st.characters(exclude_categories=("Cs",)))).map(tuple),
            inner=st.none() | st.builds(Inner, port=st.integers(-(2**63), 2**63 - 1)),
        )
    )
    def test_roundTrip(self, record: Sample) -> None:
        """An encoded record is decoded to the same one (except for times, which are not decoded)."""
        plain = stdlib_json.loads(json.encode(record))
        del plain["At"]
        self.assertEqual(json.from_json(Sample, plain), record)
