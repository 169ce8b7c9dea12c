"""txconsul intention."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke

PATH = "/v1/connect/intentions"
WEB: dict[str, Any] = {"SourceName": "web", "DestinationName": "db", "Action": "allow", "Precedence": 9}


class IntentionTests(SynchronousTestCase):
    """The commands."""

    def test_create(self) -> None:
        """
        C{intention create} sends the source's namespace and name, and the metadata. C{-allow} with C{-deny}, or only
        one service, makes it fail.
        """
        agent = FakeAgent({f"POST {PATH}": lambda request: answer('{"ID": "i"}')})
        outcome = invoke("intention", "create", "-deny", "-meta=a=b", "team/web", "*", agent=agent)
        self.assertEqual((outcome.status, outcome.out), (0, b"Created: team/web => * (deny)\n"))
        sent = json.loads(agent.bodies[-1])
        self.assertEqual((sent["SourceNS"], sent["SourceName"], sent["Meta"]), ("team", "web", {"a": "b"}))
        self.assertEqual(invoke("intention", "create", "-allow", "-deny", "a", "b", agent=agent).status, 1)
        self.assertEqual(invoke("intention", "create", "a", agent=agent).status, 1)

    def test_replaced(self) -> None:
        """-replace changes the present intention by its ID."""
        agent = FakeAgent(
            {
                f"GET {PATH}/exact?destination=db&source=web": lambda request: answer(json.dumps(WEB | {"ID": "i1"})),
                f"PUT {PATH}/i1": lambda request: answer('{"ID": "i1"}'),
            }
        )
        outcome = invoke("intention", "create", "-replace", "web", "db", agent=agent)
        self.assertEqual((outcome.status, outcome.out, agent.requests[-1].method), (0, b"", "PUT"))

    def test_check(self) -> None:
        """C{intention check} exits with 0 for an allowed connection, 1 for a denied one, and 2 after an error."""
        target = f"GET {PATH}/check?destination=db&source=web&source-type=consul"
        for body, said, status in (('{"Allowed": true}', b"Allowed\n", 0), ('{"Allowed": false}', b"Denied\n", 1)):
            outcome = invoke("intention", "check", "web", "db", agent=FakeAgent({target: answer(body)}))
            self.assertEqual((outcome.status, outcome.out), (status, said))
        self.assertEqual(invoke("intention", "check", "web", "db", agent=FakeAgent()).status, 2)
        self.assertEqual(invoke("intention", "check", "web", agent=FakeAgent()).status, 2)

    def test_get(self) -> None:
        """
        C{intention get} prints source, destination, metadata and permissions, and the zero time if there is no creation
        time. A missing intention is an error.
        """
        target = f"GET {PATH}/exact?destination=db&source=web"
        permissions = [{"Action": "allow", "HTTP": {"PathExact": "/"}}]
        found = WEB | {"Meta": {"team": "shop"}, "Permissions": permissions}
        outcome = invoke("intention", "get", "web", "db", agent=FakeAgent({target: answer(json.dumps(found))}))
        lines = outcome.out.decode().splitlines()
        self.assertEqual(lines[:2], ["Source:       web", "Destination:  db"])
        self.assertIn("Meta[team]:   shop", lines)
        self.assertIn("Created At:   Monday, 01-Jan-01 00:00:00 UTC", lines)
        self.assertEqual(json.loads(outcome.out.decode().partition("Permissions:\n")[2]), permissions)
        missing = invoke("intention", "get", "web", "db", agent=FakeAgent({target: answer("no", 404)}))
        self.assertEqual(missing.err, 'Intention not found with source "web" and destination "db"\n')
        self.assertEqual(invoke("intention", "get", agent=FakeAgent()).status, 1)

    def test_list(self) -> None:
        """C{intention list} prints a table, and exits with 2 if there are no intentions."""
        outcome = invoke("intention", "list", agent=FakeAgent({f"GET {PATH}": answer(json.dumps([WEB]))}))
        self.assertEqual(outcome.out.decode().splitlines()[1].split(), ["web", "allow", "db", "9"])
        self.assertEqual(invoke("intention", "list", agent=FakeAgent({f"GET {PATH}": answer("[]")})).status, 2)

    def test_match(self) -> None:
        """C{intention match -source} prints a matching intention with its source, destination and action."""
        agent = FakeAgent({f"GET {PATH}/match?by=source&name=web": answer(json.dumps({"web": [WEB]}))})
        self.assertEqual(invoke("intention", "match", "-source", "web", agent=agent).out, b"web => db (allow)\n")

    def test_delete(self) -> None:
        """C{intention delete} takes either source and destination, or an ID. A failed request gives exit status 1."""
        agent = FakeAgent(
            {
                f"DELETE {PATH}/exact?destination=db&source=web": answer("true"),
                f"DELETE {PATH}/i1": answer("true"),
            }
        )
        for words in (("web", "db"), ("i1",)):
            self.assertEqual(invoke("intention", "delete", *words, agent=agent).out, b"Intention deleted.\n")
        self.assertEqual(invoke("intention", "delete", "i2", agent=agent).status, 1)
