"""
A client agent of a real Consul in the pool of a server of ours, and a server of theirs in another datacenter: events,
keys and commands go through both.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
import os
import sys

from tests.interop.consul.beside_consul import NEW, OLD, BesideConsul


class ConsulClientTests(BesideConsul):
    """A client agent of theirs, which joins our server."""

    def test_events(self) -> None:
        """An event from either agent is in the lists of both, with the same ID. Filters work on both."""
        for name, ask in (("a", self.ask), ("b", self.ask_them)):
            fired = ask("PUT", f"/v1/event/fire/{name}", name * 300).json()
            ask("PUT", f"/v1/event/fire/only-{name}?node=%5Ethei", b"")
            for listing in (self.ask, self.ask_them):
                self.until(lambda listing=listing, name=name: listing("GET", f"/v1/event/list?name={name}").json())
                (held,) = listing("GET", f"/v1/event/list?name={name}").json()
                self.assertEqual((held["ID"], held["Payload"]), (fired["ID"], fired["Payload"]))
            self.until(lambda name=name: self.ask_them("GET", f"/v1/event/list?name=only-{name}").json())
            self.assertEqual(self.ask("GET", f"/v1/event/list?name=only-{name}").json(), [])

    def test_keys(self) -> None:
        """
        A key is installed, used, and the old one removed, on both, through either agent. Both store the new keyring.
        """
        for ask, method, key in (
            (self.ask_them, "POST", NEW),
            (self.ask, "PUT", NEW),
            (self.ask_them, "DELETE", OLD),
        ):
            answer = ask(method, "/v1/operator/keyring", json.dumps({"Key": key}))
            self.assertEqual((answer.status, answer.body), (200, b""))
        for ask in (self.ask, self.ask_them):
            wan, lan = ask("GET", "/v1/operator/keyring").json()
            self.assertEqual((wan["Keys"], wan["PrimaryKeys"]), ({NEW: 1}, {NEW: 1}))
            self.assertEqual((lan["Keys"], lan["PrimaryKeys"], lan["NumNodes"]), ({NEW: 2}, {NEW: 2}, 2))
        for path in (self.data, self.directory / "theirs"):
            self.assertEqual(json.loads((path / "serf" / "local.keyring").read_text()), [NEW])
        self.assertEqual(self.ask_them("DELETE", "/v1/operator/keyring", json.dumps({"Key": NEW})).status, 500)

    def test_commands(self) -> None:
        """C{exec} of either program runs a command on both."""
        program = os.environ["TXCONSUL_TEST_CONSUL"]
        ours = (sys.executable, "-m", "txconsul")
        for words, address in (((program,), f"unix://{self.socket_path}"), (ours, f"http://{self.their_host}:8500")):
            found = self.run_program(*words, "exec", f"-http-addr={address}", "echo hello; exit 4")
            self.assertEqual(found.wait(), 2, found.output)
            for name in ("ours", "theirs"):
                self.assertIn(f"    {name}: hello", found.lines)
                self.assertIn(f"==> {name}: finished with exit code 4", found.lines)
            self.assertEqual(found.lines[-1], "2 / 2 node(s) completed / acknowledged")
        self.assertEqual(self.ask("GET", "/v1/kv/_rexec?keys").status, 404)


class ConsulServerTests(BesideConsul):
    """A server of theirs in a datacenter of its own, which joins our server."""

    theirs = {"server": True, "bootstrap": True, "datacenter": "dc2", "primary_datacenter": "dc1"}

    def setUp(self) -> None:
        """Wait until both datacenters are joined."""
        super().setUp()
        for ask in (self.ask, self.ask_them):
            self.until(lambda ask=ask: sorted(ask("GET", "/v1/catalog/datacenters").json()) == ["dc1", "dc2"])

    def test_events(self) -> None:
        """An event that is fired for the other datacenter is listed there, and not in the datacenter that fired it."""
        for name, ask, other, there in (("a", self.ask, self.ask_them, "dc2"), ("b", self.ask_them, self.ask, "dc1")):
            fired = ask("PUT", f"/v1/event/fire/{name}?dc={there}", name).json()
            self.until(lambda other=other, name=name: other("GET", f"/v1/event/list?name={name}").json())
            self.assertEqual(other("GET", f"/v1/event/list?name={name}").json()[0]["ID"], fired["ID"])
            self.assertEqual(ask("GET", f"/v1/event/list?name={name}").json(), [])

    def test_keys(self) -> None:
        """Through either agent, keys change in the WAN pool and in the LAN pool of each datacenter."""
        for ask, method, key in (
            (self.ask_them, "POST", NEW),
            (self.ask, "PUT", NEW),
            (self.ask_them, "DELETE", OLD),
        ):
            answer = ask(method, "/v1/operator/keyring", json.dumps({"Key": key}))
            self.assertEqual((answer.status, answer.body), (200, b""))
        for ask, own, other in ((self.ask, "dc1", "dc2"), (self.ask_them, "dc2", "dc1")):
            pools = ask("GET", "/v1/operator/keyring").json()
            self.assertEqual(
                [(one["WAN"], one["Datacenter"], one["Keys"]) for one in pools],
                [(True, own, {NEW: 2}), (False, own, {NEW: 1}), (False, other, {NEW: 1})],
            )

    def test_commands(self) -> None:
        """A command is run in the other datacenter, held by a session of a server there."""
        words = (sys.executable, "-m", "txconsul", "exec", f"-http-addr=unix://{self.socket_path}")
        found = self.run_program(*words, "-datacenter=dc2", "echo hello")
        self.assertEqual(found.wait(), 0, found.output)
        self.assertEqual(
            found.lines,
            [
                "    theirs: hello",
                "    theirs:",
                "==> theirs: finished with exit code 0",
                "1 / 1 node(s) completed / acknowledged",
            ],
        )
