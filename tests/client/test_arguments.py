"""Arguments of the wrong type, and errors that travel between processes."""

import pickle
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

import txconsul.client
from txconsul.client import BlockingClient, Client, ClientError, Closed, LockLost, Refused, Unreachable
from txconsul.client.arguments import checked

#: No test here gets as far as a request.
NOWHERE = "unix:///nowhere.sock"


class ArgumentTests(SynchronousTestCase):
    """A wrong type is refused at once, by both clients."""

    def test_wrong(self) -> None:
        """The error names the method, the argument, and both types."""
        calls: dict[str, Callable[[Any], object]] = {
            "KV.put(): argument 'value' must be str | bytes, not int": lambda it: it.kv.put("a", 1),
            "KV.get(): argument 'key' must be str, not NoneType": lambda it: it.kv.get(None),
            "'tags' must be Sequence[str], not str": lambda it: it.services.register("db", tags="primary"),
            "'tags' must be Sequence[str], not list with int": lambda it: it.services.registered("db", tags=[1]),
            "not dict with int": lambda it: it.services.register("db", meta={"version": 2}),
            "'port' must be int, not str": lambda it: it.services.register("db", "5432"),
            "Client.lock(): argument 'ttl' must be float, not str": lambda it: it.lock("jobs", ttl="15s"),
            "'since' must be datetime | None, not str": lambda it: it.history.get_all(since="1h"),
            "argument 'lead' must be": lambda it: it.election("web").run("lead"),
            "Client(): argument 'address' must be str | Sequence[str], not int": lambda it: type(it)(8500),
        }
        for client in (Client(NOWHERE, environment={}), BlockingClient(NOWHERE, environment={})):
            for message, call in calls.items():
                self.assertIn(message, str(self.assertRaises(TypeError, call, client)))

    def test_evaluatedAnnotations(self) -> None:
        """A function is checked although its module does not postpone annotations."""

        @checked
        def wait(seconds: float) -> None: ...

        self.assertIn("argument 'seconds' must be", str(self.assertRaises(TypeError, wait, "5s")))

    def test_alsoRight(self) -> None:
        """
        The type check accepts an int for a float, a bytearray for bytes, None for a default, and an iterator for a
        sequence, without using it up. A C{Path} as C{ca_file} passes too, and fails only because the file is missing.
        """

        @checked
        def function(seconds: float, data: bytes, tags: Sequence[str], token: str = "") -> object:
            return seconds, data, list(tags), token

        loose: Any = function
        self.assertEqual(loose(1, bytearray(b"a"), iter(["b"]), token=None), (1, b"a", ["b"], ""))
        self.assertRaises(ValueError, Client, NOWHERE, ca_file=Path("/nowhere.pem"), environment={})

    def test_wrongStatement(self) -> None:
        """
        Using C{with} or C{for} on the asynchronous client, or C{async for} on the blocking one, raises a L{TypeError}
        that names the right statement.
        """
        client, blocking = Client(NOWHERE, environment={}), BlockingClient(NOWHERE, environment={})
        self.assertIn("use `async with`", str(self.assertRaises(TypeError, client.lock("jobs").__enter__)))
        self.assertIn("use `async for`", str(self.assertRaises(TypeError, iter, client.kv.watch("a"))))
        self.assertIn("use `for`", str(self.assertRaises(TypeError, aiter, blocking.kv.watch("a"))))


class PackageTests(SynchronousTestCase):
    """Names and errors."""

    def test_names(self) -> None:
        """Each name that C{txconsul.client} loads lazily can be imported."""
        for name in txconsul.client.__all__:
            self.assertEqual(getattr(txconsul.client, name).__name__, name)

    def test_pickle(self) -> None:
        """A copy of an error has its type, text and attributes."""
        for error in (ClientError("a"), Refused(403, "b"), LockLost("jobs", "c"), Unreachable("d", False), Closed("e")):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual((type(copy), str(copy), vars(copy)), (type(error), str(error), vars(error)))
