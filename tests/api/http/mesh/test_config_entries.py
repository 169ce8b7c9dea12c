"""C{/v1/config}: configuration entries over HTTP, and blocking queries for them."""

import json
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.api.http.mesh.config_entries import decode_entry
from txconsul.basics.steps import finish
from txconsul.records.weak_decode import STEP_ELEMENTS
from txconsul.system.scheduling.time_slices import TimeSlicer

WEB = {"Kind": "service-defaults", "Name": "web", "Protocol": "http"}


class ConfigTests(SynchronousTestCase):
    """Requests to one agent."""

    def setUp(self) -> None:
        self.asking = Asking()

    def put(self, entry: Any, query: str = "") -> tuple[int, str]:
        """Status and text of a change."""
        return self.ask("PUT", f"/v1/config{query}", json.dumps(entry).encode())

    def ask(self, method: str, path: str, body: bytes = b"") -> tuple[int, str]:
        """Status and text of an answer."""
        answer = self.asking.ask(method, path, body)
        return answer.status, answer.body.decode()

    def test_writtenAndRead(self) -> None:
        """An entry can be read after a write. Writing it again changes nothing."""
        self.assertEqual(self.put(WEB), (200, "true"))
        shown = self.asking.get("/v1/config/service-defaults/web")
        self.assertEqual((shown["Name"], shown["Protocol"], shown["Expose"]), ("web", "http", {}))
        self.assertEqual(self.put(WEB), (200, "true"))
        self.assertEqual(self.asking.get("/v1/config/service-defaults"), [shown])

    def test_comparing(self) -> None:
        """With C{?cas}, the answer is whether the index matched."""
        self.put(WEB)
        index = self.asking.get("/v1/config/service-defaults/web")["ModifyIndex"]
        other = WEB | {"Protocol": "tcp"}
        self.assertEqual(self.put(other, "?cas=7"), (200, "false"))
        self.assertEqual(self.put(other, f"?cas={index}"), (200, "true"))
        self.assertEqual(self.ask("DELETE", "/v1/config/service-defaults/web?cas=7"), (200, "false"))
        self.assertEqual(self.ask("DELETE", "/v1/config/service-defaults/web"), (200, "{}"))
        self.assertEqual(self.put(WEB, "?cas=x"), (500, 'strconv.ParseUint: parsing "x": invalid syntax'))

    def test_longEntry(self) -> None:
        """A long entry is read in slices; a mistake in it is reported as in a short one."""
        served = self.asking.served
        self.asking.api.do_long = TimeSlicer(served.clock, 0.0, 0.001).result
        sources = [{"Name": f"s{number}", "Action": "allow"} for number in range(3 * STEP_ELEMENTS)]
        for more, status, text in (([], 200, b"true"), ([3], 400, b"Request decoding failed: 1 error(s)")):
            entry = {"Kind": "service-intentions", "Name": "web", "Sources": [*sources, *more]}
            answer: Any = self.asking.raw("PUT", "/v1/config", json.dumps(entry).encode())
            served.clock.pump([0.001] * 3)
            self.assertNoResult(answer)
            served.clock.pump([0.001] * (10 + len(sources)))  # the search for warnings has a step for each
            found = self.successResultOf(answer)
            self.assertEqual((found.status, found.body[: len(text)]), (status, text))

    def test_refused(self) -> None:
        """
        A config entry that cannot be decoded gets 400, one that only the controller may write gets 403, and one that
        fails validation gets 500. Each response has the reason.
        """
        for body, status, text in (
            (b"", 400, "Request decoding failed: EOF"),
            (b"[]", 400, "Request decoding failed: '' expected a map, got 'slice'"),
            (b'{"Kind": "mystery"}', 400, "Request decoding failed: invalid config entry kind: mystery"),
            (
                b'{"Kind": "mesh", "A": 1%b}' % (b"0" * 400),
                400,
                "Request decoding failed: json: cannot unmarshal number into Go value of type float64",
            ),
            (b'{"Kind": "service-defaults"}', 500, "Name is required"),
            (b'{"Kind": "bound-api-gateway", "Name": "g"}', 403, "Permission denied: only writeable by controller"),
            (
                b'{"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}',
                500,
                'discovery chain "web" uses a protocol "tcp"'
                " that does not permit advanced routing or splitting behavior",
            ),
        ):
            self.assertEqual(self.ask("PUT", "/v1/config", body), (status, text))

    def test_nullTime(self) -> None:
        """A C{LastTransitionTime} of C{[null]} is decoded as C{None}."""
        body = b'{"Kind": "tcp-route", "Status": {"Conditions": [{"LastTransitionTime": [null]}]}}'
        self.assertIsNone(finish(decode_entry(body)).status.conditions[0].last_transition_time)

    def test_missing(self) -> None:
        """A missing entry is not found. An invalid kind is an error."""
        missing = 'Config entry not found for "service-defaults" / "web"'
        self.assertEqual(self.ask("GET", "/v1/config/service-defaults/web"), (404, missing))
        for path in ("/v1/config/mystery", "/v1/config/mystery/x"):
            self.assertEqual(self.ask("GET", path), (500, "invalid config entry kind: mystery"))
        self.assertEqual(self.ask("DELETE", "/v1/config/mesh"), (404, "Must provide both a kind and name to delete"))

    def test_filter(self) -> None:
        """A list of C{service-defaults} entries can be filtered. A filter for C{mesh} entries gets 500."""
        self.put(WEB)
        self.put(WEB | {"Name": "api", "Protocol": "tcp"})
        found = self.asking.get("/v1/config/service-defaults?filter=Protocol==tcp")
        self.assertEqual([entry["Name"] for entry in found], ["api"])
        self.assertEqual(
            self.ask("GET", "/v1/config/mesh?filter=a==b"),
            (500, "filtering not supported for config entry kind=mesh"),
        )

    def test_waiting(self) -> None:
        """A blocking query for one entry is not answered by changes of others."""
        self.put(WEB)
        index = self.asking.get("/v1/config/service-defaults/web")["ModifyIndex"]
        waiting: Deferred[Any] = self.asking.raw("GET", f"/v1/config/service-defaults/web?index={index}&wait=1m")
        self.put(WEB | {"Name": "api"})
        self.assertNoResult(waiting)
        self.put(WEB | {"Protocol": "grpc"})
        self.assertEqual(json.loads(self.successResultOf(waiting).body)["Protocol"], "grpc")

    def test_exported(self) -> None:
        """If all services are exported, each is listed, with its peers."""
        self.asking.ask(
            "PUT", "/v1/catalog/register", b'{"Node": "n", "Address": "1.1.1.1", "Service": {"Service": "web"}}'
        )
        everything = {"Name": "*", "Consumers": [{"Peer": "west"}]}
        db = {"Name": "db", "Consumers": [{"Peer": "east"}, {"Partition": "p"}]}
        web = {"Name": "web", "Consumers": [{"Peer": "east"}]}
        self.put({"Kind": "exported-services", "Name": "default", "Services": [everything, db, web]})
        self.assertEqual(
            self.asking.get("/v1/exported-services"),
            [
                {"Service": "db", "Consumers": {"Peers": ["east"]}},
                {"Service": "web", "Consumers": {"Peers": ["east", "west"]}},
            ],
        )
