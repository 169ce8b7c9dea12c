"""What the web UI asks about keys: with access control, at a client agent and at each of three servers."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.api.methods.kv import event_walker, history
from txconsul.state.kv_events import changes, large_writes
from txconsul.testing import MemoryCluster

ROUTE = "/v1/txconsul/kv"
MANAGER = "8a4ad1b2-0000-4000-8000-000000000001"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER, "agent": MANAGER}}
CONFIGURATION = {
    "acl": ACL,
    "http_config": {"block_endpoints": ["/v1/kv/blocked/"]},
    "kv_events": {"enabled": True},
}


@slow
class BrowsingTests(SynchronousTestCase):
    """The user's token may write below C{a/}, but not read C{a/secret}."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(3, 1, configuration=CONFIGURATION).start()
        self.addCleanup(self.cluster.stop)
        self.agent = self.cluster["client1"]
        rules = 'key_prefix "a/" { policy = "write" } key "a/secret" { policy = "deny" }'
        self.json("PUT", "/v1/acl/policy", {"Name": "a", "Rules": rules})
        self.user = self.json("PUT", "/v1/acl/token", {"Policies": [{"Name": "a"}]})["SecretID"]

    def ask(self, method: str, path: str, body: Any = b"", token: str = MANAGER) -> Any:
        """The response of the chosen agent."""
        return self.agent.ask(method, path, body, {"X-Consul-Token": token})

    def json(self, method: str, path: str, body: Any = b"", token: str = MANAGER) -> Any:
        """The decoded body of a successful response."""
        response = self.ask(method, path, body, token)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def row(self, key: str) -> Any:
        """A key as its folder lists it."""
        return self.json("GET", f"{ROUTE}/folder?prefix={key}&limit=1")["Keys"][0]

    def test_anyAgent(self) -> None:
        """
        Every agent serves folder listings, searches, histories and deletions of keys, without the keys that the token
        may not read. Blocked prefixes get 403, and invalid parameters 400.
        """
        for key in ("a/b", "a/c/d", "a/c/e", "a/secret", "a/gone", "b"):
            self.json("PUT", f"/v1/kv/{key}", b"one")
        self.json("PUT", "/v1/kv/a/b?flags=3", b"two")
        self.json("DELETE", "/v1/kv/a/gone")
        self.json("DELETE", "/v1/kv/b")
        self.cluster.advance(1)
        for agent in self.cluster.agents.values():
            self.agent = agent
            response = self.ask("GET", f"{ROUTE}/folder?prefix=a/&dc=dc1", token=self.user)
            self.assertEqual(response.headers["x-consul-results-filtered-by-acls"], "true")
            rows = [(row["Key"], row["Size"], row.get("Count")) for row in response.json()["Keys"]]
            self.assertEqual(rows, [("a/b", 3, None), ("a/c/", 0, 2)])
            found = self.json("GET", f"{ROUTE}/search?value=NE", token=self.user)["Keys"]
            self.assertEqual([(row["Key"], row["Match"]["Text"]) for row in found], [("a/c/d", "ne"), ("a/c/e", "ne")])
            self.assertEqual(self.json("GET", f"{ROUTE}/search?name=none"), {"After": "", "Keys": [], "Limit": ""})
            part = self.json("GET", f"{ROUTE}/history?key=a/b", token=self.user)
            changes = [(change["OldValue"], change["Value"], change["Flags"]) for change in part["Changes"]]
            self.assertEqual((changes, part["Before"]), ([("b25l", "dHdv", 3), (None, "b25l", 0)], 0))
            self.assertLessEqual(part["Since"][:19], part["Changes"][1]["Time"][:19])
            deleted = self.json("GET", f"{ROUTE}/deletions", token=self.user)["Changes"]
            self.assertEqual([(change["Key"], change["OldValue"]) for change in deleted], [("a/gone", None)])
            self.assertEqual(self.ask("GET", f"{ROUTE}/history?key=a/secret", token=self.user).status, 403)
        for query in ("history?key=blocked/a&prefix=a", "search?prefix=blocked/", "deletions?prefix=blocked/"):
            self.assertEqual(self.ask("GET", f"{ROUTE}/{query}").status, 403)
        for query in ("history", "history?key=a&before=x", "folder?limit=0", f"search?value={'x' * 257}"):
            self.assertEqual(self.ask("GET", f"{ROUTE}/{query}").status, 400)

    @slow
    def test_withoutLeader(self) -> None:
        """Without a leader, listings, searches and histories of keys work with C{?stale}, and get 500 without it."""
        self.json("PUT", "/v1/kv/a/b", b"one")
        self.cluster.advance(1)
        self.cluster["server1"].kill()
        self.cluster["server2"].kill()
        self.cluster.advance(60)
        for query, field in (
            ("folder?prefix=a/", "Keys"),
            ("search?value=one", "Keys"),
            ("history?key=a/b", "Changes"),
        ):
            self.assertEqual([row["Key"] for row in self.json("GET", f"{ROUTE}/{query}&stale")[field]], ["a/b"])
            self.assertEqual(self.ask("GET", f"{ROUTE}/{query}").status, 500)

    @slow
    def test_namesOfRoutes(self) -> None:
        """
        Keys named like the routes, such as C{history} or C{search}, can be written. A write gets 403 if its key or its
        C{ttl_of} is blocked.
        """
        keys = sorted(name + rest for name in ("deletions", "folder", "history", "search") for rest in ("", "/a", "s"))
        for key in keys:
            self.assertTrue(self.json("PUT", f"{ROUTE}/{key}?ttl=1h", b"one"))
        self.assertEqual(self.json("GET", "/v1/kv/?keys"), keys)
        for query in ("blocked/a?cas=0&ttl_of=folder", "a?cas=0&ttl_of=blocked/a"):
            self.assertEqual(self.ask("PUT", f"{ROUTE}/{query}").status, 403)

    def test_partsOfHistory(self) -> None:
        """
        Whichever limit splits a key's history into pages, the pages have each change exactly once, and none of a key
        with a longer name. Deletions beyond C{ENTRY_CHANGES_MAX} are counted as omitted.
        """
        for number in range(1, 8):
            self.json("PUT", f"/v1/kv/a/b?flags={number}", b"x" * 30_000)
            self.json("PUT", f"/v1/kv/a/bb?flags={number}")
        for limit, value in (
            ("CHANGES_MAX", 2),
            ("VALUE_BYTES_MAX", 100_000),
            ("SEARCHED_ENTRIES_MAX", 3),
            ("SEARCHED_BYTES_MAX", 100_000),
        ):
            patch = self.patch(event_walker if limit.startswith("SEARCHED") else history, limit, value)
            parts = [self.json("GET", f"{ROUTE}/history?key=a/b")]
            while parts[-1]["Before"]:
                parts.append(self.json("GET", f"{ROUTE}/history?key=a/b&before={parts[-1]['Before']}"))
            self.assertGreater(len(parts), 3, limit)
            self.assertEqual([change["Flags"] for part in parts for change in part["Changes"]], [7, 6, 5, 4, 3, 2, 1])
            patch.restore()
        self.json("DELETE", "/v1/kv/a/?recurse")
        self.patch(history, "ENTRY_CHANGES_MAX", 1)
        part = self.json("GET", f"{ROUTE}/deletions?prefix=a/")
        self.assertEqual(([change["Key"] for change in part["Changes"]], part["Omitted"]), (["a/bb"], 1))

    def test_gap(self) -> None:
        """The history and the deletions name a large write of their keys that is not kept, and continue past it."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "BYTES_MAX", 0)
        for key in ("mine/a", "theirs/a", "theirs/b"):
            self.json("PUT", f"/v1/kv/{key}")
        self.json("DELETE", "/v1/kv/mine/a")
        self.json("DELETE", "/v1/kv/theirs/?recurse")
        for query, types, gaps in (
            ("history?key=theirs/a", ["put"], 1),
            ("deletions?prefix=", ["delete"], 1),
            ("history?key=mine/a", ["delete", "put"], 0),
            ("deletions?prefix=mine/", ["delete"], 0),
        ):
            part = self.json("GET", f"{ROUTE}/{query}")
            self.assertEqual(([one["Type"] for one in part["Changes"]], len(part.get("Gaps", ()))), (types, gaps))

    def test_largeWrite(self) -> None:
        """The history and the deletions have the keys of a large write that is kept, and no gap."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "PIECE_EVENTS", 2)
        self.patch(history, "ENTRY_CHANGES_MAX", 3)
        for name in "abcde":
            self.json("PUT", f"/v1/kv/tree/{name}", b"one")
        self.json("DELETE", "/v1/kv/tree/?recurse")
        deletions, versions = (self.json("GET", f"{ROUTE}/{q}") for q in ("deletions?prefix=", "history?key=tree/a"))
        self.assertEqual([change["Key"] for change in deletions["Changes"]], ["tree/e", "tree/d", "tree/c"])
        self.assertEqual((deletions["Omitted"], versions["Changes"][0]["OldValue"]), (2, "b25l"))
        self.assertNotIn("Gaps", deletions | versions)

    @slow
    def test_keepExpiry(self) -> None:
        """
        A write with C{ttl_of} gives a key the latest expiration time of the named key, and keeps its lock. Such a write
        needs C{cas}, no C{ttl} and permission for both keys, and fails once the named key has expired.
        """
        session = self.json("PUT", "/v1/session/create", {"Node": "server1", "NodeChecks": []})["ID"]
        self.json("PUT", f"{ROUTE}/a/b?ttl=10s&acquire={session}", b"one")
        index = self.row("a/b")["ModifyIndex"]
        self.json("PUT", f"{ROUTE}/a/b?ttl=60s&acquire={session}", b"one")
        renewed = self.row("a/b")["ExpiresAt"]
        self.cluster.advance(20)
        self.assertTrue(self.json("PUT", f"{ROUTE}/a/b?cas={index}&ttl_of=a/b", b"two", self.user))
        self.assertFalse(self.json("PUT", f"{ROUTE}/a/b?cas={index}&ttl_of=a/b", b"three"))
        (entry,) = self.json("GET", "/v1/kv/a/b")
        self.assertEqual((entry["Value"], entry["Session"], entry["LockIndex"]), ("dHdv", session, 1))
        self.assertTrue(self.json("PUT", f"{ROUTE}/history?cas=0&ttl_of=a/b", b"two"))
        self.assertEqual((self.row("a/b")["ExpiresAt"], self.row("history")["ExpiresAt"]), (renewed, renewed))
        for query, status in (
            ("a/c?ttl_of=a/b", 400),
            ("a/c?cas=0&ttl_of=", 400),
            ("a/c?cas=0&ttl=1s&ttl_of=a/b", 400),
            ("a/c?cas=0&ttl_of=a/secret", 403),
            ("c?cas=0&ttl_of=a/b", 403),
        ):
            self.assertEqual(self.ask("PUT", f"{ROUTE}/{query}", token=self.user).status, status, query)
        self.cluster.advance(45)
        self.assertFalse(self.json("PUT", f"{ROUTE}/a/c?cas=0&ttl_of=a/b"))
        self.assertEqual(self.json("GET", "/v1/kv/?keys"), [])

    def test_keepExpiryDuringRenewal(self) -> None:
        """A write with C{ttl_of} keeps the longer TTL of a renewal that the leader has proposed but not applied yet."""
        self.json("PUT", f"{ROUTE}/a/b?ttl=10s", b"one")
        before = self.row("a/b")
        leader = next(self.cluster[name] for name in ("server1", "server2", "server3") if self.cluster[name].leads)
        for name in ("server1", "server2", "server3"):
            if self.cluster[name] is not leader:
                self.cluster[name].pause(0.2)
        writes = []
        for query, value in (("ttl=60s", b"one"), (f"cas={before['ModifyIndex']}&ttl_of=a/b", b"two")):
            writes.append(leader.request("PUT", f"{ROUTE}/a/b?{query}", value, {"X-Consul-Token": MANAGER}))
            self.cluster.advance(0.05)
        self.assertEqual([self.cluster.result(write).text.strip() for write in writes], ["true", "true"])
        self.assertGreaterEqual(self.row("a/b")["ExpiresAt"], before["ExpiresAt"] + 50_000)


class ListPolicyTests(SynchronousTestCase):
    """With C{enable_key_list_policy}."""

    def test_lists(self) -> None:
        """
        Listing, searching and reading deletions under a prefix need the permission C{list}. The history of one key
        needs only C{read}.
        """
        acl = {**ACL, "enable_key_list_policy": True}
        cluster = MemoryCluster(configuration={**CONFIGURATION, "acl": acl}).start()
        self.addCleanup(cluster.stop)
        ask, manager = cluster["server1"].ask, {"X-Consul-Token": MANAGER}
        rules = 'key_prefix "" { policy = "read" } key_prefix "a/" { policy = "list" }'
        ask("PUT", "/v1/acl/policy", {"Name": "a", "Rules": rules}, manager)
        token = ask("PUT", "/v1/acl/token", {"Policies": [{"Name": "a"}]}, manager).json()["SecretID"]
        queries = [f"{route}?prefix={prefix}" for prefix in ("a/", "b/") for route in ("folder", "search", "deletions")]
        statuses = [
            ask("GET", f"{ROUTE}/{query}", b"", {"X-Consul-Token": token}).status
            for query in (*queries, "history?key=b/c")
        ]
        self.assertEqual(statuses, [200, 200, 200, 403, 403, 403, 200])
