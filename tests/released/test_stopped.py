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
        """
        A server starts on a log that destroys a session which names its check in two spellings, and the session is
        gone.
        """
        self.start_on("spellings")
        self.assertEqual(self.read("session/list"), [])

    def test_kind(self):
        """
        A server starts on a log that deregisters a native service of the kind C{connect-enabled}, and the service is
        gone.
        """
        self.start_on("kind")
        self.assertEqual(self.read("catalog/node/host")["Services"], {})

    def test_number(self):
        """A server starts on a log with a query template whose number is out of range, and does not store the query."""
        self.start_on("number")
        self.assertEqual(self.read("query"), [])

    def test_formula(self):
        """A server starts on a log with a query template of 600 operators, and stores the query."""
        self.start_on("formula")
        self.assertEqual(len(self.read("query")), 1)

    def test_regexp(self):
        """
        A server starts on a log with a query template that has a long name and a class of 20,000 characters, and stores
        the query.
        """
        self.start_on("regexp")
        self.assertEqual(len(self.read("query")), 1)

    def test_tree(self):
        """
        A server starts on a log with a refused transaction that would replace a tree of 6,000 keys, and still has all
        those keys.
        """
        self.start_on("tree")
        self.assertEqual({*self.read("kv/shop/?keys")}, {f"shop/{number}" for number in range(6000)})

    def test_chain(self):
        """A server starts on a log that ends the first of a chain of 600 sessions, and none of them remains."""
        self.start_on("chain")
        self.assertEqual(self.read("session/list"), [])

    def test_longList(self):
        """A policy with a very long list is loaded from the snapshot."""
        self.start_on("long_list")
        self.assertEqual(len(self.read("acl/policy/name/wide")["Datacenters"]), 140_000)

    def test_lockIndex(self):
        """
        A server starts on a log that locks a key with the highest lock index. The key is locked, and its lock index is
        0.
        """
        self.start_on("lock_index")
        self.assertEqual([(key["LockIndex"], "Session" in key) for key in self.read("kv/a")], [(0, True)])
