"""
Today's server starts on the data of servers of 0.9.0 that one request had stopped or stalled.

Each server got the key C{before}, the node C{host}, and then the requests that its test describes.
"""

from tests.real.process import ProcessTestCase
from tests.released.releases import DATA, unpack


class StoppedServerTests(ProcessTestCase):
    def start_on(self, name):
        """Start on a recorded directory. The server must have the earlier key, accept a write, and save a snapshot."""
        unpack(DATA / "stopped-0.9.0.tar.gz", self.directory, only=(f"{name}/",))
        self.data = self.directory / name
        self.started(acl={"enabled": True, "tokens": {"default": "root"}}, server_rejoin_age_max="876000h")
        self.put("after", "2")
        self.assertEqual((self.value("before"), self.ask("GET", "/v1/snapshot").status), (b"1", 200))

    def read(self, path):
        return self.ask("GET", f"/v1/{path}").json()

    def test_spellings(self):
        """A session that names its check in two spellings is destroyed."""
        self.start_on("spellings")
        self.assertEqual(self.read("session/list"), [])

    def test_kind(self):
        """A native service of the kind C{connect-enabled} is deregistered."""
        self.start_on("kind")
        self.assertEqual(self.read("catalog/node/host")["Services"], {})

    def test_number(self):
        """A query template with a number out of range is refused."""
        self.start_on("number")
        self.assertEqual(self.read("query"), [])

    def test_formula(self):
        """A query template with 600 operators is stored."""
        self.start_on("formula")
        self.assertEqual(len(self.read("query")), 1)

    def test_regexp(self):
        """A query template with a long name and a class of 20,000 characters is stored."""
        self.start_on("regexp")
        self.assertEqual(len(self.read("query")), 1)

    def test_tree(self):
        """A refused transaction that replaces a large tree changes nothing."""
        self.start_on("tree")
        self.assertEqual({*self.read("kv/shop/?keys")}, {f"shop/{number}" for number in range(6000)})

    def test_chain(self):
        """A chain of 600 sessions ends with its first one."""
        self.start_on("chain")
        self.assertEqual(self.read("session/list"), [])

    def test_longList(self):
        """A policy with a very long list is loaded from the snapshot."""
        self.start_on("long_list")
        self.assertEqual(len(self.read("acl/policy/name/wide")["Datacenters"]), 140_000)

    def test_lockIndex(self):
        """A key with the highest lock index is locked."""
        self.start_on("lock_index")
        self.assertEqual([(key["LockIndex"], "Session" in key) for key in self.read("kv/a")], [(0, True)])
