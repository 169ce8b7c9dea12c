"""Long names and values in config entries. Entries are decoded and validated before their tokens are checked."""

from sys import getrefcount

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.extensions.versions import satisfies
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec import json
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.codec.gohash import go_hash
from txconsul.records.config_entry import resolver
from txconsul.records.weak_decode import BadValue

LONG = "k" * 10_000
#: A pattern that backtracks needs hours for each of these.
MALFORMED_VERSIONS = ("1" * 1_000_000 + "!", " " * 1_000_000 + "!")


class LongTextTests(SynchronousTestCase):
    """The work and the memory for an entry are proportional to its size."""

    def test_versionInEntry(self) -> None:
        """A long malformed constraint is refused."""
        for text in MALFORMED_VERSIONS:
            found = problem("service-defaults", EnvoyExtensions=[{"Name": "builtin/lua", "EnvoyVersion": text}])
            self.assertIn("Malformed constraint", found[:100])

    def test_versionAtProxy(self) -> None:
        """A long malformed version constraint is refused when the configuration of a proxy is built."""
        for text in MALFORMED_VERSIONS:
            self.assertRaises(BadSetting, satisfies, "1.30.0", text)

    def test_keyInErrors(self) -> None:
        """The error for an invalid value below a key of 10,000 characters stays shorter than 1,000 characters."""
        for failover in ({"Datacenters": [[], []]}, {"a": 1, "b": 2}):
            error = self.assertRaises(BadValue, entry_from, {"Kind": "service-resolver", "Failover": {LONG: failover}})
            self.assertLess(len(str(error)), 1000)

    def test_keyInJSONPaths(self) -> None:
        """A JSON decoding error for a value below a key of 10,000 characters stays shorter than 1,000 characters."""
        for config in ({LONG: 10**400}, {"a": {LONG: 10**400}}):
            error = self.assertRaises(json.BadJSON, json.from_json, NodeService, {"Proxy": {"Config": config}})
            self.assertLess(len(str(error)), 1000)

    def test_nameOfResolver(self) -> None:
        """
        Validating a resolver with valid failover targets never calls C{quote} on the resolver's name, which may be
        long.
        """
        quoted: list[str] = []
        self.patch(resolver, "quote", quoted.append)
        self.assertEqual(problem("service-resolver", Name="web", Failover={"*": {"Targets": [{}, {}]}}), "")
        self.assertNotIn("web", quoted)

    def test_subsetsInSteps(self) -> None:
        """Each filter of a resolver is parsed in a step of its own."""
        subsets = {name: {"Filter": "a == b"} for name in "abc"}
        entry = entry_from({"Kind": "service-resolver", "Name": "web", "Subsets": subsets})
        self.assertGreaterEqual(len([*entry.validate_in_steps()]), 3)

    def test_hashKeepsNoText(self) -> None:
        """No long value or key stays in memory because it was hashed."""
        entry = entry_from({"Kind": "proxy-defaults", "Mode": LONG, "Config": {LONG: {LONG: 1}}})
        before = getrefcount(LONG)
        go_hash(entry)
        self.assertEqual(getrefcount(LONG), before)
