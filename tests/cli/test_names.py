"""Names with slashes, dots, spaces and percent signs lead to exactly the named object."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.served import ServedAgent
from txconsul.records.kv.keys import DirEntry, KVSRequest

#: Each key is next to another one with which it must not be confused.
KEYS = ["a/b", "a//b", "a b", "a+b", "a%20b", "a%2Fb", "a%2F%2Fb", "100%", "a?b", "a#b", "a;b", "é", "a/", "a//", "a"]
#: Other texts that can be an id, because ids are sent in a body.
IDS = [
    *KEYS,
    "/a/b",
    "..",
    ".",
    "../b",
    "a/../b",
    "a/./b",
    "a\tb",
    "a\nb",
    "a\u2028b",
    "a\u00a0b",
    "register/a",
    "\x7f",
]


class NamesTestCase(SynchronousTestCase):
    """A test with an agent that answers commands."""

    def setUp(self) -> None:
        """Start an agent without data."""
        self.agent = ServedAgent()
        self.addCleanup(self.agent.stop)

    def done(self, *words: str, stdin: bytes = b"") -> bytes:
        """The output of a command that must succeed."""
        outcome = self.agent.run(*words, stdin=stdin)
        self.assertEqual((outcome.status, outcome.err), (0, ""), words)
        return outcome.out


class KeyTests(NamesTestCase):
    """Keys."""

    def keys(self) -> list[str]:
        """All keys."""
        found: list[str] = self.agent.asking.get("/v1/kv/?keys")
        return found

    def test_eachItsOwn(self) -> None:
        """
        Keys that differ only in slashes, spaces or escapes are each written, read and deleted without affecting the
        others.
        """
        for key in KEYS:
            self.done("kv", "put", key, f"of {key}")
        self.assertEqual(sorted(self.keys()), sorted(KEYS))
        for key in KEYS:
            self.assertEqual(self.done("kv", "get", key), f"of {key}\n".encode())
        left = sorted(KEYS)
        for key in KEYS:
            self.done("kv", "delete", key)
            left.remove(key)
            self.assertEqual(sorted(self.agent.asking.get("/v1/kv/?keys")), left)

    def test_prefixes(self) -> None:
        """A prefix may have an empty segment."""
        for key in ("a/b", "a//b", "a//c"):
            self.done("kv", "put", key, "x")
        self.assertEqual(self.done("kv", "get", "-keys", "-separator=", "a//"), b"a//b\na//c\n")
        self.done("kv", "delete", "-recurse", "a//")
        self.assertEqual(self.keys(), ["a/b"])

    def test_exported(self) -> None:
        """An export and its import give the same keys."""
        for key in KEYS:
            self.done("kv", "put", key, key)
        exported = self.done("kv", "export")
        other = ServedAgent()
        self.addCleanup(other.stop)
        self.assertEqual(other.run("kv", "import", "-", stdin=exported).status, 0)
        self.assertEqual(other.run("kv", "export").out, exported)

    def test_unprintable(self) -> None:
        """A key that cannot be printed is refused. If it exists all the same, it can be deleted."""
        refused = self.agent.run("kv", "put", "a\tb", "x")
        self.assertEqual(refused.status, 1)
        self.assertIn("cannot be printed", refused.err)
        self.agent.asking.served.call("KVS.Apply", KVSRequest(op="set", dir_ent=DirEntry(key=b"a\tb")))
        self.assertEqual(self.keys(), ["a\tb"])
        self.done("kv", "delete", "a\tb")
        self.assertEqual(self.keys(), [])


class ServiceTests(NamesTestCase):
    """Services and checks of the agent."""

    def test_deregistered(self) -> None:
        """A service with any ID is found and deregistered, and no other one."""
        for id in IDS:
            body = json.dumps({"ID": id, "Name": "web"}).encode()
            self.assertEqual(self.agent.asking.ask("PUT", "/v1/agent/service/register", body).status, 200, id)
        left = set(IDS)
        for id in IDS:
            self.done("maint", "-enable", f"-service={id}")
            self.done("services", "deregister", f"-id={id}")
            left.remove(id)
            self.assertEqual(set(self.agent.asking.get("/v1/agent/services")), left)
            self.assertEqual(self.agent.asking.get("/v1/agent/checks"), {})

    def test_unknown(self) -> None:
        """
        C{services deregister} with an ID that differs from a service's only in slashes or dot segments fails, and the
        service stays.
        """
        body = json.dumps({"ID": "A/B", "Name": "web"}).encode()
        self.agent.asking.ask("PUT", "/v1/agent/service/register", body)
        for id in ("A//B", "A/./B", "A/C/../B", "/A/B", "A/B/"):
            outcome = self.agent.run("services", "deregister", f"-id={id}")
            self.assertEqual(outcome.status, 1, id)
            self.assertIn("Unknown service ID", outcome.err)
        self.assertEqual(list(self.agent.asking.get("/v1/agent/services")), ["A/B"])
