"""Replication of keys from another datacenter."""

from functools import partial
from typing import Any
from unittest.mock import Mock

from msgspec.structs import replace
from twisted.internet.defer import fail, maybeDeferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.restricting import restrict
from txconsul.acl.shared_rate import TokenBucket
from txconsul.errors import InvalidRequest, NoPathToDatacenter, PermissionDenied, RetryElsewhere
from txconsul.leader.kv.replication import CHECK_SECONDS, OPS_MAX, VALUE_BYTES, KeyReplicator, transactions
from txconsul.leader.replication import ReplicationSource
from txconsul.metrics.metrics import Gauge
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.replication import KeyReplication, KeyReplications, KeyReplicationStatus, KeySet
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.query import ITSELF, Context
from txconsul.records.raft.log import NO_TIME
from txconsul.state.commands import encode_command
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

WALL = b"\x01" + bytes(14)


class KeySetTests(SynchronousTestCase):
    """Which keys two sets have in common."""

    def test_common(self) -> None:
        """
        The intersection of two key sets has the longer prefix and the exclusions of both that lie below it. It is
        C{None} if the sets share no key.
        """
        for one, other, common in (
            (KeySet("a/"), KeySet("a/b/"), KeySet("a/b/")),
            (KeySet("a/"), KeySet("b/"), None),
            (KeySet(""), KeySet("b/", ("b/c",)), KeySet("b/", ("b/c",))),
            (KeySet("a/", ("a/b/",)), KeySet("a/b/c/"), None),
            (KeySet("a/", ("a/b/c/", "a/d/")), KeySet("a/b/", ("a/b/e/",)), KeySet("a/b/", ("a/b/c/", "a/b/e/"))),
        ):
            self.assertEqual(one.common(other), common)
            self.assertEqual(other.common(one), common)

    def test_renamed(self) -> None:
        """C{with_prefix} replaces the prefix in a key set's exclusions as well as in the set's own prefix."""
        self.assertEqual(KeySet("a/b/", ("a/b/c",)).with_prefix("a/", "x"), KeySet("xb/", ("xb/c",)))


class TransactionTests(SynchronousTestCase):
    """Many changes are divided among transactions."""

    def sizes(self, gone: int, values: list[int]) -> list[int]:
        """Return the number of operations of each."""
        entries = [DirEntry(key=b"k%d" % number, value=bytes(size)) for number, size in enumerate(reversed(values))]
        return [len(one.ops or ()) for one in transactions("dc1", [b"g%d" % number for number in range(gone)], entries)]

    def test_limits(self) -> None:
        """
        Copied keys are split into transactions of at most C{OPS_MAX} operations and C{VALUE_BYTES} bytes. A larger
        value gets a transaction of its own.
        """
        self.assertEqual(self.sizes(0, []), [])
        self.assertEqual(self.sizes(OPS_MAX, [1]), [OPS_MAX, 1])
        self.assertEqual(self.sizes(0, [VALUE_BYTES, 1, VALUE_BYTES - 1, 2 * VALUE_BYTES, 0]), [1, 2, 1, 1])


class KeyReplicatorTests(SynchronousTestCase):
    """
    A leader, with the source datacenter, C{dc0}, in the same process.

    @ivar there: the source.
    @ivar hidden: whether its responses are filtered by ACLs.
    @ivar others: what other datacenters replicate, by their names.
    """

    def setUp(self) -> None:
        """Create both datacenters."""
        self.there, self.here = Served(), Served()
        self.here.context.ask = self.ask
        self.lost: Exception | None = None
        self.hidden = False
        self.others: dict[str, list[KeyReplicationStatus]] = {}
        self.tokens: set[str] = set()
        self.checks = 0

    def ask(self, method: str, request: Any, context: Context) -> Any:
        """Send a request to another datacenter."""
        self.tokens.add(context.token)
        if method == "KVS.Replications":
            self.checks += 1
            if request.datacenter not in self.others:
                raise InvalidRequest("rpc error making call: rpc: can't find method KVS.Replications")
            return KeyReplications(replications=tuple(self.others[request.datacenter]))
        self.assertEqual((request.datacenter, request.options.allow_stale), ("dc0", False))
        if self.lost is not None:
            raise self.lost
        answer = maybeDeferred(self.there.door.call, method, replace(request, datacenter="dc1"), context)
        return answer.addCallback(lambda found: replace(found, hidden=self.hidden))

    def follow(self, prefix: str = "g/", **fields: Any) -> KeyReplicator:
        """Start the replication."""
        copied = KeyReplication(prefix=prefix, source_datacenter="dc0", **{"destination": prefix, **fields})
        duty = KeyReplicator(self.here.context, copied, ReplicationSource(), lambda: WALL)
        duty.startService()
        self.addCleanup(lambda: duty.stopService() if duty.running else None)
        self.wait()
        return duty

    def wait(self, seconds: float = 2.5) -> None:
        """Advance the time."""
        self.here.clock.pump([0.02] * round(seconds / 0.02))

    def write(self, served: Served, op: str = "set", **values: str | None) -> None:
        """Change keys; C{_} stands for a slash."""
        for name, value in values.items():
            entry = DirEntry(key=name.replace("_", "/").encode(), value=(value or "").encode(), flags=len(value or ""))
            self.successResultOf(served.door.call("KVS.Apply", KVSRequest(op=op, dir_ent=entry), ITSELF))

    def keys(self) -> dict[str, tuple[str, int]]:
        """The keys here, with values and flags."""
        return {row.key.decode(): ((row.value or b"").decode(), row.flags) for row in self.here.store.kv.list(b"")[1]}

    def test_follows(self) -> None:
        """Keys become equal, those that the source does not have are deleted, and only differences are written."""
        self.write(self.there, g_a="1", g_b="22", other="3")
        self.write(self.here, g_a="1", g_c="old", mine="4")
        duty = self.follow()
        wanted = {"g/a": ("1", 1), "g/b": ("22", 2), "mine": ("4", 1)}
        self.assertEqual((self.keys(), self.tokens), (wanted, {""}))
        self.assertEqual((duty.status.lag, duty.status.last_success, duty.status.error), (0, WALL, ""))
        written = self.here.consensus.last_index
        self.write(self.there, "delete", g_a=None)
        self.write(self.there, g_b="333")
        self.wait()
        self.assertEqual(self.keys(), {"g/b": ("333", 3), "mine": ("4", 1)})
        self.assertEqual(self.here.consensus.last_index, written + 2)
        self.write(self.there, other="5")
        duty.stopService()
        self.assertEqual(self.here.clock.getDelayedCalls(), [])
        self.follow()
        self.assertEqual(self.here.consensus.last_index, written + 2)

    def test_exclude(self) -> None:
        """
        Replication from "g/" to "h/" neither copies an excluded key nor deletes a local key below the excluded prefix's
        new name.
        """
        self.write(self.there, g_a="1", g_no_a="1")
        self.write(self.here, h_no_b="2", h_c="2", g_d="2")
        self.follow(destination="h/", exclude=("g/no/",))
        self.assertEqual({*self.keys()}, {"h/a", "h/no/b", "g/d"})

    def test_everything(self) -> None:
        """
        With an empty destination, keys are copied without their prefix and all other local keys are deleted. The key
        that equals the prefix is not copied.
        """
        self.write(self.there, g_="1", g_a="1")
        self.write(self.here, b="1")
        self.follow(destination="")
        self.assertEqual({*self.keys()}, {"a"})

    def test_locks(self) -> None:
        """
        Replication copies a locked key without its lock, and keeps a local lock on a key whose value it overwrites.
        """
        for served in (self.there, self.here):
            node = RegisterRequest(node="n", address="10.0.0.1")
            self.successResultOf(served.door.call("Catalog.Register", node, ITSELF))
            request = SessionRequest(op="create", session=Session(node="n"))
            session = self.successResultOf(served.door.call("Session.Apply", request, ITSELF))
            key = b"g/theirs" if served is self.there else b"g/ours"
            entry = DirEntry(key=key, value=b"1", session=session)
            self.successResultOf(served.door.call("KVS.Apply", KVSRequest(op="lock", dir_ent=entry), ITSELF))
        self.write(self.there, g_ours="2")
        self.follow()
        find = self.here.store.tables.kv.get
        theirs, ours = find(b"g/theirs"), find(b"g/ours")
        assert theirs is not None and ours is not None
        self.assertEqual((theirs.value, theirs.session, theirs.lock_index), (b"1", "", 0))
        self.assertEqual((ours.value, ours.session, ours.lock_index), (b"2", session, 1))

    def test_expiry(self) -> None:
        """A replicated key has no expiry time, even if both the source's key and the earlier local key had one."""
        for served in (self.there, self.here):
            request = KVSRequest(op="set", dir_ent=DirEntry(key=b"g/a", value=b"1", expires_at=1 << 60))
            self.successResultOf(served.consensus.propose(encode_command(Command.KVS, request), request))
        self.follow()
        found = self.here.store.tables.kv.get(b"g/a")
        assert found is not None
        self.assertEqual((found.value, found.expires_at), (b"1", 0))

    def test_hidden(self) -> None:
        """If the token may not read all keys, none is deleted, and the status names the right that is missing."""
        self.write(self.there, g_a="1")
        self.write(self.here, g_b="1")
        self.hidden = True
        duty = self.follow(token="secret")
        self.assertEqual({*self.keys()}, {"g/a", "g/b"})
        self.assertIn('It needs key_prefix "g/" { policy = "read" }', duty.status.error)
        self.assertGreater(duty.status.lag, 0)
        self.assertEqual(self.tokens, {"secret"})
        self.hidden = False
        self.write(self.there, g_c="1")
        self.wait()
        self.assertEqual({*self.keys()}, {"g/a", "g/c"})
        self.assertEqual((duty.status.error, duty.status.lag), ("", 0))

    def secure(self) -> None:
        """Let the leader count as one of a secured cluster, with its replication token."""
        self.here.context.leader.is_secured = True
        self.here.context.acl = Mock(replication_token=lambda: "issued")

    def test_hiddenInSecuredCluster(self) -> None:
        """In a secured cluster, the status names the policy of the replication token, and the rule to add."""
        self.secure()
        self.hidden = True
        self.assertIn('policy txconsul-replication: key_prefix "g/" { policy = "read" }', self.follow().status.error)

    def test_hiddenFromOwnToken(self) -> None:
        """In a secured cluster, the status names no policy if the block has a token of its own."""
        self.secure()
        self.hidden = True
        self.assertNotIn("txconsul-replication", self.follow(token="secret").status.error)

    def test_keyLists(self) -> None:
        """If the source demands the permission to list, the status names the rule for that."""
        self.secure()
        self.lost = PermissionDenied("Permission denied: token with AccessorID 'a' lacks permission 'key:list'")
        self.assertIn('policy txconsul-replication: key_prefix "g/" { policy = "list" }', self.follow().status.error)

    def test_hiddenFromAnonymous(self) -> None:
        """The anonymous token is not told that keys are hidden. They are not deleted all the same."""
        self.write(self.there, g_a="1", g_b="1")
        duty = self.follow()
        restrict(self.there, 'key "g/a" { policy = "read" }')
        self.write(self.there, g_a="2")
        self.wait()
        self.assertEqual({*self.keys()}, {"g/a", "g/b"})
        self.assertIn("may not read all keys", duty.status.error)

    def delete_under_limit(self, count: int, rate: float) -> tuple[KeyReplicator, TokenBucket, list[bytes]]:
        """Delete copied keys at a source that limits reads of single keys. The list gets the accepted reads."""
        self.write(self.there, **{f"g_{number:03}": "1" for number in range(count)})
        duty, clock = self.follow(), self.here.clock
        bucket, accepted = TokenBucket(rate, 10 * rate, clock.seconds()), []

        def ask(method: str, request: Any, context: Context) -> Any:
            if method == "KVS.Get":
                if not bucket.take(clock.seconds()):
                    raise RetryElsewhere()
                accepted.append(request.key)
            return self.ask(method, request, context)

        self.here.context.ask = ask
        self.write(self.there, "delete-tree", g_=None)
        return duty, bucket, accepted

    def test_rateLimit(self) -> None:
        """The deletion of more keys than a burst allows is copied, with one accepted request for each."""
        duty, _, accepted = self.delete_under_limit(150, 5)
        self.wait(25)
        self.assertEqual((self.keys(), len(accepted), duty.status.error), ({}, 150, ""))

    def test_lowestRate(self) -> None:
        """Three deletions are replicated even if the source accepts only one request in ten seconds."""
        self.delete_under_limit(3, 0.1)
        self.wait(25)
        self.assertEqual(self.keys(), {})

    def test_rateOfZero(self) -> None:
        """
        While the source's rate limit refuses every request, no key is deleted and the status shows the error. After the
        limit is raised, 100 deletions are copied with 101 accepted requests in all.
        """
        duty, bucket, accepted = self.delete_under_limit(100, 6.4)
        bucket.rate = 0
        self.wait(16)
        self.assertEqual((len(self.keys()), duty.status.error), (100, RetryElsewhere.text))
        bucket.rate = 50
        self.wait(5)
        self.assertEqual((self.keys(), len(accepted), duty.status.error), ({}, 101, ""))

    def confirm_and_fail(self) -> KeyReplicator:
        """Delete two copied keys at the source. The round confirms that, and then fails, as do the next ones."""
        self.write(self.there, g_a="1", g_b="1")
        duty = self.follow()
        self.failing = self.patch(duty.source, "before_applying", lambda version: fail(NoPathToDatacenter()))
        self.write(self.there, "delete-tree", g_=None)
        self.wait()
        return duty

    def keys_after_hidden_return(self, rules: str) -> set[str]:
        """Let the source have C{g/b} again, with these rules for the token. Return the keys here after a round."""
        self.write(self.there, g_b="1")
        restrict(self.there, rules)
        self.failing.restore()
        self.wait(5)
        return {*self.keys()}

    def test_hiddenAfterFailure(self) -> None:
        """
        Keys that were absent at the source during a failed round are not deleted if the token can no longer see them in
        the next round.
        """
        self.confirm_and_fail()
        self.assertEqual(self.keys_after_hidden_return(""), {"g/a", "g/b"})

    def test_someHiddenAfterRestore(self) -> None:
        """
        A key that was absent in a failed round and is now hidden from the token is kept after the source's index has
        gone back.
        """
        self.write(self.there, x="1", y="1", z="1")
        self.confirm_and_fail()
        self.there = Served()
        self.assertIn("g/b", self.keys_after_hidden_return('key "g/a" { policy = "read" }'))

    def test_someHiddenAfterReplacement(self) -> None:
        """
        A key that was absent in a failed round and is now hidden from the token is kept after the source has got new
        servers.
        """
        duty = self.confirm_and_fail()
        self.patch(duty.source, "before_query", lambda min_index: succeed(1))
        self.assertIn("g/b", self.keys_after_hidden_return('key "g/a" { policy = "read" }'))

    def test_pendingOverwrites(self) -> None:
        """A key that only the source has does not count as one that would be overwritten."""
        duty = self.follow()
        duty.stopService()
        self.write(self.there, g_a="1", g_b="1")
        self.write(self.here, g_a="2")
        self.assertEqual(self.successResultOf(duty.pending_deletions()).overwritten, ("g/a",))

    def test_returnedWhileWaiting(self) -> None:
        """A key that the source has again when it is requested is not deleted here."""
        self.delete_under_limit(20, 1)
        created = self.here.store.tables.kv.get(b"g/019")
        self.wait(3)
        self.write(self.there, g_019="1")
        self.wait(15)
        self.assertEqual(([*self.keys()], self.here.store.tables.kv.get(b"g/019")), (["g/019"], created))

    def test_lost(self) -> None:
        """While the source is unreachable, the keys stay; soon after, they are equal again."""
        self.write(self.there, g_a="1")
        duty = self.follow()
        self.lost = NoPathToDatacenter()
        self.write(self.there, g_b="1")
        self.wait()
        self.write(self.there, "delete", g_a=None)
        self.here.clock.pump([1.0] * 600)
        self.assertEqual({*self.keys()}, {"g/a", "g/b"})
        self.assertEqual((duty.status.error, duty.status.last_success), (NoPathToDatacenter.text, WALL))
        self.assertEqual(duty.status.lag // 10_000_000_000, 60)
        self.assertEqual(self.gauges()["kv.replication.status"], 0)
        job = duty.jobs[0].status(0)
        self.assertEqual((job.subject, job.is_failing, job.last_error), ("g/ from dc0", True, NoPathToDatacenter.text))
        self.lost = None
        self.wait()
        self.assertEqual(duty.jobs[0].status(0).state, "ok")
        self.assertEqual(self.checks, 1)  # Consul logs an error for each
        self.assertEqual({*self.keys()}, {"g/b"})
        self.assertEqual(self.gauges(), {"kv.replication.status": 1, "kv.replication.lag": 0})

    def test_gaugesAfterLeadership(self) -> None:
        """A former leader has no replication gauges, since a status of 0 would mean a failure."""
        self.follow().stopService()
        self.assertEqual(self.here.context.metrics.document()["Gauges"], [])

    def gauges(self) -> dict[str, float]:
        """The metrics of the only replication."""
        found = [one for make in self.here.context.metrics._gauges for one in make() if isinstance(one, Gauge)]
        self.assertEqual({one.labels for one in found}, {(("prefix", "g/"),)})
        return {one.name: one.value for one in found}

    def test_circle(self) -> None:
        """Keys that come from here, also by way of other datacenters and other names, are refused."""
        self.write(self.there, g_a="1")
        self.write(self.here, g_b="1")
        self.others["dc0"] = [
            KeyReplicationStatus(prefix="x/", source_datacenter="dc1", destination="x/"),
            KeyReplicationStatus(prefix="far/", source_datacenter="dc9", destination="g/far/"),
        ]
        self.others["dc9"] = [KeyReplicationStatus(prefix="g/", source_datacenter="dc1", destination="")]
        duty = self.follow()
        words = "these keys are copied in a circle, dc1 from dc0 from dc9 from dc1. Only the datacenter that"
        self.assertIn(words, duty.status.error)
        self.assertEqual({*self.keys()}, {"g/b"})
        del self.others["dc9"]  # it runs Consul, or is down
        self.wait()
        self.assertEqual({*self.keys()}, {"g/a"})
        self.others["dc0"] = [KeyReplicationStatus(prefix="", source_datacenter="dc1", destination="", exclude=("g/",))]
        self.here.clock.advance(CHECK_SECONDS)
        self.write(self.there, g_c="1")
        self.wait()
        self.assertEqual((duty.status.error, {*self.keys()}), ("", {"g/a", "g/c"}))

    def test_circleUnknown(self) -> None:
        """
        No key is copied while the source datacenter fails to report its own replications; the status shows that error.
        """

        def ask(method: str, request: Any, context: Context) -> Any:
            if method == "KVS.Replications":
                raise NoPathToDatacenter()
            return self.ask(method, request, context)

        self.here.context.ask = ask
        self.write(self.there, g_a="1")
        self.assertIn(str(NoPathToDatacenter()), self.follow().status.error)
        self.assertEqual(self.keys(), {})

    def test_restart(self) -> None:
        """After a restart of the duty with an unreachable source, the status shows no index and no last success."""
        duty = self.follow()
        duty.stopService()
        self.lost = NoPathToDatacenter()
        duty.startService()
        self.assertEqual((duty.status.index, duty.status.last_success), (0, NO_TIME))


class DatacenterTests(SynchronousTestCase):
    """Whole servers of two datacenters."""

    @slow
    def test_cut(self) -> None:
        """
        Two datacenters each replicate a prefix from the other. A ten-minute partition shows as an error in the status;
        a write made during it arrives within eight seconds of its end, and survives restarts.
        """
        cluster = MemoryCluster(servers=1, datacenters=("dc1", "dc2"))
        first, second = cluster["server1"], cluster["dc2-server1"]
        for server, source, prefix in ((second, "dc1", "one/"), (first, "dc2", "two/")):
            server.configuration["kv_replication"] = [{"prefix": prefix, "source_datacenter": source}]
        cluster.start()

        def value(server: Any, key: str) -> bytes:
            answer = server.ask("GET", f"/v1/kv/{key}?raw")
            return bytes(answer.body) if answer.status == 200 else b""

        first.ask("PUT", "/v1/kv/one/a", "1")
        second.ask("PUT", "/v1/kv/two/a", "2")
        cluster.until(lambda: (value(second, "one/a"), value(first, "two/a")) == (b"1", b"2"), 60)
        cluster.part(["server1"], ["dc2-server1"])
        first.ask("PUT", "/v1/kv/one/a", "3")
        cluster.advance(600)
        (status,) = second.ask("GET", "/v1/txconsul/kv/replication").json()
        self.assertEqual(status["SourceDatacenter"], "dc1")
        self.assertIn("reachable", status["Error"])
        cluster.mend()
        cluster.until(lambda: value(second, "one/a") == b"3", 8)  # the next attempts to connect may be 4 s apart
        for _ in range(2):  # the same answer comes again
            second.kill()
            second.start()
            cluster.advance(30)
            self.assertEqual(value(second, "one/a"), b"3")
        cluster.stop()

    def _is_refused(self, server: MemoryAgent) -> bool:
        return "in a circle" in server.ask("GET", "/v1/txconsul/kv/replication").text

    def test_circle(self) -> None:
        """If two datacenters copy the same keys from each other, neither does."""
        cluster = MemoryCluster(servers=1, datacenters=("dc1", "dc2"))
        for server, source in ((cluster["dc2-server1"], "dc1"), (cluster["server1"], "dc2")):
            server.configuration["kv_replication"] = [{"prefix": "a/", "source_datacenter": source}]
        cluster.start()
        for server in cluster.servers:
            cluster.until(partial(self._is_refused, server), 60)
        cluster.stop()
