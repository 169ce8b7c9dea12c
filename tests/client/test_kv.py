"""Keys, and watches of keys and of configuration."""

from dataclasses import dataclass, field

from tests import slow
from tests.client.simulated import ClientTestCase
from txconsul.client import ClientError, InvalidValue, Refused, Unreachable


class KeyTests(ClientTestCase):
    """Reads and writes."""

    def test_putAndGet(self) -> None:
        """A key has the value, the flags and the index of its last write."""
        kv = self.client.kv
        self.assertIsNone(self.result(kv.get("colour")))
        self.assertTrue(self.result(kv.put("colour", "blü", flags=7)))
        entry = self.result(kv.get("colour"))
        assert entry is not None
        self.assertEqual((entry.key, entry.text, entry.flags, entry.session), ("colour", "blü", 7, ""))
        self.assertGreater(entry.modify_index, 0)

    def test_anyName(self) -> None:
        """Names and values are those that were given, whatever they contain."""
        for key in ("a b", "a?b&c=d#e", "a//b/.c", "ü/100%"):
            self.result(self.client.kv.put(key, key.encode() + b"\0\xff"))
            entry = self.result(self.client.kv.get(key))
            assert entry is not None
            self.assertEqual((entry.key, entry.value), (key, key.encode() + b"\0\xff"))

    def test_compareAndSet(self) -> None:
        """A write or deletion with another index does nothing."""
        kv = self.client.kv
        self.assertTrue(self.result(kv.put("colour", "blue", cas=0)))
        self.assertFalse(self.result(kv.put("colour", "red", cas=0)))
        entry = self.result(kv.get("colour"))
        assert entry is not None
        self.assertFalse(self.result(kv.delete("colour", cas=entry.modify_index + 1)))
        self.assertEqual(entry.text, "blue")
        self.assertTrue(self.result(kv.delete("colour", cas=entry.modify_index)))
        self.assertIsNone(self.result(kv.get("colour")))

    def test_folders(self) -> None:
        """All keys with a prefix can be read and deleted."""
        for key in ("web/b", "web/a", "db"):
            self.result(self.client.kv.put(key, key))
        self.assertEqual([entry.text for entry in self.result(self.client.kv.get_all("web/"))], ["web/a", "web/b"])
        self.result(self.client.kv.delete_all("web/"))
        self.assertEqual([entry.key for entry in self.result(self.client.kv.get_all(""))], ["db"])

    def test_refused(self) -> None:
        """The error has the request, the status and the agent's text."""
        error = self.assertRaises(Refused, self.result, self.client.kv.put("big", b"x" * (512 * 1024 + 1)))
        self.assertEqual(error.status, 413)
        self.assertRegex(str(error), "PUT /v1/kv/big: 413 .*: Request body.* too large")

    def test_noAnswer(self) -> None:
        """A request ends when its time is over; the connection is not used again."""
        self.result(self.client.kv.put("colour", "blue"))
        self.cluster["server1"].pause(60)
        error = self.assertRaises(Unreachable, self.result, self.client.kv.get("colour"), 6)
        self.assertIn("no response from 10.0.0.1:8500 within 5 s", str(error))
        self.cluster.advance(60)
        entry = self.result(self.client.kv.get("colour"))
        assert entry is not None
        self.assertEqual(entry.text, "blue")

    def test_noAgent(self) -> None:
        """Without an agent the error names its address."""
        self.cluster["server1"].kill()
        error = self.assertRaises(Unreachable, self.result, self.client.kv.get("colour"))
        self.assertRegex(str(error), r"GET /v1/kv/colour: dial tcp 10.0.0.1:8500: .*connection refused")

    def test_cancel(self) -> None:
        """Cancelling a waiting watch fails its Deferred and closes its connection."""
        self.result(self.client.kv.put("colour", "blue"))
        watch = self.client.kv.watch("colour")
        self.result(watch.__anext__())
        following = watch.__anext__()
        self.cluster.advance(1)
        following.cancel()
        self.cluster.advance(1)
        self.failureResultOf(following)
        self.assertEqual(list(self.program.network.streams), [])


@slow
class WatchTests(ClientTestCase):
    """A watched key."""

    def test_values(self) -> None:
        """The first value comes at once, others when they are written, and C{None} when the key is deleted."""
        watch = self.client.kv.watch("colour")
        self.assertIsNone(self.result(watch.__anext__()))
        for colour in ("blue", "green"):
            following = watch.__anext__()
            self.cluster.advance(200)
            self.assertNoResult(following)
            self.result(self.client.kv.put("colour", colour))
            entry = self.result(following, 1)
            assert entry is not None
            self.assertEqual(entry.text, colour)
        self.result(self.client.kv.delete("colour"))
        self.assertIsNone(self.result(watch.__anext__(), 1))

    def test_serverFails(self) -> None:
        """A watch goes on after a restart of the agent, without the same value twice."""
        self.result(self.client.kv.put("colour", "blue"))
        watch = self.client.kv.watch("colour")
        self.result(watch.__anext__())
        following = watch.__anext__()
        with self.assertLogs("txconsul.client", "WARNING"):
            self.cluster["server1"].kill()
            self.cluster.advance(10)
            self.cluster.start()
            self.cluster.advance(60)
        self.assertNoResult(following)
        self.result(self.client.kv.put("colour", "green"))
        entry = self.result(following, 1)
        assert entry is not None
        self.assertEqual(entry.text, "green")


@dataclass
class Database:
    """A part of the settings."""

    host: str
    port: int = 5432


@dataclass
class Settings:
    """Those of a program."""

    workers: int = 4
    debug: bool = False
    tags: list[str] = field(default_factory=list)
    database: Database | None = None


class ConfigurationTests(ClientTestCase):
    """Watched configuration."""

    def put(self, **values: str) -> None:
        """Write settings."""
        for name, value in values.items():
            self.result(self.client.kv.put(f"web/{name.replace('__', '/')}", value))

    def test_folder(self) -> None:
        """
        C{watch_config} converts the keys of a folder to the fields of a dataclass, and subfolders to nested
        dataclasses. Missing keys get their defaults, and unknown keys are ignored.
        """
        watch = self.client.kv.watch_config("web/", Settings)
        self.assertEqual(self.result(watch.__anext__()), Settings())
        self.put(workers="8\n", debug="true", tags='["a"]', database__host="db1", database__port="1", unknown="x")
        self.assertEqual(self.result(watch.__anext__()), Settings(8, True, ["a"], Database("db1", 1)))

    def test_texts(self) -> None:
        """Without a type, all values are texts."""
        self.put(a="1", b__c="2")
        self.result(self.client.kv.put("web/b/", ""))  # a folder, as the web UI makes it
        watch = self.client.kv.watch_config("web/")
        self.assertEqual(self.result(watch.__anext__()), {"a": "1", "b/c": "2"})

    def test_invalidLater(self) -> None:
        """
        If a watched setting gets an invalid value, the watch logs the error and yields nothing until the value is
        valid.
        """
        self.put(workers="8")
        watch = self.client.kv.watch_config("web/", Settings)
        self.result(watch.__anext__())
        following = watch.__anext__()
        with self.assertLogs("txconsul.client", "ERROR") as logs:
            self.put(workers="eight")
            self.cluster.advance(1)
        self.assertIn("configuration 'web/': key 'web/workers': Expected `int`, got `str`", logs.output[0])
        self.assertNoResult(following)
        self.put(workers="9")
        self.assertEqual(self.result(following).workers, 9)

    def test_invalidFirst(self) -> None:
        """
        If the first value of a setting is invalid, the watch raises L{InvalidValue}, and yields the corrected value
        later.
        """
        self.put(workers="eight")
        watch = self.client.kv.watch_config("web/", Settings)
        self.assertRaises(InvalidValue, self.result, watch.__anext__())
        self.put(workers="8")
        self.assertEqual(self.result(watch.__anext__()).workers, 8)

    def test_singleKey(self) -> None:
        """C{watch_config} reads a single key as an int, or as a dataclass from JSON. A missing key is an error."""
        self.put(workers="8", database='\ufeff{"host": "db1"}')
        self.assertEqual(self.result(self.client.kv.watch_config("web/workers", int).__anext__()), 8)
        self.assertEqual(
            self.result(self.client.kv.watch_config("web/database", Database).__anext__()), Database("db1")
        )
        missing = self.client.kv.watch_config("web/nothing", int)
        error = self.assertRaises(ClientError, self.result, missing.__anext__())
        self.assertEqual(str(error), "configuration 'web/nothing': it does not exist")
