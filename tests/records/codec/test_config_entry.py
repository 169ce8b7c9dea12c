"""Configuration entries of every kind: Consul's bytes, users' formats, and invalid data."""

import contextlib
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.records.codec.entry_hashes import HASHES
from tests.records.strategies import records
from tests.vectors import data, load
from txconsul.basics.steps import finish
from txconsul.errors import Corrupt, InvalidRequest
from txconsul.records.codec import json
from txconsul.records.codec.config_entry import entry_from, entry_steps, read_request, request_content
from txconsul.records.codec.gohash import STEP_ELEMENTS, go_hash, hash_in_steps
from txconsul.records.codec.gomsgpack import unpack
from txconsul.records.command import Command
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.field_declarations import fields_of
from txconsul.records.weak_decode import BadValue


class WireTests(SynchronousTestCase):
    """Entries in the log and in snapshots."""

    def test_vectors(self) -> None:
        """
        Config entries recorded from Consul are decoded and encoded again to the same bytes, apart from their order.
        """
        seen = set()
        for name in ("log_commands", "log_captured", "fsm_snapshot_records", "snapshot_records_captured"):
            for vector in load(name):
                body = data(vector)
                if body[0] != Command.CONFIG_ENTRY:
                    continue
                content = unpack(body[1:])
                kind = content[1 : 1 + (content[0] & 0x1F)].decode()
                if kind not in KINDS:
                    continue
                request = read_request(content)
                again = request_content(request)
                self.assertEqual(read_request(again), request, vector["name"])
                self.assertEqual(sorted(again), sorted(content), vector["name"])
                seen.add(kind)
        self.assertGreater(len(seen), 5)

    @slow
    def test_everyKindComesBack(self) -> None:
        """A request with a config entry of any kind is equal to itself after it is encoded and decoded."""
        for record in KINDS.values():

            @settings(max_examples=tries(5))
            @given(records(record), st.sampled_from(["", "upsert", "delete-cas"]))
            def same(entry: Any, op: str) -> None:
                request = ConfigEntryRequest(entry=entry, op=op, datacenter="dc1", token="t")
                self.assertEqual(read_request(request_content(request)), request)

            same()

    def test_garbage(self) -> None:
        """Decoding arbitrary bytes as a config entry request raises no other error than L{Corrupt}."""

        @given(st.sampled_from([*KINDS]), st.binary(max_size=60), st.booleans())
        def decided(kind: str, garbage: bytes, named: bool) -> None:
            with contextlib.suppress(Corrupt):
                read_request(bytes([0xA0 + len(kind)]) + kind.encode() + garbage if named else garbage)

        decided()


#: Any value that a parser of JSON or HCL can return.
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=4) | st.just("10s"),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=3), inner, max_size=2),
    max_leaves=6,
)


@slow
class WrittenTests(SynchronousTestCase):
    """Entries in JSON and HCL."""

    def test_readsItsOwnJSON(self) -> None:
        """The JSON of a config entry of any kind is accepted as input, and a second round trip changes nothing."""
        for record in KINDS.values():

            @settings(max_examples=tries(5))
            @given(records(record))
            def accepted(entry: Any) -> None:
                shown = json.parse(json.encode(entry)) | {"Kind": entry.KIND}
                again = entry_from(shown)
                self.assertEqual(
                    json.parse(json.encode(entry_from(json.parse(json.encode(again))))), json.parse(json.encode(again))
                )

            accepted()

    def test_anyValueIsReadOrRefused(self) -> None:
        """Any values for an entry's fields give an entry that can be validated, or an error."""
        for record in KINDS.values():
            names = [field.wire for field in fields_of(record) if field.wire != "Kind"]

            @settings(max_examples=tries(6))
            @given(st.fixed_dictionaries({"Kind": st.just(record.KIND)}, optional=dict.fromkeys(names, _VALUES)))
            def decided(said: dict[str, Any]) -> None:
                with contextlib.suppress(BadValue, InvalidRequest):
                    entry = entry_from(said).normalize()
                    request_content(ConfigEntryRequest(entry=entry))
                    entry.validate()

            decided()

    def test_spellings(self) -> None:
        """Names are accepted in both notations and any case; blocks are lists with one element."""
        for transparent in ("TransparentProxy", "transparent_proxy", "TRANSPARENTPROXY"):
            said = {"kind": "mesh", transparent: [{"mesh_destinations_only": "true"}], "ModifyIndex": 4}
            shown = json.parse(json.encode(entry_from(said)))
            self.assertEqual(shown["TransparentProxy"], {"MeshDestinationsOnly": True})

    def test_mistakes(self) -> None:
        """
        A config entry with a missing or unknown kind, an unknown key or a wrong value is refused with the listed
        message.
        """
        for said, text in (
            ({}, "Payload does not contain a kind/Kind key at the top level"),
            ({"Kind": 3}, "Kind value in payload is not a string"),
            ({"Kind": "x"}, "invalid config entry kind: x"),
            ({"Kind": "mesh", "Foo": 1}, '1 error occurred:\n\t* invalid config key "Foo"\n\n'),
            ({"Kind": "mesh", "TLS": {"x": 1}}, '1 error occurred:\n\t* invalid config key "TLS.x"\n\n'),
            ({"Kind": "mesh", "TLS": 3}, "1 error(s) decoding:\n\n* 'TLS' expected a map, got 'int'"),
            (
                {"Kind": "service-resolver", "Name": "web", "ConnectTimeout": 5},
                "1 error(s) decoding:\n\n* error decoding 'ConnectTimeout': time: missing unit in duration 5: write"
                ' "5s" for seconds',
            ),
        ):
            error = self.assertRaises(BadValue, entry_from, said)
            self.assertEqual(str(error), text)


class LongTests(SynchronousTestCase):
    """Long values."""

    def test_steps(self) -> None:
        """A long list is decoded in steps, with the same result."""
        sources = [{"name": f"s{number}", "Action": "allow", "Precedence": "5"} for number in range(5 * STEP_ELEMENTS)]
        given = {"Kind": "service-intentions", "name": "web", "Meta": {"a": "b"}, "sources": sources}
        steps = entry_steps(given)
        for _ in range(5):
            next(steps)
        self.assertEqual(finish(steps), entry_from(given))

    def test_stepsMistakes(self) -> None:
        """
        Decoding a long list in steps gives the same error as decoding it at once, with the position in the whole list.
        """
        sources: list[Any] = [{"Name": "s"}] * (3 * STEP_ELEMENTS)
        for wrong in ({"Name": "s", "Foo": 1}, {"Permissions": [3]}):
            given = {"Kind": "service-intentions", "Sources": [*sources, wrong]}
            errors = [
                str(self.assertRaises(BadValue, read, given))
                for read in (entry_from, lambda it: finish(entry_steps(it)))
            ]
            self.assertIn(f"Sources[{len(sources)}]", errors[0])
            self.assertEqual(errors[0], errors[1])

    def test_numbers(self) -> None:
        """
        A port given as text may be decimal, hexadecimal, octal or have underscores, as in Go. A leading space or an
        overflow is refused.
        """

        def listening(port: str) -> dict[str, Any]:
            return {"Kind": "ingress-gateway", "Name": "i", "Listeners": [{"Port": port, "Protocol": "tcp"}]}

        for text in ("80", "0x50", "0120", "8_0"):
            self.assertEqual(entry_from(listening(text)).listeners[0].port, 80)
        for text, why in ((" 80", "invalid syntax"), ("9" * 99, "value out of range")):
            error = self.assertRaises(BadValue, entry_from, listening(text))
            self.assertIn(f"'Listeners[0].Port' as int: strconv.ParseInt: parsing \"{text}\": {why}", str(error))

    def test_brief(self) -> None:
        """An error shows the beginning of a long value."""
        incoming = {"TLSMinVersion": ["x" * 10_000, "y"]}
        error = self.assertRaises(BadValue, entry_from, {"Kind": "mesh", "TLS": {"Incoming": incoming}})
        self.assertLess(len(str(error)), 500)
        self.assertIn("... (10004 characters)", str(error))


class HashTests(SynchronousTestCase):
    """The hash of an entry."""

    def test_recorded(self) -> None:
        """The hash of each recorded config entry is the same as Consul's."""
        seen = set()
        for name in ("log_captured", "snapshot_records_captured"):
            for vector in load(name):
                if data(vector)[0] == Command.CONFIG_ENTRY:
                    entry = read_request(unpack(data(vector)[1:])).entry
                    self.assertIn(entry.hash, (0, go_hash(entry)), vector["name"])  # 0 where something is deleted
                    seen.add((entry.KIND, bool(entry.hash)))
        self.assertGreater(len(seen), 4)

    def test_known(self) -> None:
        """The hashes of the entries in C{HASHES} equal those that Consul's HTTP API has returned."""
        for said, known in HASHES:
            self.assertEqual(go_hash(entry_from(said).normalize()), known)

    def test_steps(self) -> None:
        """A long list is hashed in steps, for any elements, with the same result."""
        count = 5 * STEP_ELEMENTS // 2
        named = [{"Name": f"s{number}"} for number in range(count)]
        for kind, name, field in (
            ("service-intentions", "web", "Sources"),
            ("exported-services", "default", "Services"),
            ("terminating-gateway", "out", "Services"),
        ):
            entry = entry_from({"Kind": kind, "Name": name, "Meta": {"a": "b"}, field: named}).normalize()
            steps = hash_in_steps(entry)
            for _ in range(3):
                next(steps)
            self.assertEqual(finish(steps), go_hash(entry), kind)

    @slow
    def test_anyEntry(self) -> None:
        """A config entry of any kind can be hashed, and the hash does not depend on its stored hash or its indexes."""
        for record in KINDS.values():

            @settings(max_examples=tries(5))
            @given(records(record))
            def hashed(entry: Any) -> None:
                self.assertEqual(go_hash(entry), go_hash(replace(entry, hash=1, create_index=2, modify_index=3)))

            hashed()
