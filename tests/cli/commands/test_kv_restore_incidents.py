"""C{kv restore} from the history, after changes of expiry, large deletions and wrong clocks."""

import json
import time
from datetime import UTC, datetime

from tests import slow
from tests.agent.cluster.histories import EVENTS, HistoryTestCase
from tests.agent.grpc_services.calling import ROOT
from tests.cli.invoking import invoke
from txconsul.api.methods.history import page
from txconsul.records.kv.events import KVEvent
from txconsul.state.kv_events import changes, large_writes
from txconsul.testing.memory_agent import BEGAN_UTC


class IncidentTestCase(HistoryTestCase):
    """The commands have the cluster's time of day."""

    def begin(self, servers=1, clients=0, **events):
        self.start(servers, clients, kv_events=EVENTS | events)
        self.patch(time, "time_ns", lambda: int((BEGAN_UTC + self.cluster.clock.now) * 1e9))

    def now(self):
        """Return the flag for a moment that has no write."""
        self.cluster.advance(0.2)
        moment = datetime.fromtimestamp(BEGAN_UTC + self.cluster.clock.now, UTC)
        self.cluster.advance(0.2)
        return f"-at={moment.isoformat()}"

    def restart(self, server, downtime):
        self.cluster.result(server.stop())
        self.cluster.advance(downtime)
        server.start()
        self.cluster.advance(20)

    def value(self, key):
        response = self.ask("GET", f"kv/{key}?raw")
        return response.body if response.status == 200 else None


@slow
class ExpiryTests(IncidentTestCase):
    def setUp(self):
        self.begin()

    def expiry(self):
        return self.read("txconsul/kv?prefix=a")["Keys"][0].get("ExpiresAt") or 0

    def test_row(self):
        """A change of the expiry alone has a row with both times."""
        self.write("txconsul/kv/a?ttl=1h", b"1")
        first = self.expiry()
        self.write("txconsul/kv/a?ttl=1m", b"1")
        row = self.rows("kind=key&content=true")[0]
        self.assertEqual((row["Before"]["ExpiresAt"], row["After"]["ExpiresAt"]), (first, self.expiry()))

    def test_expiredByMistake(self):
        """A lasting key that was given a TTL, and has expired, comes back as a lasting one."""
        self.write("kv/a", b"1")
        at = self.now()
        self.write("txconsul/kv/a?ttl=1s", b"1")
        self.cluster.advance(5)
        self.command(0, "kv", "restore", at, "a")
        self.assertEqual((self.value("a"), self.expiry()), (b"1", 0))

    def test_differs(self):
        """A key with another expiry differs. C{-overwrite} gives it the former one, and then it is unchanged."""
        for former, wrong in ("kv/a", "1h"), ("txconsul/kv/a?ttl=2h", "1m"), ("txconsul/kv/a?ttl=2h", ""):
            self.write(former, b"1")
            expiry, at = self.expiry(), self.now()
            self.write(f"txconsul/kv/a?ttl={wrong}" if wrong else "kv/a", b"1")
            self.assertIn("Differs: a", self.command(2, "kv", "restore", at, "a"))
            self.command(0, "kv", "restore", "-overwrite", at, "a")
            self.assertApproximates(self.expiry(), expiry, 100)
            self.assertIn("1 unchanged", self.command(0, "kv", "restore", at, "a"))

    def test_rowWithoutExpiry(self):
        """A write of an expiring key can be undone although its event, like those of 0.16.0, lacks the expiry."""
        self.write("kv/a", b"old")
        self.patch(changes, "KVEvent", lambda expires_at, **fields: KVEvent(**fields))
        self.write("txconsul/kv/a?ttl=1h", b"new")
        self.command(0, "undo", self.last("kind=key"))
        self.assertEqual((self.value("a"), self.expiry()), (b"old", 0))

    def test_laterExpiry(self):
        """A write is not undone if its key has got an expiry since."""
        self.write("kv/a", b"1")
        index = self.last("kind=key")
        self.write("txconsul/kv/a?ttl=1h", b"1")
        self.command(2, "undo", index)

    def test_renewed(self):
        """A key that was renewed beyond its former expiry stays, and the output says so."""
        self.write("txconsul/kv/a?ttl=5s", b"1")
        at = self.now()
        self.write("txconsul/kv/a?ttl=1h", b"1")
        self.cluster.advance(10)
        self.assertIn("Expired: a: the present key stays", self.command(0, "kv", "restore", "-overwrite", at, "a"))


class LargeWriteTestCase(IncidentTestCase):
    """A write of over three keys is large, and a page of the history has one piece with two."""

    def begin(self, *agents):
        self.patch(changes, "EVENTS_MAX", 3)
        self.patch(large_writes, "PIECE_EVENTS", 2)
        self.patch(page, "ROWS_MAX", 1)
        super().begin(*agents)
        for number, name in enumerate(("cache/a", "cache/b", "cache/c", "cache/d", "cache/e", "shop/a")):
            self.write(f"kv/{name}?flags={number}", name.encode() if number else b"")
        self.former, self.at = self.keys(), self.now()

    def keys(self):
        return {one["Key"]: (one["Value"], one["Flags"]) for one in self.read("kv/?recurse") or ()}


@slow
class LargeWriteTests(LargeWriteTestCase):
    def setUp(self):
        self.begin()

    def test_restore(self):
        """A large deletion is restored with values and flags."""
        self.delete("kv/cache/?recurse")
        self.assertIn("5 restored", self.command(0, "kv", "restore", self.at, "cache/"))
        self.assertEqual(self.keys(), self.former)

    def test_undo(self):
        """A large deletion is undone."""
        self.delete("kv/cache/?recurse")
        self.command(0, "undo", self.last("kind=key"))
        self.assertEqual(self.keys(), self.former)

    def test_pages(self):
        """The pages have each key of a large deletion once, then the older changes, and no gap."""
        self.delete("kv/cache/?recurse")
        rows = json.loads(self.command(0, "history", "-format=json", "key", "cache/"))
        expected = [("delete", name) for name in "abcde"] + [("create", name) for name in "edcba"]
        self.assertEqual([(row["Action"], row["Name"][-1]) for row in rows], expected)

    def test_writtenAgain(self):
        """A key that a large transaction deletes and writes again has one row."""
        operations = ("delete-tree", "cache/"), ("set", "cache/b"), ("set", "cache/new"), ("delete", "cache/new")
        self.write("txn", [{"KV": {"Verb": verb, "Key": key}} for verb, key in operations])
        self.assertEqual(self.rows("kind=key&name=cache/b")[0]["Action"], "update")
        self.command(0, "undo", self.last("kind=key"))
        self.assertEqual(self.keys(), self.former)

    def test_afterRestart(self):
        """After a restart, the folder is refused with the cause, and other keys are restored."""
        self.delete("kv/shop/a")
        self.delete("kv/cache/?recurse")
        self.restart(self.cluster["server1"], 5)
        for prefix in "cache/a", "":
            text = self.command(1, "kv", "restore", self.at, prefix)
            self.assertRegex(text, 'begin with "cache/".*too many events.*restart')
        self.assertEqual(self.keys(), {})
        self.command(0, "kv", "restore", self.at, "shop/")

    def test_room(self):
        """A new large write pushes the oldest one out, unless it is too large itself."""
        self.patch(large_writes, "BYTES_MAX", 900)
        self.delete("kv/cache/?recurse")
        for value, status in (b"x" * 1000, 0), (b"", 1):
            for name in "abcd":
                self.write(f"kv/other/{name}", value)
            self.delete("kv/other/?recurse")
            self.command(status, "kv", "restore", "-dry-run", self.at, "cache/")

    def test_pushedOutBetweenPages(self):
        """A write that is lost while C{undo} reads it is not undone in part."""
        self.delete("kv/cache/?recurse")
        index, exchange = self.last("kind=key"), self.exchange

        def losing(request):
            response = exchange(request)
            if "kind=key" in request.target:
                self.cluster["server1"].agent.server.machine.observer.history.large.drop_through(index)
            return response

        self.exchange = losing
        self.assertIn("too many events", self.command(1, "undo", index))
        self.assertEqual([*self.keys()], ["shop/a"])

    def test_hiddenPrefix(self):
        """A token cannot tell where a lost write was, unless it may read keys there. Even then it gets no prefix."""
        self.patch(large_writes, "BYTES_MAX", 0)
        other, one = (self.token_with(f'key "{key}" {{ policy = "read" }}') for key in ("shop/a", "cache/a"))
        self.delete("kv/cache/?recurse")
        after = self.last("kind=key") - 1
        for path in f"history?kind=key&after={after}&", "kv/deletions?", f"kv/events?from={after}&wait=1s&":
            responses = [self.ask("GET", f"txconsul/{path}prefix={prefix}", token=other) for prefix in ("c", "x", "")]
            self.assertEqual(len({(response.status, response.body) for response in responses}), 1, path)
        (gap,) = self.rows(f"kind=key&after={after}", one)
        self.assertEqual((gap["Cause"], gap["ID"]), ("large-write", ""))
        self.assertEqual(self.ask("GET", f"txconsul/kv/events?from={after}", token=one).status, 410)


@slow
class LargeWriteClusterTests(LargeWriteTestCase):
    def setUp(self):
        self.begin(3, 1)
        self.delete("kv/cache/?recurse")
        self.cluster.advance(1)

    def test_eachAgent(self):
        """A large deletion can be restored through each agent, and each server has it itself."""
        for name in self.cluster.agents:
            self.via = name
            self.assertIn("5 would restore", self.command(0, "kv", "restore", "-dry-run", self.at, "cache/"))
            self.assertEqual(self.rows("kind=key&stale")[0]["Action"], "delete")

    def test_newLeader(self):
        """A large deletion is restored after the leader has failed."""
        self.via, leader = self.follower.name, self.leader
        self.cluster.result(leader.stop())
        self.cluster.advance(20)
        self.command(0, "kv", "restore", self.at, "cache/")
        self.assertEqual(self.keys(), self.former)


class FullHistoryTests(IncidentTestCase):
    def test_pushedOut(self):
        """If a change was pushed out, both commands name the settings."""
        self.begin(max_entries=3)
        self.write("kv/a", b"1")
        at = self.now()
        self.write("kv/a", b"2")
        index = self.last("kind=key")
        for number in range(5):
            self.write("kv/other", b"%d" % number)
        self.cluster.advance(2)
        for words in ("undo", index), ("kv", "restore", at, "a"):
            self.assertIn("max_bytes, max_entries or max_age", self.command(1, *words))


class ClockTests(IncidentTestCase):
    """The key C{a} is good at the requested time, and damaged afterwards."""

    def setUp(self):
        self.begin()
        self.server = self.cluster["server1"]

    def restore_after(self, steps):
        """
        Carry out some steps, restore, and return the key's value or the refusal.

        @param steps: a number sets the error of the leader's clock, C{AT} is the requested time, C{RESTART} restarts
            the server, C{SNAPSHOT} saves and restores one, C{PAUSE} waits, C{OTHER} writes another key, and any other
            word is written to the key.
        """
        for step in steps.split():
            if step == "AT":
                at = self.now()
            elif step == "RESTART":
                self.restart(self.server, 600)
            elif step == "PAUSE":
                self.cluster.advance(12)
            elif step == "OTHER":
                self.write("kv/other", b"1")
            elif step == "SNAPSHOT":
                self.write("snapshot", self.ask("GET", "snapshot").body)
            elif step.lstrip("-").isdigit():
                self.server.wall_offset = int(step)
            else:
                self.write("kv/a", step.encode())
            self.cluster.advance(2)
        outcome = invoke("kv", "restore", "-overwrite", at, "a", agent=self, environment={"CONSUL_HTTP_TOKEN": ROOT})
        if outcome.status:
            self.assertEqual((outcome.status, self.value("a")), (1, b"worse"))
            return "use -before" if "use -before" in outcome.err else outcome.err
        return self.value("a").decode()

    def test_brieflyBehind(self):
        """A clock that was behind between two wrong writes causes a refusal."""
        self.assertEqual(self.restore_after("good AT bad -3600 other 0 worse"), "use -before")

    def test_behindAtFirstWrite(self):
        """A clock that was behind for the first wrong write causes a refusal."""
        self.assertEqual(self.restore_after("good AT -3600 bad 0 worse"), "use -before")

    def test_staysBehind(self):
        """A clock that has gone back and is still behind causes a refusal."""
        self.assertEqual(self.restore_after("good AT bad -9 second third fourth worse"), "use -before")

    def test_aheadUntilLater(self):
        """A clock that was ahead at the requested time, and has gone back since, causes a refusal."""
        self.assertEqual(self.restore_after("old 3600 good AT bad 0 worse"), "use -before")

    def test_wasBehind(self):
        """A clock that was behind, and was corrected before the requested time, does no harm."""
        self.assertEqual(self.restore_after("old -3600 good 0 AT bad worse"), "good")

    def test_wasAhead(self):
        """A clock that was ahead, and was corrected before the requested time, does no harm."""
        self.assertEqual(self.restore_after("old 3600 good 0 AT bad worse"), "good")

    @slow
    def test_restarts(self):
        """Restarts around the requested time do no harm."""
        self.assertEqual(self.restore_after("old RESTART good AT RESTART bad RESTART worse"), "good")

    def test_restoredAndRestarted(self):
        """A restart does no harm if it makes the history again from the log that follows a restored snapshot."""
        self.assertEqual(self.restore_after("old SNAPSHOT good AT bad RESTART worse"), "good")

    def test_correctedAndRestarted(self):
        """A restart does not bring up a clock that was corrected before the last right write."""
        self.assertEqual(self.restore_after("old -3600 older 0 good AT bad RESTART worse"), "good")

    def test_aheadWithChange(self):
        """A clock that stays ahead causes a refusal if the key has changed between the two meanings of the time."""
        self.assertEqual(self.restore_after("30 old good AT bad worse"), "use -before")

    def test_behindWithChange(self):
        """A clock that stays behind causes a refusal if the key has changed between the two meanings of the time."""
        self.assertEqual(self.restore_after("-10 good PAUSE AT bad PAUSE worse"), "use -before")

    def test_aheadWithoutChange(self):
        """A clock that stays ahead does no harm if only other keys have changed around the requested time."""
        self.assertEqual(self.restore_after("10 good PAUSE OTHER AT OTHER bad worse"), "good")

    def test_behindWithoutChange(self):
        """A clock that stays behind does no harm if only other keys have changed around the requested time."""
        self.assertEqual(self.restore_after("-10 old PAUSE good AT OTHER PAUSE bad worse"), "good")

    def test_before(self):
        """The advised flag restores the key although the clock has gone back."""
        self.restore_after("good AT bad -3600 other 0 worse")
        self.command(0, "kv", "restore", "-overwrite", f"-before={self.rows('kind=key')[-2]['Index']}", "a")
        self.assertEqual(self.value("a"), b"good")


@slow
class ReturningServerTests(IncidentTestCase):
    def test_lateElection(self):
        """An election that a server learns of long afterwards is not taken for a clock that has gone back."""
        self.begin(3)
        self.via, leader = self.follower.name, self.leader
        self.cluster.result(leader.stop())
        self.cluster.advance(20)
        self.write("kv/a", b"good")
        since = self.now().removeprefix("-at=").replace("+00:00", "Z")
        self.write("kv/a", b"bad")
        self.cluster.advance(60)
        leader.start()
        self.cluster.advance(20)
        self.via = leader.name
        self.assertEqual([row["Action"] for row in self.rows(f"kind=key&stale&since={since}")], ["update"])
