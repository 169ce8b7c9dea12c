"""Long replies are encoded and decoded in steps, and have the same value afterwards."""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.rpc.long_values import CROWDED, ENTRIES, INSTANCES, SERVICES, VALUES
from txconsul.api.methods.ui import node_rows
from txconsul.api.rpc import config_entry_bodies, replies
from txconsul.api.rpc.bodies import EmptyReply, LongReplyForm, RawReply, ValueReply
from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.api.rpc.methods import CALLED, SERVED
from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.ui import InstanceDump, NodeInfo


class LongReplyTests(SynchronousTestCase):
    """The forms of replies."""

    def encoded(self, form: Any, value: Any) -> bytes:
        """The body, of which no piece is more than a third."""
        body: Iterator[bytes] = form.encode(ReadResponse(7, value, 0.5, True, hidden=True), None)
        self.assertNotIsInstance(body, bytes)
        pieces = [*body]
        self.assertLess(max(map(len, pieces)), sum(map(len, pieces)) / 3)
        return b"".join(pieces)

    def decoded(self, form: Any, body: bytes) -> Any:
        """The value of a body, which takes a step for every 20 KB at least. A damaged one is refused."""
        self.assertGreater(len([*form.decode_in_steps(body)]), len(body) // 20_000)
        self.assertRaises(BadMessage, finish, form.decode_in_steps(body[:-1]))
        self.assertRaises(BadMessage, finish, form.decode_in_steps(body + b"\xc0"))
        answer = finish(form.decode_in_steps(body))
        self.assertEqual((answer.index, answer.last_contact, answer.known_leader, answer.hidden), (7, 0.5, True, True))
        return answer.value

    @slow
    def test_values(self) -> None:
        """
        Each long reply in C{VALUES} is encoded in pieces, and gives the original value whether it is decoded in steps
        or at once.
        """
        for method, value in VALUES.items():
            form = SERVED[method].reply
            body = self.encoded(form, value)
            self.assertTrue(self.decoded(form, body) == value == form.decode(body, None).value, method)

    def test_uiNodes(self) -> None:
        """
        A node dump in which one node is very large is still encoded in small pieces, and decoded to the same nodes.
        """
        infos = [NodeInfo(node="first"), CROWDED, NodeInfo(node="third")]
        rows = self.decoded(replies.NODE_DUMP, self.encoded(replies.NODE_DUMP, node_rows(infos)))
        self.assertEqual([row.record for row in rows], infos)

    def test_uiServices(self) -> None:
        """
        A long service dump, decoded in steps as the UI's list, gives one row for each service with its number of
        instances.
        """
        rows = self.decoded(replies.UI_SERVICES, self.encoded(replies.SERVICE_DUMP, InstanceDump(nodes=INSTANCES)))
        self.assertEqual([(row.name, row.record.instance_count) for row in rows], [(name, 1) for name in SERVICES])

    def test_shortEntries(self) -> None:
        """
        A list of 30 config entries that is encoded in steps uses msgpack's 16-bit string type, and is decoded to the
        same entries.
        """
        form = config_entry_bodies.ENTRIES
        body = b"".join(form.encode(ReadResponse(7, ENTRIES[:30]), None))  # type: ignore[arg-type]
        self.assertEqual((body[0], form.decode(body, None).value), (0xDA, ENTRIES[:30]))

    def test_everyMethod(self) -> None:
        """
        Every RPC method has a reply form that is empty, a single value, or works in steps, except the two named methods
        for config entries.
        """
        at_once = {
            name for name, row in CALLED.items() if not isinstance(row.reply, LongReplyForm | EmptyReply | ValueReply)
        }
        self.assertEqual(at_once, {"ConfigEntry.Get", "ConfigEntry.ResolveServiceConfig"})

    def test_relayed(self) -> None:
        """A long reply of another server is passed on in pieces."""
        body = bytes(range(256)) * 1000
        door: Any = SimpleNamespace(call=lambda method, request, context: RawReply(memoryview(body)))  # type: ignore[arg-type]
        pieces = [*RPCEndpoint(door).serve("KVS.List", b"\x80")]  # type: ignore[misc]
        self.assertEqual((len(pieces), {*map(type, pieces)}, b"".join(pieces)), (4, {bytes}, body))
