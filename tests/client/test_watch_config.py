"""No stored key ends a running watch of a configuration."""

import json
from base64 import b64encode

from tests.client.settings_types import Model, Settings
from tests.client.simulated import ClientTestCase


class RunningWatchTests(ClientTestCase):
    """Keys come and go while a program waits for its next settings."""

    def write(self, verb: str, key: str, value: bytes = b"") -> None:
        """Change a key by a transaction, which takes names that a URL cannot have."""
        operation = {"KV": {"Verb": verb, "Key": key, "Value": b64encode(value).decode()}}
        self.result(self.client.request("PUT", "/v1/txn", body=json.dumps([operation]).encode()))

    def test_strayKeys(self) -> None:
        """
        A key that matches no field is logged once, and the watch goes on yielding settings while it exists and after
        its deletion.
        """
        names = ["hosts/0", "workers/a/b", "/a", " a ", "%zz?", "%" * 20_000]
        for kind in (Settings, Model):
            watch = self.client.kv.watch_config("web/", kind)
            self.result(watch.__anext__())
            for number, name in enumerate(names):
                with self.assertLogs("txconsul.client") as logs:
                    self.write("set", f"web/{name}", b"\xff")
                    self.result(watch.__anext__(), 5)
                    self.write("set", "web/workers", b"%d\r\n" % number)
                    self.assertEqual(self.result(watch.__anext__(), 5).workers, number)
                    self.write("delete", f"web/{name}")
                    self.assertEqual(self.result(watch.__anext__(), 5).workers, number)
                self.assertEqual(["matches no field" in line for line in logs.output], [True])

    def test_failingValidator(self) -> None:
        """Any exception of the program's own validation is logged, without the value."""
        watch = self.client.kv.watch_config("web/", Settings)
        self.result(watch.__anext__())
        following = watch.__anext__()
        with self.assertLogs("txconsul.client", "ERROR") as logs:
            self.write("set", "web/database/host", b"bug-s3cret")
            self.cluster.advance(1)
        self.assertIn("key 'web/database': KeyError: '***'", logs.output[0])
        self.write("set", "web/database/host", b"db1")
        self.assertEqual(self.result(following).database.host, "db1")
