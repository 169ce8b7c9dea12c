"""C{/v1/txconsul/kv}: pages of keys, and keys that expire."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from tests.api.methods.serving import BEGINNING, SECOND
from txconsul.testing import MemoryCluster

ROUTE = "/v1/txconsul/kv"


class NoOthers:
    """A group in which every server is txconsul."""

    def other_servers(self) -> list[str]:
        """There are none."""
        return []


class PageTests(SynchronousTestCase):
    """GET."""

    def setUp(self) -> None:
        self.asking = Asking()
        self.asking.served.leader.expiry = NoOthers()
        for key in ("a/1", "a/2", "a/3", "b/1"):
            self.asking.ask("PUT", f"/v1/kv/{key}?flags=7", b"x")

    def names(self, query: str) -> list[str]:
        """The names in a page."""
        return [row["Key"] for row in self.asking.get(f"{ROUTE}?{query}")["Keys"]]

    def test_page(self) -> None:
        """
        A page of keys has their metadata, the total count, and a link to the next page. The parameters C{after},
        C{values} and C{reverse} select what it shows.
        """
        answer = self.asking.ask("GET", f"{ROUTE}?prefix=a/&limit=2&token=secret")
        self.assertIn(b"X-Consul-Index: 3\r\n", answer.head)
        self.assertIn(b'Link: </v1/txconsul/kv?prefix=a%2F&limit=2&after=a%2F2>; rel="next"\r\n', answer.head)
        page = self.asking.get(f"{ROUTE}?prefix=a/&limit=2")
        self.assertEqual((page["Count"], page["After"]), (3, "a/2"))
        self.assertEqual(
            page["Keys"][0], {"Key": "a/1", "Flags": 7, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 1}
        )
        self.assertEqual(self.asking.get(f"{ROUTE}?prefix=a/&after=a/2&values")["Keys"][0]["Value"], "eA==")
        self.assertEqual(self.names("prefix=a/&after=a/2"), ["a/3"])
        self.assertEqual(self.names("reverse&limit=3"), ["b/1", "a/3", "a/2"])
        self.assertEqual(self.names("reverse&limit=3&after=a/2"), ["a/1"])
        self.assertEqual(self.asking.get(f"{ROUTE}?prefix=none"), {"After": "", "Count": 0, "Keys": []})

    def test_false(self) -> None:
        """A boolean parameter with a false value acts as if it were absent. A value that is no boolean gets 400."""
        plain = self.asking.ask("GET", ROUTE).body
        for query in ("reverse=false", "values=false", "values=0&pretty=false", "stale&consistent=False"):
            self.assertEqual(self.asking.ask("GET", f"{ROUTE}?{query}").body, plain, query)
        self.assertEqual(self.names("reverse=true&limit=1"), ["b/1"])
        response = self.asking.ask("GET", f"{ROUTE}?reverse=no")
        self.assertEqual((response.status, response.body), (400, b"reverse: expected true or false, got 'no'"))

    def test_anyBytes(self) -> None:
        """Following the C{Link} header visits each key once, even if the keys are not valid UTF-8."""
        for key in ("c/%FE", "c/%FF", "c/%FF%26"):
            self.asking.ask("PUT", f"/v1/kv/{key}")
        target, found = f"{ROUTE}?prefix=c/&limit=1", 0
        while target:
            answer = self.asking.ask("GET", target)
            found += 1
            target = answer.head.partition(b"Link: <")[2].partition(b">")[0].decode()
        self.assertEqual(found, 3)

    def test_limit(self) -> None:
        """A C{limit} that is negative, above 1000 or no number gets 400, and the error names the valid range."""
        for text in ("1001", "-1", "x", "9" * 30):
            answer = self.asking.ask("GET", f"{ROUTE}?limit={text}")
            self.assertEqual((answer.status, b"from 0 to 1000" in answer.body), (400, True))

    def test_replication(self) -> None:
        """
        C{GET /v1/txconsul/kv/replication} returns an empty list if no keys are replicated. A PUT to that path writes a
        key named C{replication}.
        """
        self.assertEqual(self.asking.get(f"{ROUTE}/replication"), [])
        self.assertEqual(self.asking.ask("PUT", f"{ROUTE}/replication?ttl=90s", b"x").body, b"true")
        self.assertEqual(self.names("prefix=r"), ["replication"])

    def test_expiry(self) -> None:
        """Pages show when keys expire; Consul's routes do not."""
        for target in (f"{ROUTE}/d?ttl=90s", f"{ROUTE}/e?ttl=90s&cas=0"):
            self.assertEqual(self.asking.ask("PUT", target, b"x").body, b"true")
        self.assertEqual(self.asking.ask("PUT", f"{ROUTE}/e?ttl=90s&cas=0", b"x").body, b"false")
        (shown,) = self.asking.get(f"{ROUTE}?prefix=d")["Keys"]
        self.assertEqual(shown["ExpiresAt"], (BEGINNING + 1090 * SECOND) // 1_000_000)
        for target in ("/v1/kv/d", "/v1/kv/?recurse"):
            self.assertNotIn(b"Expires", self.asking.ask("GET", target).body)


class ClientAgentTests(SynchronousTestCase):
    """The same through a client agent."""

    def test_blocking(self) -> None:
        """A blocking query returns when a key below the prefix has changed."""
        cluster = MemoryCluster(clients=1).start()
        client = cluster.clients[0]
        cluster.until(lambda: client.ask("GET", "/v1/status/leader").status == 200)
        for key in ("a/1", "a/2", "b/1"):
            client.ask("PUT", f"/v1/kv/{key}", "x")
        first = client.ask("GET", f"{ROUTE}?prefix=a/&limit=1&values")
        self.assertEqual((first.json()["Count"], first.json()["Keys"][0]["Value"]), (2, "eA=="))
        waiting = client.request("GET", f"{ROUTE}?prefix=a/&limit=1&index={first.index}&wait=60s")
        cluster.advance(1.0)
        client.ask("PUT", "/v1/kv/b/1", "y")
        cluster.advance(1.0)
        self.assertNoResult(waiting)
        client.ask("DELETE", "/v1/kv/a/2")
        self.assertEqual(cluster.result(waiting).json()["Count"], 1)
        self.assertEqual(client.ask("GET", f"{ROUTE}?stale&consistent").status, 400)
