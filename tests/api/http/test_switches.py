"""A switch of a write that is set to false does no more than a missing one."""

from itertools import product
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from http_reference.parameters import PARAMETERS
from tests import slow
from tests.api.http.asking import settings
from tests.api.http.route_samples import SAMPLES, path
from tests.api.http.sample_server import SECURED_SAMPLES
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.net.http_server.request import Request
from txconsul.records.codec import json

#: The reference has every parameter that a route reads.
SWITCHES = [name for name, (schema, _) in PARAMETERS.items() if schema["type"] == "boolean"]
WRITES = [sample for sample in (*SAMPLES, *SECURED_SAMPLES) if sample.method not in ("GET", "PATCH")]
#: Where the presence of a switch counts, and why that does no more.
PRESENCE_COUNTS = {
    ("snapshot", "stale"): "the servers refuse such a restore",
    **dict.fromkeys(
        product(("txn", "discovery-chain/web", "session/renew/$ID"), ("cached", "consistent", "stale")),
        "these are options of a read",
    ),
}


@slow
class FalseSwitchTests(SynchronousTestCase):
    """Each write is sent with each switch of the API."""

    def setUp(self):
        self.door = Mock()
        self.door.call.side_effect = lambda *arguments: Deferred()
        self.api = APIDispatcher(self.door, settings(kv_max_value_size=1 << 20), ROUTES_WITH_ACL)

    def calls(self, sample, query):
        """Return the methods and records that a write calls, with C{query} before its other parameters."""
        route, _, own = path(sample.target).partition("?")
        name = query.partition("=")[0]
        others = [each for each in own.split("&") if each.partition("=")[0] != name]
        target = f"{route}?{'&'.join([query if '=' in query else '', *others])}"
        body = json.encode(sample.body) if isinstance(sample.body, dict | list) else b""
        self.door.call.reset_mock()
        self.api(Request(sample.method.encode(), target.encode(), {}, "127.0.0.1:1", body=body))
        return [(call.args[0], repr(call.args[1]).partition("archive=")[0]) for call in self.door.call.call_args_list]

    def test_everyRoute(self):
        """The samples have every method of a route that is not C{GET}."""
        sampled = {(self.api.path_of(path(sample.target).encode()), sample.method) for sample in WRITES}
        declared = {(route.path.decode(), verb) for route in ROUTES_WITH_ACL for verb in route.methods}
        self.assertEqual({pair for pair in declared if pair[1] not in ("GET", "*")} - sampled, set())

    def test_noMore(self):
        """With a switch set to false, a write calls what it calls without the switch, or nothing."""
        differing = set()
        for sample in WRITES:
            for name in SWITCHES:
                if name == "enable":  # it is required, and false ends a maintenance
                    continue
                without = self.calls(sample, name)
                for value in ("false", "False", "0"):
                    if self.calls(sample, f"{name}={value}") not in ([], without):
                        differing.add((sample.target, name))
        self.assertEqual(sorted(differing), sorted(PRESENCE_COUNTS))
