"""New names with a letter whose lower case depends on the version of Unicode."""

import json
from zlib import crc32

from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods import new_capitals
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import agent_flags
from txconsul.errors import InvalidRequest
from txconsul.testing import MemoryCluster

NEW = "\ua7cb"
NODE = {"Node": "n", "Address": "127.0.0.9"}
WRITES = [
    ("PUT", "catalog/register", NODE | {"Node": NEW}),
    ("PUT", "catalog/register", NODE | {"Service": {"ID": "a", "Service": NEW}}),
    ("PUT", "catalog/register", NODE | {"Service": {"ID": NEW, "Service": "a"}}),
    ("PUT", "catalog/register", NODE | {"Check": {"CheckID": NEW, "Name": "a"}}),
    ("PUT", "txn", [{"Node": {"Verb": "set", "Node": NODE | {"Node": f"t{NEW}"}}}]),
    ("PUT", "txn", [{"Service": {"Verb": "set", "Node": "n", "Service": {"ID": f"t{NEW}", "Service": "a"}}}]),
    ("PUT", "txn", [{"Check": {"Verb": "set", "Check": {"Node": "n", "CheckID": f"t{NEW}", "Name": "a"}}}]),
    ("PUT", "agent/service/register", {"ID": "b", "Name": f"b{NEW}"}),
    ("PUT", "agent/service/register", {"ID": f"c{NEW}", "Name": "c", "Check": {"TTL": "1m"}}),
    ("PUT", "agent/service/register", {"Name": "d", "Check": {"CheckID": f"d{NEW}", "TTL": "1m"}}),
    ("PUT", "agent/service/register", {"Name": "e", "Port": 1, "Connect": {"SidecarService": {"Name": f"e{NEW}"}}}),
    ("PUT", "agent/check/register", {"Name": f"f{NEW}", "TTL": "1m"}),
    ("PUT", "config", {"Kind": "service-defaults", "Name": NEW}),
    ("PUT", "connect/intentions/exact?source=a&destination=a%EA%9F%8B", {"Action": "allow"}),
    ("POST", "query", {"Name": NEW, "Service": {"Service": "a"}}),
]


class RuleTests(SynchronousTestCase):
    def test_sameAsConsul(self):
        """The capitals that this Python accepts have the lower case that Unicode 15 gives them."""
        capitals = [letter for letter in map(chr, range(0x20000)) if letter.lower() != letter]
        settled = "".join(letter + letter.lower() for letter in capitals if new_capitals._SETTLED.match(letter))
        self.assertEqual(crc32(settled.encode()), 3004135464)  # computed with Python 3.12

    def test_ordinary(self):
        """Names in other scripts, emoji, and bytes that are not UTF-8 are accepted."""
        self.assertIsNone(new_capitals.refuse_new_capitals("Größe", "İzmir", "ΟΔΟΣ", "服务", "\U0001faff", "\udcff"))

    def test_unassigned(self):
        """A character that Unicode has not assigned is refused, since a later Python may know it as a capital."""
        self.assertRaises(InvalidRequest, new_capitals.refuse_new_capitals, "a\U000e0fff")

    def test_configuration(self):
        """A node, a service and a check of the configuration each get a warning."""
        text = f'service {{ name = "s{NEW}" }}\ncheck {{ name = "c{NEW}", ttl = "1m" }}'
        flags = agent_flags(["-dev", f"-node=n{NEW}", f"-hcl={text}"])
        warnings = load_and_validate(flags, MemoryReactorClock()).warnings
        self.assertEqual(sum("U+A7CB" in warning for warning in warnings), 3)


class WriteTests(SynchronousTestCase):
    def setUp(self):
        self.server = self.enterContext(MemoryCluster())["server1"]
        self.ask("PUT", "catalog/register", NODE)

    def ask(self, method, path, body):
        return self.server.ask(method, f"/v1/{path}", json.dumps(body).encode())

    def test_refused(self):
        """Each way to add a name refuses it, and names the character."""
        self.assertEqual([write for write in WRITES if b"U+A7CB" not in self.ask(*write).body], [])

    def test_stored(self):
        """What an earlier release or Consul has stored can be written again."""
        patch = self.patch(new_capitals, "_SETTLED", new_capitals.re.compile(NEW))
        query = json.loads([self.ask(*write) for write in WRITES][-1].body)["ID"]
        patch.restore()
        again = [*WRITES[:-1], ("PUT", f"query/{query}", WRITES[-1][2])]
        self.assertEqual([write for write in again if self.ask(*write).status != 200], [])
