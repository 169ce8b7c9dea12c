"""The stored user events of an agent: which are for it, and which are invalid."""

import contextlib
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.vectors import load
from txconsul.agent.pools.recent_user_events import EVENTS_MAX, BadEvent, UserEvents, matches_filters, read_event
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.gomsgpack import encode, encode_new_spec, pack
from txconsul.records.event import EventPayload, UserEvent

ID = "00000000-1111-2222-3333-4444444444"
SERVICES = {
    "web-1": NodeService(id="web-1", service="shop", tags=("blue", "v2")),
    "db": NodeService(id="db", service="db"),
}


def payload(number: int = 0, **fields: Any) -> bytes:
    """Return an event's payload."""
    return encode(EventPayload(**{"id": f"{ID}{number:02x}", "name": "deploy", "version": 1, **fields}))


class ReadingTests(SynchronousTestCase):
    """Payloads in Consul's format."""

    def test_vectors(self) -> None:
        """Consul's payloads are decoded and encoded to the same bytes."""
        for vector in load("consul_user_event"):
            raw, shown = bytes.fromhex(vector["hex"]), vector["decoded"]
            event = read_event(raw, 7)
            self.assertEqual((event.id, event.name, event.version, event.l_time), (shown["ID"], shown["n"], 1, 7))
            self.assertEqual(event.payload, bytes.fromhex(shown["p"]["hex"]) if "p" in shown else None)
            self.assertEqual(
                (event.node_filter, event.service_filter, event.tag_filter),
                tuple(shown.get(name, "") for name in ("nf", "sf", "tf")),
            )
            fields = {name: getattr(event, name) for name in EventPayload.__struct_fields__}
            self.assertEqual(encode(EventPayload(**fields)), raw)

    def test_captured(self) -> None:
        """Payloads of real agents are decoded and encoded to the same bytes."""
        seen = 0
        for vector in load("rpc_captured"):
            if vector["name"].startswith("rpc-Internal.EventFire") and vector["name"].endswith("request"):
                raw = bytes.fromhex(vector["decoded"]["body"]["Payload"]["hex"])
                event = read_event(raw, 1)
                self.assertEqual(event.name, vector["decoded"]["body"]["Name"])
                fields = {name: getattr(event, name) for name in EventPayload.__struct_fields__}
                self.assertEqual(encode_new_spec(EventPayload(**fields)), raw)
                seen += 1
        self.assertGreater(seen, 1)

    def test_noUUID(self) -> None:
        """
        An event without a valid UUID is refused, since no index can be computed from it; Consul fails when it is
        listed.
        """
        for id in ("", "x", ID, f"{ID}zz", f"{{{ID}00}}", f"{ID}00".replace("-", ""), f"urn:uuid:{ID}00", f"{ID}00 "):
            self.assertRaises(BadEvent, read_event, payload(id=id), 1)
        self.assertEqual(read_event(payload(id="ABCDEF00-0000-0000-0000-000000000000"), 1).id[:6], "ABCDEF")

    @slow
    @given(
        st.binary(max_size=80)
        | st.builds(
            lambda raw, at, byte: raw[:at] + bytes([byte]) + raw[at + 1 :],
            st.just(payload(payload=b"abc", node_filter="^n", tag_filter="t")),
            st.integers(0, 90),
            st.integers(0, 255),
        )
        | st.dictionaries(
            st.sampled_from(["ID", "n", "p", "nf", "sf", "tf", "v"]),
            st.none()
            | st.booleans()
            | st.integers(-5, 5)
            | st.text(max_size=4)
            | st.lists(st.integers(0, 9), max_size=2),
        ).map(pack)
    )
    def test_anything(self, raw: bytes) -> None:
        """
        For any bytes, L{read_event} returns an event or raises L{BadEvent}, and receiving them from the pool raises
        nothing.
        """
        with contextlib.suppress(BadEvent):
            self.assertIsInstance(read_event(raw, 1), UserEvent)
        UserEvents("n1", lambda: SERVICES, str).receive("consul:event:x", raw, 1)


class MeaningTests(SynchronousTestCase):
    """Filters: patterns that match anywhere in the text."""

    def test_filters(self) -> None:
        """
        An event matches if its node filter matches the node's name, its service filter a service's ID, and its tag
        filter a tag of that same service. An empty filter matches everything.
        """
        for node, service, tag, meant in (
            ("", "", "", True),
            ("n1", "", "", True),
            ("^n.$", "", "", True),
            ("n2", "", "", False),
            ("", "eb", "", True),
            ("", "shop", "", False),
            ("", "web", "^bl", True),
            ("", "web", "green", False),
            ("", "db", "blue", False),
            ("", ".", "v2", True),
            ("n2", "web", "", False),
        ):
            event = UserEvent(node_filter=node, service_filter=service, tag_filter=tag)
            self.assertEqual(matches_filters(event, "n1", SERVICES), meant, (node, service, tag))


class HoldingTests(SynchronousTestCase):
    """Storing events of the pool."""

    def setUp(self) -> None:
        self.events = UserEvents("n1", lambda: SERVICES, lambda: f"{ID}00")

    def receive(self, number: int = 0, **fields: Any) -> None:
        """Receive an event from the pool."""
        self.events.receive("consul:event:deploy", payload(number, **fields), number + 1)

    def test_lastOnes(self) -> None:
        """The last 256 events are stored in order, and can be selected by name."""
        for number in range(EVENTS_MAX + 3):
            self.events.receive("consul:event:x", payload(number & 0xFF, name=f"e{number}"), number)
        held = self.events.recent()
        self.assertEqual((len(held), held[0].name, held[-1].name), (256, "e3", "e258"))
        self.assertEqual([one.l_time for one in self.events.recent("e5")], [5])
        self.assertEqual(self.events.recent("none"), [])

    def test_others(self) -> None:
        """Events for other agents, malformed ones, internal ones and commands are not stored."""
        self.receive(node_filter="other")
        self.receive(node_filter="(")
        self.receive(service_filter="(a+)+$[")
        self.events.receive("consul:event:x", b"\x00", 1)
        self.events.receive("event:x", payload(), 1)
        self.events.receive("consul:other", payload(), 1)
        self.receive(name="_rexec")
        self.assertEqual(self.events.recent(), [])

    def test_commands(self) -> None:
        """Only remote execution events are passed to their handler."""
        received: list[UserEvent] = []
        self.events = UserEvents("n1", lambda: SERVICES, str, run_command=received.append)
        self.receive(1, name="_rexec", payload=b"{}")
        self.receive(2, name="_rexec", node_filter="other")
        self.receive(3)
        self.assertEqual([one.payload for one in received], [b"{}"])
        self.assertEqual([one.name for one in self.events.recent()], ["deploy"])

    def test_newerVersion(self) -> None:
        """An event with a newer version is still stored."""
        self.receive(version=2)
        self.assertEqual([one.version for one in self.events.recent()], [2])

    def test_newLeader(self) -> None:
        """The event for a new leader is passed to its handler, and not stored."""
        received: list[str] = []
        self.events = UserEvents("n1", lambda: SERVICES, str, new_leader=lambda: received.append("led"))
        self.events.receive("consul:new-leader", b"s1", 1)
        self.assertEqual((received, self.events.recent()), (["led"], []))

    def test_watching(self) -> None:
        """A watch is woken by each stored event, until it ends."""
        woken: list[str] = []
        stop = self.events.watch(lambda: woken.append("a"))
        self.events.watch(lambda: (woken.append("b"), stop()))
        self.receive(1)
        self.receive(2, node_filter="other")
        self.receive(3)
        self.assertEqual(woken, ["a", "b", "b"])
        stop()
