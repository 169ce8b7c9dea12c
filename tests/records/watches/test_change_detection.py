"""Detecting changes in the responses of an agent."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import finish
from txconsul.records.watches import change_detection
from txconsul.records.watches.change_detection import BadResponse, ChangeDetector, Cursor
from txconsul.records.watches.plan import parse
from txconsul.records.watches.result_json import render

KEYS = parse({"type": "keyprefix", "prefix": "a", "datacenter": "dc2"})
SERVICES = parse({"type": "services"})
EVENTS = parse({"type": "event"})


def events(*ids: str) -> bytes:
    """Return a response with these events."""
    return json.dumps([{"ID": one, "Name": "n"} for one in ids]).encode()


class LongListTests(SynchronousTestCase):
    """Lists that are converted element by element."""

    def test_sameResult(self) -> None:
        """
        Processing a response one byte at a time gives the same index, output, cursor and next request as processing it
        at once, even if that splits UTF-8 characters.
        """
        for count in (0, 1, 3):
            body = json.dumps([{"Key": f"a/<é€{n}", "Flags": 2**63} for n in range(count)], ensure_ascii=False).encode()
            results = []
            for size in (1, len(body)):
                self.patch(change_detection, "_STEP_BYTES", size)
                progress = ChangeDetector(KEYS)
                change = finish(progress.process_in_steps(200, 7, body))
                results.append((change.index, change.line, change.cursor, progress.next_params()))
            self.assertEqual(*results)

    def test_steps(self) -> None:
        """Processing a response with 200 keys takes at least 200 steps."""
        body = json.dumps([{"Key": "a" * 100}] * 200).encode()
        self.assertGreaterEqual(len([*ChangeDetector(KEYS).process_in_steps(200, 7, body)]), 200)

    def test_invalid(self) -> None:
        """A long list whose end is missing or malformed raises L{BadResponse}."""
        start = json.dumps([{"Key": "a" * 100}] * 200).encode()[:-1]
        for end in (b"", b"]]", b',"\xff"]', b"," + b"[" * 5000):
            self.assertRaises(BadResponse, finish, ChangeDetector(KEYS).process_in_steps(200, 7, start + end))


class ProgressTests(SynchronousTestCase):
    """L{ChangeDetector}."""

    def change(self, progress: ChangeDetector, index: int, services: dict[str, Any]) -> Any:
        """Return the reported change for a response."""
        change = progress.response_received(200, index, json.dumps(services).encode())
        return None if change is None else (change.index, change.data)

    def test_first(self) -> None:
        """The first query does not block, and its result is reported."""
        progress = ChangeDetector(SERVICES)
        self.assertEqual(progress.next_params(), {})
        self.assertEqual(self.change(progress, 7, {"b": [], "a": []}), (7, {"a": [], "b": []}))
        self.assertEqual(progress.next_params(), {"index": "7"})

    def test_changes(self) -> None:
        """An unchanged result is not reported, whatever its index."""
        progress = ChangeDetector(SERVICES)
        self.change(progress, 7, {"a": []})
        self.assertIsNone(self.change(progress, 7, {"a": []}))
        self.assertIsNone(self.change(progress, 9, {"a": []}))
        self.assertEqual(progress.next_params(), {"index": "9"})
        self.assertEqual(self.change(progress, 10, {}), (10, {}))

    def test_sameIndex(self) -> None:
        """Other data is reported also with the same index, as after a change of the token's permissions."""
        progress = ChangeDetector(SERVICES)
        self.change(progress, 7, {})
        self.assertEqual(
            (self.change(progress, 7, {"a": []}), progress.next_params()), ((7, {"a": []}), {"index": "7"})
        )

    def test_indexGoesBack(self) -> None:
        """After a decreased index, the next query does not block."""
        progress = ChangeDetector(SERVICES)
        self.change(progress, 7, {"a": []})
        self.assertEqual(self.change(progress, 3, {"b": []}), (3, {"b": []}))
        self.assertEqual(progress.next_params(), {})
        self.assertIsNone(self.change(progress, 3, {"b": []}))
        self.assertEqual(progress.next_params(), {"index": "3"})

    def test_noIndex(self) -> None:
        """After a response without an index, the next query still blocks."""
        progress = ChangeDetector(SERVICES)
        self.change(progress, 0, {})
        self.assertEqual(progress.next_params(), {"index": "1"})

    def test_retries(self) -> None:
        """
        After failures, the pauses grow up to three minutes; a response resets them, and an unchanged result is not
        reported.
        """
        progress = ChangeDetector(SERVICES)
        self.change(progress, 7, {"a": []})
        self.assertEqual([progress.failed() for _ in range(8)], [5, 10, 20, 40, 80, 160, 180, 180])
        self.assertEqual(progress.next_params(), {})
        self.assertIsNone(self.change(progress, 7, {"a": []}))
        self.assertEqual(progress.failed(), 5)

    def test_cursor(self) -> None:
        """After a restart, the watch continues from the last reported result."""
        first = ChangeDetector(SERVICES).response_received(200, 7, b'{"a": ["x"]}')
        assert first is not None
        cursor = Cursor.read(json.loads(json.dumps(first.cursor.write())))
        again = ChangeDetector(SERVICES, cursor)
        self.assertIsNone(again.response_received(200, 9, b'{"a": ["x"]}'))
        self.assertIsNotNone(again.response_received(200, 10, b'{"a": ["y"]}'))

    def test_badCursor(self) -> None:
        """An invalid cursor is replaced by that of a new watch."""
        foreign: tuple[Any, ...] = (None, [], {"digest": 7}, {"digest": "", "event": []})
        for value in foreign:
            self.assertEqual(Cursor.read(value), Cursor())

    def test_absent(self) -> None:
        """
        A watch on one key reports C{None} if the key is missing, and otherwise the key's object rather than a list. An
        empty list raises L{BadResponse}.
        """
        plan = parse({"type": "key", "key": "a"})
        progress = ChangeDetector(plan)
        change = progress.response_received(404, 5, b"")
        assert change is not None
        self.assertIsNone(change.data)
        change = progress.response_received(
            200, 6, b'[{"Key": "a", "Value": "MQ==", "LockIndex": 0, "ModifyIndex": 6}]'
        )
        assert change is not None
        self.assertEqual(
            list(change.data), ["Key", "CreateIndex", "ModifyIndex", "LockIndex", "Flags", "Value", "Session"]
        )
        self.assertRaises(BadResponse, progress.response_received, 200, 7, b"[]")

    def test_datacenter(self) -> None:
        """The request has the plan's datacenter."""
        self.assertEqual(ChangeDetector(KEYS).next_params(), {"recurse": "", "dc": "dc2"})

    def test_hash(self) -> None:
        """A blocking query for an agent's service uses its hash, and the result has no index."""
        progress = ChangeDetector(parse({"type": "agent_service", "service_id": "w"}))
        change = progress.response_received(200, 0, b'{"ID": "w", "ContentHash": "abc"}')
        assert change is not None
        self.assertEqual((change.index, progress.next_params()), (0, {"hash": "abc"}))
        self.assertIsNone(progress.response_received(200, 0, b'{"ID": "w", "ContentHash": "abc"}'))
        self.assertRaises(BadResponse, progress.response_received, 200, 0, b'{"ID": "w"}')

    def test_statuses(self) -> None:
        """
        A response with status 501 raises a L{BadResponse} with the agent's text. For a watch on services, 404 is an
        error too.
        """
        error = self.assertRaises(BadResponse, ChangeDetector(SERVICES).response_received, 501, 0, b"not served\n")
        self.assertEqual(str(error), "Unexpected response code: 501 (not served)")
        self.assertRaises(BadResponse, ChangeDetector(SERVICES).response_received, 404, 0, b"")

    @given(
        st.binary(max_size=30)
        | st.recursive(
            st.none() | st.booleans() | st.integers() | st.text(max_size=3),
            lambda inner: (
                st.lists(inner, max_size=3)
                | st.dictionaries(
                    st.sampled_from(["Node", "Service", "Checks", "Proxy", "Definition", "Interval"]), inner
                )
            ),
            max_leaves=8,
        ).map(lambda value: json.dumps(value).encode())
    )
    def test_anyAnswer(self, body: bytes) -> None:
        """Any body is a result or a L{BadResponse}, and the result can be rendered."""
        for values in ({"type": "service", "service": "a"}, {"type": "nodes"}, {"type": "event"}, {"type": "checks"}):
            try:
                change = ChangeDetector(parse(values)).response_received(200, 5, body)
            except BadResponse:
                continue
            assert change is not None
            render(change.data)


class EventTests(SynchronousTestCase):
    """Events: only new ones are reported."""

    def ids(self, progress: ChangeDetector, index: int, body: bytes) -> Any:
        """Return the IDs of the reported events."""
        change = progress.response_received(200, index, body)
        return None if change is None else [one["ID"] for one in change.data]

    def test_new(self) -> None:
        """
        A watch on events reports only the events after the last reported one, even if the response's index has
        decreased.
        """
        progress = ChangeDetector(EVENTS)
        self.assertEqual(self.ids(progress, 1, b"[]"), [])
        self.assertEqual(self.ids(progress, 900, events("a", "b")), ["a", "b"])
        self.assertEqual(self.ids(progress, 20, events("a", "b", "c")), ["c"])
        self.assertEqual(progress.next_params(), {"index": "20"})
        self.assertIsNone(self.ids(progress, 21, events("a", "b", "c")))

    def test_forgotten(self) -> None:
        """If the last reported event is no longer in the response, all events in it are reported."""
        progress = ChangeDetector(EVENTS, Cursor("events", "z"))
        self.assertEqual(self.ids(progress, 5, events("a")), ["a"])

    def test_again(self) -> None:
        """After a restart, only newer events are reported."""
        self.assertIsNone(self.ids(ChangeDetector(EVENTS, Cursor("events", "b")), 5, events("a", "b")))
        self.assertEqual(self.ids(ChangeDetector(EVENTS, Cursor("events", "b")), 5, events("b", "c")), ["c"])


class RenderTests(SynchronousTestCase):
    """L{render}."""

    def test_goes(self) -> None:
        """The result is one line, or indented; HTML characters are escaped."""
        self.assertEqual(render({"a": ["<&>", "é"], "b": {}}), '{"a":["\\u003c\\u0026\\u003e","é"],"b":{}}'.encode())
        self.assertEqual(render({"a": []}, indent=4), b'{\n    "a": []\n}')
        self.assertEqual(render(None), b"null")
