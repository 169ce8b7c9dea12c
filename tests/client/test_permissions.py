"""A program without the permissions that it needs."""

from dataclasses import dataclass
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.client.simulated import Program
from txconsul.client import Refused, Transaction
from txconsul.testing import MemoryCluster

ANONYMOUS = "00000000-0000-0000-0000-000000000002"


@dataclass
class Settings:
    """A program's settings."""

    workers: int = 4
    colour: str = "red"


@dataclass
class Nested:
    """Settings in several folders."""

    pool: Settings | None = None
    limits: dict[str, int] | None = None
    fallback: Nested | None = None


class RightsTests(SynchronousTestCase):
    """A server that denies everything without a token."""

    def setUp(self) -> None:
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}
        self.cluster = MemoryCluster(configuration={"acl": acl}).start()
        self.addCleanup(self.cluster.stop)

    def program(self, **options: Any) -> Program:
        """Start a program. @param options: of its client."""
        return Program(self.cluster, f"program{len(self.cluster.wire.hosts)}", **options)

    def test_denied(self) -> None:
        """Watches, locks and elections end at once instead of trying for ever, and the error says what is missing."""
        client = self.program().client

        async def lock() -> None:
            async with client.lock("jobs"):
                self.fail("acquired")

        async def lead(_: object) -> None:
            self.fail("elected")

        waiting = (client.kv.watch("colour").__anext__(), lock(), client.election("leader").run(lead))
        for each in waiting:
            running = each if isinstance(each, Deferred) else Deferred.fromCoroutine(each)
            error = self.assertRaises(Refused, self.cluster.result, running, 1)
            self.assertEqual(error.status, 403)
            self.assertIn("Permission denied: anonymous token", str(error))

    def test_transaction_with_unreadable_key(self) -> None:
        """
        A transaction that reads a key without permission is refused, and its write is not applied. A read of a
        permitted key that is missing gives C{None}.
        """
        self.put("/v1/acl/policy", {"Name": "own", "Rules": 'key_prefix "own/" { policy = "write" }'})
        token = self.put("/v1/acl/token", {"Policies": [{"Name": "own"}]}).json()["SecretID"]
        kv = self.program(token=token).client.kv
        with self.assertRaisesRegex(Refused, "^the token may not read the result of get 'secret'$"):
            self.cluster.result(kv.transact(Transaction().put("own/a", "1").get("secret")))
        self.assertIsNone(self.cluster.result(kv.get("own/a")))
        written, missing = self.cluster.result(kv.transact(Transaction().put("own/a", "1").get("own/b")))
        self.assertEqual((written.text, missing), ("1", None))

    def put(self, target: str, body: Any, method: str = "PUT") -> Any:
        """Write with the management token."""
        response = self.cluster["server1"].ask(method, target, body, {"X-Consul-Token": "root"})
        self.assertEqual(response.status, 200, response.text)
        return response

    def permit(self, rules: str) -> None:
        """Give these rules, and no others, to the anonymous token and to C{self.token}."""
        if not hasattr(self, "policy"):
            self.policy = self.put("/v1/acl/policy", {"Name": "p"}).json()["ID"]
            self.put(f"/v1/acl/token/{ANONYMOUS}", {"Policies": [{"Name": "p"}]})
            self.token = self.put("/v1/acl/token", {"Policies": [{"Name": "p"}]}).json()["SecretID"]
        self.put(f"/v1/acl/policy/{self.policy}", {"Name": "p", "Rules": rules})

    def test_settingsWithoutPermission(self) -> None:
        """
        A watch of settings raises L{Refused} while a key may not be read, instead of using the field's default, and
        recovers when the permission returns. Deleted keys do get their defaults.
        """
        folder = 'key_prefix "web/" { policy = "read" }'
        self.permit(folder)
        for token in (self.token, ""):
            for fewer_rules in ("", folder + ' key "web/workers" { policy = "deny" }'):
                self.permit(folder)
                self.put("/v1/kv/web/workers", "8")
                self.put("/v1/kv/web/colour", "blue")
                kv = self.program(token=token).client.kv
                watch = kv.watch_config("web/", Settings)
                self.assertEqual(self.cluster.result(watch.__anext__()), Settings(8, "blue"))
                self.permit(fewer_rules)
                self.put("/v1/kv/web/workers", "9")
                for refused in (watch, watch, kv.watch_config("web/", Settings)):
                    self.assertEqual(
                        self.assertRaises(Refused, self.cluster.result, refused.__anext__(), 1).status, 403
                    )
                self.permit(folder)
                self.assertEqual(self.cluster.result(watch.__anext__(), 1), Settings(9, "blue"))
                self.put("/v1/kv/web/?recurse", "", "DELETE")
                self.assertEqual(self.cluster.result(watch.__anext__(), 1), Settings())
            self.permit("")
            self.put("/v1/kv/web/workers", "8")
            self.assertRaises(Refused, self.cluster.result, kv.watch_config("web/").__anext__(), 1)

    def test_nestedSettingsWithoutPermission(self) -> None:
        """
        A watch of nested settings raises L{Refused} if a key or subfolder that it needs may not be read. A denied key
        that is not a field does no harm.
        """
        folder = 'key_prefix "web/" { policy = "read" }'
        for key in "pool/workers", "pool/colour", "limits/a", "unused":
            self.put(f"/v1/kv/web/{key}", "8")
        self.permit(folder + ' key "web/unused" { policy = "deny" }')
        kv = self.program(token=self.token).client.kv
        complete = self.cluster.result(kv.watch_config("web/", Nested).__anext__())
        self.assertEqual(complete, Nested(Settings(8, "8"), {"a": 8}))
        for denied in 'key "web/pool/workers"', 'key_prefix "web/pool/"', 'key_prefix "web/limits/"':
            self.permit(f'{folder} {denied} {{ policy = "deny" }}')
            self.assertRaises(Refused, self.cluster.result, kv.watch_config("web/", Nested).__anext__(), 1)

    def nested_with_default_token(self, secret: str | None = None) -> Deferred[Nested]:
        """Watch without a token. The agent's token may read only the key that this writes."""
        self.permit('key "web/pool/workers" { policy = "read" }')
        self.put("/v1/kv/web/pool/workers", "8")
        self.put("/v1/agent/token/default", {"Token": self.token if secret is None else secret})
        return self.program().client.kv.watch_config("web/", Nested).__anext__()

    def test_absentKeyWithDefaultToken(self) -> None:
        """An absent key gets its default without a permission for it, if the list says that nothing is hidden."""
        self.assertEqual(self.cluster.result(self.nested_with_default_token()), Nested(Settings(8)))

    def test_hiddenKeyWithDefaultToken(self) -> None:
        """A key that the agent's default token may not read is refused."""
        self.put("/v1/kv/web/pool/colour", "blue")
        self.assertRaises(Refused, self.cluster.result, self.nested_with_default_token(), 1)

    def test_hiddenKeyOfAnonymous(self) -> None:
        """
        A watch of settings that runs as the anonymous token is refused if one of its keys exists but may not be read.
        """
        self.put("/v1/kv/web/pool/colour", "blue")
        for secret in ("", "anonymous"):
            error = self.assertRaises(Refused, self.cluster.result, self.nested_with_default_token(secret), 1)
            self.assertIn("key:read", str(error))

    @slow
    def test_hiddenKeyWithLocalToken(self) -> None:
        """A local default token is anonymous in another datacenter, so a key that is missing there is refused."""
        tokens = {"initial_management": "root", "replication": "root"}
        acl = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        configuration = {"acl": acl, "primary_datacenter": "dc1"}
        self.cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(10)
        self.put("/v1/kv/web/workers?dc=dc2", "8")
        self.put("/v1/agent/token/default", {"Token": self.put("/v1/acl/token", {"Local": True}).json()["SecretID"]})
        watch = self.program().client.kv.watch_config("web/", Settings, datacenter="dc2")
        self.assertIn("key:read", str(self.assertRaises(Refused, self.cluster.result, watch.__anext__(), 1)))

    def test_nestedSettingsAsJSON(self) -> None:
        """A field whose key has JSON needs no permission for the keys below it."""
        for key, value in {"pool": '{"workers": 8}', "limits": "{}", "fallback": "null", "unused": "1"}.items():
            self.put(f"/v1/kv/web/{key}", value)
        self.permit(" ".join(f'key "web/{key}" {{ policy = "read" }}' for key in ("pool", "limits", "fallback")))
        watch = self.program(token=self.token).client.kv.watch_config("web/", Nested)
        self.assertEqual(self.cluster.result(watch.__anext__()), Nested(Settings(8), {}))

    def test_instancesWithoutPermission(self) -> None:
        """A watch does not report that all instances are gone when they may no longer be read."""
        self.permit('service "web" { policy = "read" } node_prefix "" { policy = "read" }')
        registration = {"Node": "n", "Address": "10.0.0.9", "Service": {"Service": "web"}}
        self.put("/v1/catalog/register", registration)
        watch = self.program(token=self.token).client.services.watch("web")
        self.assertEqual(len(self.cluster.result(watch.__anext__())), 1)
        self.permit("")
        self.put("/v1/catalog/register", {**registration, "Address": "10.0.0.10"})
        self.assertRaises(Refused, self.cluster.result, watch.__anext__(), 1)

    def test_token(self) -> None:
        """The token of the client is sent with each request."""
        client = self.program(token="root").client
        self.assertTrue(self.cluster.result(client.kv.put("colour", "blue")))
