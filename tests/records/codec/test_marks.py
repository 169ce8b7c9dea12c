"""The effects of a field's marks on its JSON."""

from typing import Annotated

from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.duration import SECOND
from txconsul.records.base import DURATION_INPUT, HIDE_JSON, OMIT_JSON, DurationText, Record
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import AccessLogsConfig, ConnectProxyConfig, NodeService
from txconsul.records.codec.json import BadJSON, decode, decode_stored, encode, parse
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.kv.keys import DirEntry


class Inner(Record, frozen=True):
    """A nested record."""

    name: str = ""


class Marked(Record, frozen=True):
    """A field for each mark."""

    hidden: Annotated[str, HIDE_JSON] = ""
    part: Annotated[Inner, OMIT_JSON] = Inner()
    always: Inner = Inner()
    text: DurationText = 0
    number: Annotated[int, DURATION_INPUT] = 0


class MarkTests(SynchronousTestCase):
    """Hidden, omitted and duration fields."""

    def test_writing(self) -> None:
        """
        A hidden field is never written, an omitempty one not with its zero value; a duration is a text or a number.
        """
        zero = {"Always": {"Name": ""}, "Text": "0s", "Number": 0}
        self.assertEqual(parse(encode(Marked(hidden="x"))), zero)
        full = Marked(part=Inner(name="a"), text=90 * SECOND, number=SECOND)
        expected = {"Part": {"Name": "a"}, "Always": {"Name": ""}, "Text": "1m30s", "Number": SECOND}
        self.assertEqual(parse(encode(full)), expected)

    def test_reading(self) -> None:
        """
        A hidden field is ignored in input. A duration may be a text or a number of nanoseconds, but an invalid text or
        a number between zero and a millisecond is refused.
        """
        read = decode(Marked, b'{"Hidden": "x", "Text": "1s", "Number": "2s"}')
        self.assertEqual(read, Marked(text=SECOND, number=2 * SECOND))
        self.assertEqual(decode(Marked, b'{"text": 5000000, "number": 0}'), Marked(text=5_000_000, number=0))
        for body in (b'{"Text": "soon"}', b'{"Text": 5}', b'{"Number": 999999}'):
            self.assertRaises(BadJSON, decode, Marked, body)

    def test_stored(self) -> None:
        """C{decode_stored} accepts durations of a few nanoseconds, which are refused in new input."""
        old = Marked(text=5, number=6)
        self.assertEqual(decode_stored(Marked, encode(old)), old)

    def test_records(self) -> None:
        """The store's records have the same JSON as Consul's."""
        self.assertEqual(
            parse(encode(DirEntry(key=b"a\xc3\xbc", value=b"1"))),
            {"LockIndex": 0, "Key": "aü", "Flags": 0, "Value": "MQ==", "CreateIndex": 0, "ModifyIndex": 0},
        )
        self.assertNotIn("Partition", parse(encode(Node(node="n"))))
        check = HealthCheck(definition=HealthCheckDefinition(interval=10 * SECOND, h2_ping="x", ttl=SECOND))
        self.assertEqual(parse(encode(check))["Definition"], {"Interval": "10s", "H2PING": "x", "TTL": SECOND})
        service = parse(encode(NodeService(id="a", service="a", locally_registered_as_sidecar=True)))
        self.assertEqual(service["Proxy"], {"Mode": "", "MeshGateway": {}, "Expose": {}})
        self.assertNotIn("LocallyRegisteredAsSidecar", service)
        logs = ConnectProxyConfig(access_logs=AccessLogsConfig(json_format="{}"))
        self.assertEqual(parse(encode(logs))["AccessLogs"], {"JSONFormat": "{}"})
