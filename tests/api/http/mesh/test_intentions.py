"""C{/v1/connect/intentions}: intentions over HTTP."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry

PATH = "/v1/connect/intentions"


class IntentionTests(SynchronousTestCase):
    """Requests to one agent. Intentions are stored as config entries."""

    def setUp(self) -> None:
        self.asking = Asking()
        fact = SystemMetadataEntry(key="intention-format", value="config-entry")
        self.asking.served.store.tables.metadata.put(fact.key, fact)

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, str]:
        """Status and text of an answer."""
        answer = self.asking.ask(method, path, b"" if body is None else json.dumps(body).encode())
        return answer.status, answer.body.decode()

    def test_exact(self) -> None:
        """
        An intention that is written by source and destination can be read, listed and matched, and denies the
        connection. After its deletion, which can be repeated, the connection is allowed.
        """
        where = f"{PATH}/exact?source=web&destination=default/db"
        self.assertEqual(self.ask("GET", where), (404, "Intention not found"))
        self.assertEqual(self.ask("PUT", where, {"Action": "deny", "SourceName": "other"}), (200, "true"))
        found = self.asking.get(where)
        self.assertEqual((found["SourceName"], found["DestinationName"], found["Action"]), ("web", "db", "deny"))
        self.assertNotIn("CreatedAt", found)
        self.assertEqual(self.asking.get(PATH), [found])
        self.assertEqual(self.asking.get(f"{PATH}/match?by=destination&name=db&name=x"), {"db": [found], "x": None})
        self.assertEqual(self.ask("GET", f"{PATH}/check?source=web&destination=db"), (200, '{"Allowed":false}'))
        for _ in range(2):
            self.assertEqual(self.ask("DELETE", where), (200, "true"))
        self.assertEqual(self.ask("GET", f"{PATH}/check?source=web&destination=db"), (200, '{"Allowed":true}'))

    def test_older(self) -> None:
        """
        An intention that is created by POST gets an ID, by which it can be updated, read and deleted. A malformed ID
        gets 400.
        """
        wanted = {"SourceName": "web", "DestinationName": "db", "Action": "allow"}
        status, text = self.ask("POST", PATH, wanted)
        self.assertEqual(status, 200)
        where = f"{PATH}/{json.loads(text)['ID']}"
        self.assertEqual(self.ask("PUT", where, wanted | {"Action": "deny", "Meta": {"a": "b"}}), (200, text))
        found = self.asking.get(where)
        self.assertEqual((found["Action"], found["Meta"]), ("deny", {"a": "b"}))
        self.assertIn("CreatedAt", found)
        self.assertEqual(self.ask("DELETE", where), (200, "true"))
        self.assertEqual(self.ask("GET", where), (404, "Intention not found"))
        self.assertEqual(self.ask("GET", f"{PATH}/x")[0], 400)

    def test_refused(self) -> None:
        """
        Requests about intentions are refused with a reason if they have missing or malformed names, unknown fields, or
        namespaces and partitions of Consul Enterprise.
        """
        both = "source=a&destination=b"
        for method, path, body, status, text in (
            ("GET", f"{PATH}/exact?source=a", None, 500, "required query parameter 'destination' not set"),
            ("GET", f"{PATH}/check?source=peer:a/b&destination=c", None, 500, "cannot specify a peer here"),
            ("GET", f"{PATH}/exact?source=peer:a&destination=c", None, 500, "need to specify the service name"),
            ("GET", f"{PATH}/exact?source=team/a&destination=c", None, 500, "Namespaces is a Consul Enterprise"),
            ("GET", f"{PATH}/match?by=source&name=a/b/c/d", None, 500, "at most two '/'"),
            ("PUT", f"{PATH}/exact?{both}", {"Action": "allow", "SourcePeer": "p"}, 500, "SourcePeer field is not"),
            ("PUT", f"{PATH}/exact?{both}", {"Mood": "good"}, 400, "unknown field"),
            ("POST", PATH, {"SourceNS": "team"}, 400, "Invalid SourceNS(team)"),
            ("POST", PATH, {"DestinationPartition": "p"}, 400, "Cannot specify a destination partition"),
            ("POST", PATH, {"DestinationName": "b"}, 500, "2 errors occurred"),
            ("POST", PATH, {}, 403, "Permission denied"),
        ):
            answer = self.ask(method, path, body)
            self.assertEqual(answer[0], status, (path, answer))
            self.assertIn(text, answer[1])

    def test_notYet(self) -> None:
        """Before the migration from Consul 1.8, intentions cannot be written."""
        self.asking.served.store.tables.metadata.remove("intention-format")
        self.asking.served.store.tables.preserved[Command.INTENTION] = []
        status, text = self.ask("PUT", f"{PATH}/exact?source=a&destination=b", {"Action": "allow"})
        self.assertEqual((status, text), (500, "Intentions are read only while being upgraded to config entries"))

    def test_authorize(self) -> None:
        """A client certificate is authorized by the service name in it."""
        self.ask("PUT", f"{PATH}/exact?source=web&destination=db", {"Action": "deny"})

        def verdict(uri: str) -> tuple[int, str]:
            return self.ask("POST", "/v1/agent/connect/authorize", {"Target": "db", "ClientCertURI": uri})

        denied = "Matched L4 intention: default/web => default/db (Precedence: 9, Action: DENY)"
        known = "spiffe://a.consul/ns/default/dc/dc1/svc"
        self.assertEqual(json.loads(verdict(f"{known}/web")[1]), {"Authorized": False, "Reason": denied})
        self.assertTrue(json.loads(verdict(f"{known}/api")[1])["Authorized"])
        self.assertEqual(verdict("https://x")[0], 400)
        self.assertEqual(verdict("spiffe://a.consul/agent/client/dc/dc1/id/n")[0], 400)

    def test_namesakes(self) -> None:
        """A service of the same name in another namespace or partition is not the service of the intention."""
        self.ask("PUT", f"{PATH}/exact?source=web&destination=db", {"Action": "deny"})
        self.ask("PUT", f"{PATH}/exact?source=*&destination=db", {"Action": "deny"})

        def verdict(where: str) -> tuple[int, str]:
            uri = f"spiffe://a.consul{where}/dc/dc1/svc/web"
            return self.ask("POST", "/v1/agent/connect/authorize", {"Target": "db", "ClientCertURI": uri})

        by_default = {"Authorized": True, "Reason": "Default behavior configured by ACLs"}
        self.assertEqual(json.loads(verdict("/ns/team")[1]), by_default)
        self.assertIn("Matched", verdict("/ap/default/ns/default")[1])
        self.assertEqual(verdict("/ap/Team/ns/default"), (400, 'Mismatched partitions: "team" != "default"'))
