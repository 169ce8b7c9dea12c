"""C{txconsul connect expose}."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke

INTENTION = "/v1/connect/intentions/exact?destination=web&source=in"
HEADERS = {"Set": {"x": "1"}}


class ExposeTests(SynchronousTestCase):
    """The gateway has a listener with two services."""

    def expose(self, *flags: str, intention: object = None, is_written: bool = True) -> tuple[Outcome, list[Any]]:
        """Expose C{web}. @return: also the bodies that were sent."""
        services = [{"Name": "api"}, {"Name": "web", "Hosts": ["old"], "RequestHeaders": HEADERS}]
        entry = {"Name": "in", "ModifyIndex": 7, "Listeners": [{"Port": 80, "Protocol": "http", "Services": services}]}
        agent = FakeAgent(
            {
                "GET /v1/config/ingress-gateway/in": answer(json.dumps(entry)),
                "PUT /v1/config?cas=7": answer(json.dumps(is_written)),
                f"GET {INTENTION}": answer(json.dumps(intention), 200 if intention else 404),
                f"PUT {INTENTION}": answer("true"),
            }
        )
        outcome = invoke("connect", "expose", "-ingress-gateway=in", "-service=default/web", *flags, agent=agent)
        return outcome, [json.loads(body) for body in agent.bodies if body]

    def test_newListener(self) -> None:
        """Another port gets another listener, and an intention that denies is replaced."""
        outcome, (entry, intention) = self.expose("-port=81", intention={"Action": "deny"})
        self.assertEqual((outcome.status, intention["Action"]), (0, "allow"))
        new = {"Port": 81, "Protocol": "tcp", "Services": [{"Name": "web", "Hosts": None}]}
        self.assertEqual((entry["Listeners"][0]["Port"], entry["Listeners"][1:]), (80, [new]))

    def test_update(self) -> None:
        """Only the hosts of an exposed service change. An intention that allows all or some requests stays."""
        for intention in ({"Action": "allow"}, {"Permissions": [{"Action": "allow"}]}):
            outcome, (entry,) = self.expose("-port=80", "-protocol=http", "-host=a", "-host=b", intention=intention)
            services = [{"Name": "api"}, {"Name": "web", "Hosts": ["a", "b"], "RequestHeaders": HEADERS}]
            self.assertEqual(entry["Listeners"][0]["Services"], services)
            self.assertEqual(
                outcome.out.decode().splitlines(),
                [
                    'Updating service definition for "web" on listener with port 80',
                    'Successfully updated config entry for ingress service "in"',
                    'Intention already exists for "in" -> "web"',
                ],
            )

    def test_changedMeanwhile(self) -> None:
        """If the gateway's entry was changed meanwhile, C{connect expose} fails and writes no intention."""
        outcome, bodies = self.expose("-port=81", is_written=False)
        self.assertEqual((outcome.status, len(bodies)), (1, 1))
        self.assertIn("was changed while attempting to update", outcome.err)

    def test_mistakes(self) -> None:
        """
        C{connect expose} fails without writing anything if a flag is missing or invalid, or if the protocol conflicts
        with the listener's.
        """
        for flags, message in (
            ((), "A port must be provided"),
            (("-port=80",), 'Listener on port 80 already configured with conflicting protocol "http"'),
            (("-service=",), "A service name must be given"),
            (("-service=team/web",), "Invalid service name: only Consul Enterprise"),
            (("-ingress-gateway=a/b/c/d",), "Invalid ingress gateway name: expected NAME"),
        ):
            outcome, bodies = self.expose(*flags)
            self.assertEqual((outcome.status, bodies), (1, []))
            self.assertIn(message, outcome.err)
