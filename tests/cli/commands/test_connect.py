"""C{txconsul connect}."""

import json
import os

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke

PATH = "/v1/connect/ca/configuration"
CONFIG = {"Provider": "consul", "Config": {"LeafCertTTL": "24h"}, "ModifyIndex": 7, "ForceWithoutCrossSigning": False}


class AuthorityTests(SynchronousTestCase):
    """C{connect ca}."""

    def set(self, text: str, *flags: str) -> tuple[Outcome, FakeAgent]:
        """Send a file."""
        path = self.mktemp()
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        agent = FakeAgent({f"PUT {PATH}": answer("")})
        return invoke("connect", "ca", "set-config", f"-config-file={path}", *flags, agent=agent), agent

    def test_shown(self) -> None:
        """
        C{connect ca get-config} passes C{-stale} on and prints the configuration as JSON. A failed request gives exit
        status 1.
        """
        agent = FakeAgent({f"GET {PATH}?stale=": answer(json.dumps(CONFIG))})
        found = invoke("connect", "ca", "get-config", "-stale", agent=agent)
        self.assertEqual((found.status, json.loads(found.out)), (0, CONFIG))
        self.assertEqual(invoke("connect", "ca", "get-config", agent=FakeAgent({})).status, 1)

    def test_set(self) -> None:
        """C{connect ca set-config} sends the file's configuration, with C{ForceWithoutCrossSigning} set by its flag."""
        found, agent = self.set(json.dumps(CONFIG), "-force-without-cross-signing")
        self.assertEqual((found.status, found.out), (0, b"Configuration updated!\n"))
        self.assertEqual(json.loads(agent.bodies[-1]), {**CONFIG, "ForceWithoutCrossSigning": True})

    def test_refused(self) -> None:
        """Without a file, or with an invalid one, nothing is sent."""
        for text in ("", "{", "[]"):
            found, agent = self.set(text)
            self.assertIn("Error parsing config file: ", found.err)
            self.assertEqual((found.status, agent.bodies), (1, []))
        missing = os.path.join(self.mktemp(), "x")
        for flags, words in (([], "The -config-file flag is required"), ([f"-config-file={missing}"], "Error reading")):
            found = invoke("connect", "ca", "set-config", *flags, agent=FakeAgent({}))
            self.assertEqual((found.status, words in found.err), (1, True))


class ProxyTests(SynchronousTestCase):
    """C{txconsul connect proxy}, without running it."""

    def refusal(self, *flags: str, services: object = None) -> str:
        """The error of a command that must fail."""
        agent = FakeAgent({"GET /v1/agent/services": answer(json.dumps(services or {}))})
        found = invoke("connect", "proxy", *flags, agent=agent)
        self.assertEqual((found.status, found.out), (1, b""))
        return found.err

    def test_mistakes(self) -> None:
        """Wrong flags are reported at once."""
        for flags, words in (
            ((), "One of -sidecar-for, -proxy-id and -service"),
            (("-service=web", "-upstream=db"), "'db'"),
            (("-service=web", "-listen=:80"), "-service-addr must be specified"),
            (("-service=web", "-listen=here", "-service-addr=:80"), "here: missing port"),
            (("-service=web", "-register"), "-register may only"),
            (("-proxy-id=web", "-register"), "-register may only"),
            (("-service=web", "-log-level=loud"), "Invalid log level: loud"),
            (("-service=web", "more"), "non-flag arguments"),
        ):
            self.assertIn(words, self.refusal(*flags), flags)

    def test_sidecars(self) -> None:
        """A service with several sidecars, or none, is an error."""
        sidecar = {"Kind": "connect-proxy", "Proxy": {"DestinationServiceID": "Web"}}
        self.assertIn("No sidecar proxy registered for web", self.refusal("-sidecar-for=web", services={"a": {}}))
        found = self.refusal("-sidecar-for=web", services={"b": sidecar, "a": sidecar})
        self.assertIn("one of the following IDs: a, b", found)
