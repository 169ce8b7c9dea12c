"""
A real Consul client agent in a datacenter of ours.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import http.client
import json
import os
from collections.abc import Callable
from threading import Thread
from typing import Any
from unittest import SkipTest

from tests.real.process import DEADLINE_SECONDS, Answer, ProcessTestCase, until

PORT = 8500


class AgentTests(ProcessTestCase):
    """One server of ours, and one client agent of Consul."""

    def setUp(self) -> None:
        """Start both, and wait until the agent has registered itself."""
        super().setUp()
        program = os.environ.get("TXCONSUL_TEST_CONSUL")
        if not program:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        self.server = self.started()
        self.their_host = self.own_address()[0]
        theirs = {
            "server": False,
            "node_name": "theirs",
            "data_dir": str(self.directory / "theirs"),
            "bind_addr": self.their_host,
            "client_addr": self.their_host,
            "retry_join": [self.bind_host],
            "retry_interval": "1s",
            "disable_update_check": True,
            "ports": {"dns": -1},
            "services": [{"name": "web", "port": 80, "check": {"ttl": "1h", "status": "passing"}}],
        }
        path = self.directory / "theirs.json"
        path.write_text(json.dumps(theirs))
        self.agent = self.run_program(program, "agent", "-config-file", str(path))
        self.until(lambda: self.get("/v1/catalog/service/web").json(), "web")

    def until(self, check: Callable[[], Any], what: str) -> Any:
        """Ask again and again until there is something."""
        return until(check, lambda: f"no {what}\n{self.agent.output}\n{self.server.output}")

    def get(self, path: str, method: str = "GET", body: bytes | None = None) -> Answer:
        """Ask their agent."""
        connection = http.client.HTTPConnection(self.their_host, PORT, timeout=DEADLINE_SECONDS)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            names = {name.lower(): value for name, value in response.getheaders()}
            return Answer(response.status, names, response.read())
        finally:
            connection.close()

    def test_anAgentAmongOurs(self) -> None:
        """The agent is registered, its services are found, and it reads and writes our data."""
        self.assertEqual({one["Node"] for one in self.ask("GET", "/v1/catalog/nodes").json()}, {"one", "theirs"})
        (web,) = self.until(lambda: self.ask("GET", "/v1/health/service/web?passing").json(), "healthy web")
        self.assertEqual({check["CheckID"] for check in web["Checks"]}, {"serfHealth", "service:web"})

        value = bytes(range(256)) * 1600
        self.assertEqual(self.get("/v1/kv/a", "PUT", value).body.strip(), b"true")
        self.assertEqual(self.value("a"), value)
        self.put("b", "ours")
        self.assertEqual(self.get("/v1/kv/b?raw").body, b"ours")
        self.assertEqual(self.get("/v1/kv/none").status, 404)
        self.assertIn(b"No path to datacenter", self.get("/v1/kv/b?dc=nowhere").body)

        index = self.get("/v1/kv/b").index
        woken: list[Answer] = []
        waiting = Thread(target=lambda: woken.append(self.get(f"/v1/kv/b?raw&index={index}&wait=30s")))
        waiting.start()
        self.put("b", "anew")
        waiting.join(DEADLINE_SECONDS)
        self.assertEqual(woken[0].body, b"anew")

        archive = self.get("/v1/snapshot").body
        self.put("b", "later")
        self.assertEqual(self.get("/v1/snapshot", "PUT", archive).status, 200)
        self.assertEqual(self.value("b"), b"anew")

    def test_healthByGRPC(self) -> None:
        """
        Consul's agent follows a service's health by a subscription, and answers blocking queries after each change.
        """
        seen = self.get("/v1/health/service/web?cached")
        self.assertEqual(seen.headers.get("x-consul-query-backend"), "streaming", seen)
        self.assertEqual([one["Node"]["Node"] for one in seen.json()], ["theirs"])

        def change(path: str, body: dict[str, Any]) -> list[str]:
            """The answer of a blocking query at Consul's agent, after a change at our server."""
            index = self.get("/v1/health/service/web?cached").index
            woken: list[Answer] = []
            waiting = Thread(
                target=lambda: woken.append(self.get(f"/v1/health/service/web?passing&index={index}&wait=60s"))
            )
            waiting.start()
            self.assertEqual(self.ask("PUT", path, json.dumps(body)).status, 200)
            waiting.join(DEADLINE_SECONDS)
            return sorted(one["Node"]["Node"] for one in woken[0].json())

        other = {"Node": "other", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 8080}}
        check = {"Node": "other", "CheckID": "c", "Name": "c", "Status": "critical", "ServiceID": "web"}
        self.assertEqual(change("/v1/catalog/register", other), ["other", "theirs"])
        self.assertEqual(change("/v1/catalog/register", {**other, "Check": check}), ["theirs"])
        self.assertEqual(
            change("/v1/catalog/register", {**other, "Check": {**check, "Status": "passing"}}), ["other", "theirs"]
        )
        self.assertEqual(change("/v1/catalog/deregister", {"Node": "other"}), ["theirs"])

    def test_serverThatComesBack(self) -> None:
        """
        A read through Consul's client agent fails while our server is down, and succeeds after the server's restart.
        """
        self.put("kept", "1")
        self.server.kill()
        self.assertEqual(self.get("/v1/kv/kept").status, 500)
        self.server = self.started()
        self.until(lambda: self.get("/v1/kv/kept?raw").body == b"1", "answer")
