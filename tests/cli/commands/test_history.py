"""C{txconsul history}, and C{kv restore} from the history."""

import json
import re
import shlex
import time
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path

from tests.agent.cluster.histories import EVENTS, HistoryTestCase, defaults, intentions
from tests.cli.invoking import FakeAgent, invoke
from txconsul.cli.api_client import APIResponse
from txconsul.testing.memory_agent import BEGAN_UTC


class ListingTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0, kv_events=EVENTS)

    def test_differences(self):
        """The list of one object has the author and the differences of each change."""
        deploy, accessor = self.admin("deploy")
        self.write("config", intentions("db", web="deny", api="allow"))
        self.write("config", intentions("db", web="allow", api="allow"), deploy)
        header, row, *lines = self.command(0, "history", "-limit=1", "intention", "db").splitlines()
        self.assertEqual(header.split(), ["Index", "Time", "Author", "Action", "Name"])
        self.assertEqual(row.split()[2:], ["deploy", f"({accessor[:8]})", "update", "web", "=>", "db"])
        self.assertEqual(
            lines, ["    - web: deny", "    + web: allow", "There are more than 1 changes. -limit=0 shows all."]
        )

    def test_source(self):
        """C{-source} lists only the changes of intentions for that source."""
        self.write("config", intentions("db", web="deny"))
        self.write("config", intentions("db", web="deny", cron="allow"))
        rows = json.loads(self.command(0, "history", "-format=json", "-source=web"))
        self.assertEqual([row["Action"] for row in rows], ["create"])

    def test_newIntention(self):
        """The table calls a further intention of a destination created."""
        self.write("config", intentions("db", web="deny"))
        self.write("config", intentions("db", web="deny", cron="allow"))
        self.assertIn("create  cron => db", self.command(0, "history", "intention"))

    def test_manySources(self):
        """The table names a few sources of a change, and counts the others."""
        self.write("config", intentions("db", **{f"s{number}": "allow" for number in range(120)}))
        self.assertIn("s0, s1, s2 and 117 more => db", self.command(0, "history", "intention"))

    def test_keysMatchToo(self):
        """A search by author or time prints a command that lists the matching changes of keys."""
        deploy, accessor = self.admin("deploy")
        self.write("kv/pay/fee", b"1", deploy)
        for flag in (f"-by={accessor}", "-since=2000-01-01T00:00:00Z"):
            said = self.command(0, "history", flag)
            self.assertNotIn("No such changes", said)
            words = shlex.split(re.search("keys match too. List them with: txconsul (.*)", said)[1])
            self.assertIn("pay/fee", self.command(0, *words))

    def test_keysOfOthers(self):
        """A search by author does not point to the keys that others have changed."""
        self.write("kv/pay/fee", b"1")
        self.assertNotIn("match too", self.command(0, "history", f"-by={self.admin('deploy')[1]}"))

    def test_keysBeginLater(self):
        """A search says if the events of keys do not reach back far enough."""
        self.write("snapshot", self.ask("GET", "snapshot").body)
        self.cluster.advance(5)
        self.assertIn("keys are recorded only since", self.command(0, "history", "-since=2000-01-01T00:00:00Z"))

    def test_keysNotRecorded(self):
        """Without C{kv_events}, a search says that it cannot know about keys."""
        self.start(1, 0)
        self.assertIn("keys are not recorded", self.command(0, "history", "-since=2000-01-01T00:00:00Z"))

    def test_neverRecorded(self):
        """An empty result says what the history never has."""
        self.assertIn("never has reads, logins", self.command(0, "history", "role"))

    def test_shortAccessor(self):
        """C{-by} takes the part of an accessor ID that the table shows."""
        deploy, accessor = self.admin("deploy")
        self.write("config", defaults("web"), deploy)
        rows = json.loads(self.command(0, "history", "-format=json", f"-by={accessor[:8]}"))
        self.assertEqual([row["Name"] for row in rows], ["web"])

    def test_secretAsAuthor(self):
        """A search by a token's secret finds nothing, and says why."""
        deploy, _ = self.admin("deploy")
        self.write("config", defaults("web"), deploy)
        self.assertIn("not its secret", self.command(0, "history", f"-by={deploy}"))

    def test_otherDatacenters(self):
        """A search by author names the datacenters, if there are several."""
        search, exchange = ("history", f"-by={self.admin('deploy')[1]}"), self.exchange
        self.assertNotIn("-datacenter", self.command(0, *search))
        self.exchange = lambda request: (
            APIResponse(200, {}, BytesIO(b'["dc1", "dc2"]')) if "catalog" in request.target else exchange(request)
        )
        self.assertIn("-datacenter: dc1, dc2", self.command(0, *search))

    def test_prefixWithoutSlash(self):
        """A search for a folder of keys without its slash says how to name a prefix."""
        self.write("kv/shop/a")
        self.assertIn('end the name with "/"', self.command(0, "history", "key", "shop"))

    def test_withoutToken(self):
        """Each command that finds no change without a token names that as a possible cause."""
        self.write("kv/a", b"old")
        self.write("kv/a", b"new")
        index = self.last("kind=key")
        for words in (0, "history"), (1, "undo", index), (1, "kv", "restore", f"-before={index}", "a"):
            self.assertIn("no token was given", self.command(*words, token=""))

    def test_hintsAfterRestore(self):
        """The row of a restore does not count as a change that was found."""
        self.write("snapshot", self.ask("GET", "snapshot").body)
        self.assertIn("no token was given", self.command(0, "history", token=""))
        self.assertIn('end the name with "/"', self.command(0, "history", "key", "shop"))

    def test_controlCharacters(self):
        """Control characters in names and values do not reach the terminal, and begin no line."""
        token, _ = self.admin("a\x1b[2J\n7 forged")
        self.write("kv/a", b"\x1b[2J\r", token)
        text = self.command(0, "history", "key", "a")
        self.assertEqual((text.count("\x1b"), text.count("\r"), len(text.splitlines())), (0, 0, 3))

    def test_decodedSnapshot(self):
        """C{snapshot decode} shows only the number of the history's rows."""
        path = Path(self.mktemp())
        path.write_bytes(self.ask("GET", "snapshot").body)
        last = json.loads(self.command(0, "snapshot", "decode", path).splitlines()[-1])
        self.assertEqual(last["Data"]["TxconsulHistory"], len(self.rows()))

    def test_olderAgent(self):
        """An agent without the route is named as the cause."""
        agent = FakeAgent({"GET /v1/txconsul/history?limit=101": APIResponse(404, {}, BytesIO(b"Invalid URL path"))})
        self.assertIn("runs Consul or an earlier txconsul", invoke("history", agent=agent).err)


class KeyRestoreTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0, kv_events=EVENTS)
        self.patch(time, "time_ns", lambda: int((BEGAN_UTC + self.cluster.clock.now) * 1e9))
        self.write("kv/shop/a?flags=7", b"old")
        self.cluster.advance(5)
        self.at = f"-at={datetime.fromtimestamp(BEGAN_UTC + self.cluster.clock.now, UTC).isoformat()}"
        self.cluster.advance(5)

    def keys(self):
        return {one["Key"]: (one["Value"], one["Flags"]) for one in self.read("kv/?recurse") or ()}

    def test_at(self):
        """A key comes back as it was at the time, and one that was created later stays."""
        self.write("kv/shop/a", b"wrong")
        self.delete("kv/shop/a")
        self.write("kv/shop/later", b"")
        self.command(0, "kv", "restore", self.at, "shop/")
        self.assertEqual(self.keys(), {"shop/a": ("b2xk", 7), "shop/later": (None, 0)})

    def test_before(self):
        """C{-before} takes the state before an index, and replaces a value only with C{-overwrite}."""
        self.write("kv/shop/a", b"wrong")
        before = f"-before={self.last('kind=key')}"
        self.command(2, "kv", "restore", before, "shop/")
        self.command(0, "kv", "restore", "-overwrite", before, "shop/")
        self.assertEqual(self.keys(), {"shop/a": ("b2xk", 7)})

    def test_futureTime(self):
        """Only a time that has not come yet is said to be in the future."""
        self.assertIn("-at is in the future", self.command(1, "kv", "restore", "-at=2200-01-01T00:00:00Z", "shop/"))
        self.assertNotIn("future", self.command(1, "kv", "restore", "-at=1s", "other/"))

    def test_futureIndex(self):
        """Only an index beyond the newest change of any key is said to be so, and the newest index is named."""
        last = int(self.last("kind=key"))
        self.assertIn(f"which is {last}.", self.command(1, "kv", "restore", f"-before={last + 1}", "shop/"))
        self.assertNotIn("beyond", self.command(1, "kv", "restore", f"-before={last}", "other/"))

    def test_gap(self):
        """Nothing is written if the history begins after the time."""
        self.write("snapshot", self.ask("GET", "snapshot").body)
        self.delete("kv/shop/a")
        self.assertIn("lacks changes", self.command(1, "kv", "restore", self.at, "shop/"))
        self.assertEqual(self.keys(), {})

    def test_arguments(self):
        """Both flags, neither with a value, a snapshot beside one, and a wrong time are refused."""
        self.delete("kv/shop/a")
        for words in ([self.at, "-before=5"], ["-before=0"], [self.at, "file"], ["-at=yesterday"]):
            self.assertIn("xpected", self.command(1, "kv", "restore", *words, "shop/"))
