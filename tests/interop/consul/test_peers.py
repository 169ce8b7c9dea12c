"""
A real Consul server whose cluster is the peer of ours, whichever of the two made the token.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
from collections.abc import Callable
from typing import Any

from tests.interop.consul.beside_consul import BesideConsul
from tests.real.process import LISTENING, Answer, Process

Ask = Callable[..., Answer]


class PeerTests(BesideConsul):
    """Each cluster exports a service to the other."""

    theirs = {
        "server": True,
        "bootstrap": True,
        "datacenter": "dc2",
        "ports": {"dns": -1, "grpc": -1, "grpc_tls": 8503},
    }

    @property
    def ours(self) -> dict[str, Any]:  # type: ignore[override]
        """Our server listens on the address that it advertises."""
        return {"client_addr": self.bind_host}

    def write(self, ask: Ask, method: str, path: str, **body: Any) -> Any:
        """Write something, as soon as that can be."""
        made: list[Answer] = []

        def is_made() -> bool:
            made[:] = [ask(method, f"/v1/{path}", json.dumps(body))]
            return made[0].status == 200

        self.until(is_made)
        return made[0].json() if made[0].body else None

    def health(self, ask: Ask) -> list[tuple[str, str, str]]:
        """The node, tag and status of the imported service C{web}."""
        found = ask("GET", "/v1/health/service/web?peer=far").json()
        return [(one["Node"]["Node"], one["Service"]["Tags"][0], one["Checks"][0]["Status"]) for one in found]

    def check(self, made: Ask, used: Ask) -> None:
        """One cluster creates the token, the other one uses it."""
        token = self.write(made, "POST", "peering/token", PeerName="far")["PeeringToken"]
        self.write(used, "POST", "peering/establish", PeerName="far", PeeringToken=token)
        shared = [{"Name": "web", "Consumers": [{"Peer": "far"}]}]
        for ask, tag in ((self.ask, "ours"), (self.ask_them, "theirs")):
            health = {"CheckID": "web", "TTL": "1h"}
            self.write(ask, "PUT", "agent/service/register", Name="web", Port=80, Tags=[tag], Check=health)
            self.write(ask, "PUT", "agent/check/pass/web")
            self.write(ask, "PUT", "config", Kind="exported-services", Name="default", Services=shared)
        self.until(lambda: self.health(self.ask) == [("theirs", "theirs", "passing")])
        self.until(lambda: self.health(self.ask_them) == [("ours", "ours", "passing")])
        for ask in (self.ask, self.ask_them):
            self.write(ask, "PUT", "agent/check/fail/web")
        self.until(lambda: self.health(self.ask) == [("theirs", "theirs", "critical")])
        self.until(lambda: self.health(self.ask_them) == [("ours", "ours", "critical")])
        for ask in (made, used):
            status = ask("GET", "/v1/peering/far").json()
            self.assertEqual(status["State"], "ACTIVE")
            streamed = status["StreamStatus"]
            self.assertEqual((streamed["ImportedServices"], streamed["ExportedServices"]), (["web"], ["web"]))
        jobs = self.ask("GET", "/v1/txconsul/diagnosis").json()["Summary"]["Jobs"]
        self.assertEqual([job["Name"] for job in jobs if job["Failures"] and job["Area"] == "peers"], [])

    def check_end(self, ends: Ask, other: Ask) -> None:
        """One cluster ends the peering. Both delete the imported data."""
        self.write(ends, "DELETE", "peering/far")
        self.until(lambda: ends("GET", "/v1/peerings").json() == [])
        self.until(lambda: other("GET", "/v1/peering/far").json()["State"] == "TERMINATED")
        self.until(lambda: self.health(self.ask) == self.health(self.ask_them) == [])

    def test_theirToken(self) -> None:
        """Our cluster establishes a peering with a token from Consul, and Consul can end it."""
        self.check(self.ask_them, self.ask)
        self.check_end(self.ask_them, self.ask)

    def test_ourToken(self) -> None:
        """Consul establishes a peering with a token from our cluster, and Consul can end it."""
        self.check(self.ask, self.ask_them)
        self.check_end(self.ask_them, self.ask)

    def test_weEndIt(self) -> None:
        """Our cluster can end a peering with Consul, whichever side has established it."""
        self.check(self.ask_them, self.ask)
        self.check_end(self.ask, self.ask_them)
        self.write(self.ask_them, "DELETE", "peering/far")
        self.until(lambda: self.ask_them("GET", "/v1/peerings").json() == [])
        self.check(self.ask, self.ask_them)
        self.check_end(self.ask, self.ask_them)


class OurClientTests(BesideConsul):
    """A client agent of ours, whose server is theirs."""

    theirs = {"server": True, "bootstrap": True, "ports": {"dns": -1, "grpc": -1, "grpc_tls": 8503}}

    def started(self, **more: Any) -> Process:
        """Start ours as a client agent."""
        process = self.run_agent("-config-file", self.configuration(server=False, bootstrap_expect=0, **more))
        process.wait_for(LISTENING)
        return process

    def test_asked(self) -> None:
        """Our client agent shows the peerings of Consul's server, and forwards changes to it."""
        self.until(lambda: self.ask("PUT", f"/v1/agent/join/{self.their_host}").status == 200)
        body = json.dumps({"PeerName": "far", "Meta": {"a": "b"}})
        self.until(lambda: self.ask("POST", "/v1/peering/token", body).status == 200)
        for path in ("peerings", "peering/far"):
            self.assertEqual(self.ask("GET", f"/v1/{path}").json(), self.ask_them("GET", f"/v1/{path}").json())
        self.assertEqual(self.ask("GET", "/v1/peering/other").status, 404)
        token = self.ask("POST", "/v1/peering/token", body).json()["PeeringToken"]
        refused = self.ask("POST", "/v1/peering/establish", json.dumps({"PeerName": "other", "PeeringToken": token}))
        self.assertIn(b"within the same cluster", refused.body)
        self.assertEqual(self.ask("DELETE", "/v1/peering/far").status, 200)
        self.until(lambda: self.ask_them("GET", "/v1/peerings").json() == [])


class ClientTests(BesideConsul):
    """A client agent of theirs, whose server is ours."""

    def test_asked(self) -> None:
        """Consul's client agent shows the peerings and exported services of our server, and forwards changes to it."""
        shared = [{"Name": "web", "Consumers": [{"Peer": "far"}]}]
        body = {"Kind": "exported-services", "Name": "default", "Services": shared}
        self.until(lambda: self.ask("PUT", "/v1/config", json.dumps(body)).status == 200)
        made = self.ask_them("POST", "/v1/peering/token", json.dumps({"PeerName": "far", "Meta": {"a": "b"}}))
        self.assertIn("PeeringToken", made.json())
        for path in ("peerings", "peering/far", "exported-services"):
            self.assertEqual(self.ask_them("GET", f"/v1/{path}").json(), self.ask("GET", f"/v1/{path}").json())
        again = json.dumps({"PeerName": "other", "PeeringToken": made.json()["PeeringToken"]})
        refused = [ask("POST", "/v1/peering/establish", again) for ask in (self.ask, self.ask_them)]
        self.assertIn(b"within the same cluster", refused[0].body)
        self.assertIn(refused[0].body, refused[1].body)
        self.assertEqual(self.ask_them("DELETE", "/v1/peering/far").status, 200)
        self.until(lambda: self.ask_them("GET", "/v1/peerings").json() == [])
