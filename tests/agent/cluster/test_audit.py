"""The audit log of agents: its events for requests by HTTP, without secrets, to files that a reload can change."""

import json
from itertools import product
from pathlib import Path
from threading import Event, current_thread, main_thread
from typing import Any
from unittest.mock import Mock

import msgspec
from twisted.internet.protocol import Factory
from twisted.internet.testing import AccumulatingProtocol
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.grpc_services.messages import AUTH_METHOD, BINDING_RULE, bearer_token
from txconsul.agent.lifecycle.reloading import prepare_all
from txconsul.agent.logs.file import CannotLog
from txconsul.agent.monitoring import audit_sinks
from txconsul.configuration.sections.audit import AuditSink
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

#: A token that may do everything.
ROOT = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"
#: Another secret.
OTHER = "77b1c3d5-0f2e-4d6c-8b9a-a1b2c3d4e5f6"


class AuditTests(SynchronousTestCase):
    """Agents that write events to files."""

    def start(self, clients: int = 0, acl: bool = True, servers: int = 1, **more: Any) -> MemoryCluster:
        """Start a cluster whose agents share a file. Of several servers, only the first one is started."""
        self.path = Path(self.mktemp()) / "audit.json"
        configuration: dict[str, Any] = {"audit": {"enabled": True, "sink": {"file": {"path": str(self.path)}}}, **more}
        if acl:
            configuration["acl"] = {
                "enabled": True,
                "default_policy": "deny",
                "tokens": {"initial_management": ROOT, "agent": ROOT},
            }
        cluster = MemoryCluster(servers, clients, configuration=configuration)
        self.addCleanup(cluster.stop)
        if servers == 1:
            cluster.start()
        else:
            cluster["server1"].start()
        cluster.advance(5)
        return cluster

    def events(self, cluster: MemoryCluster) -> list[dict[str, Any]]:
        """What all events so far are about."""
        cluster.advance(1)
        lines = self.path.read_text().splitlines()
        found = [json.loads(line) for line in lines]
        self.assertEqual({event["event_type"] for event in found}, {"audit"})
        return [event["payload"] for event in found]

    def outcomes(self, cluster: MemoryCluster) -> list[tuple[Any, ...]]:
        """Who asked, and the outcome, of each complete request."""
        return [
            (event.get("auth", {}).get("description"), event["response"].get("status"), event["response"].get("error"))
            for event in self.events(cluster)
            if event["stage"] == "OperationComplete"
        ]

    def test_events(self) -> None:
        """A request has one event when it begins, and one with its outcome, at servers and at clients."""
        cluster = self.start(clients=1)
        for agent in cluster.agents.values():
            before = len(self.path.read_text().splitlines())
            agent.ask("GET", "/v1/kv/a?dc=dc1&raw", headers={"X-Consul-Token": ROOT, "User-Agent": "shop/1"})
            start, complete = self.events(cluster)[before:]
            accessor = start["auth"]["accessor_id"]
            self.assertEqual(start["auth"], {"accessor_id": accessor, "description": "Initial Management Token"})
            self.assertEqual(len(accessor), len(ROOT))
            self.assertEqual((start["stage"], complete["stage"]), ("OperationStart", "OperationComplete"))
            request = start["request"]
            self.assertEqual(complete["request"], request)
            self.assertEqual(
                {name: request[name] for name in request if name not in ("id", "remote_addr", "host")},
                {
                    "operation": "GET",
                    "endpoint": "/v1/kv/a",
                    "query": "dc=dc1&raw",
                    "route": "/v1/kv/",
                    "datacenter": "dc1",
                    "user_agent": "shop/1",
                },
            )
            self.assertTrue(request["remote_addr"].startswith("10.255.0.1:"))
            self.assertEqual(complete["response"], {"status": "404"})
            self.assertEqual(len({start["id"], complete["id"], request["id"]}), 3)

    def test_refused(self) -> None:
        """
        The audit log records the status and the error of requests that lack a permission, have an unknown token, or
        name an unknown path.
        """
        cluster = self.start(clients=1)
        for agent in cluster.agents.values():
            agent.ask("PUT", "/v1/kv/a", "1")
            agent.ask("GET", "/v1/kv/a", headers={"Authorization": f"Bearer {OTHER}"})
            agent.ask("GET", "/v1/nothing")
        found = self.outcomes(cluster)
        for (name, status, error), expected in zip(
            found,
            2
            * [
                ("Anonymous Token", "403", "Permission denied: anonymous token lacks permission 'key:write' on \"a\""),
                (None, "403", "ACL not found"),
                ("Anonymous Token", "404", "Invalid URL path: not a recognized HTTP API endpoint"),
            ],
            strict=True,
        ):
            self.assertEqual((name, status), expected[:2])
            self.assertIn(expected[2], error)
        unknown = [event["auth"] for event in self.events(cluster) if event["request"].get("operation") == "GET"]
        self.assertIn({"error": "ACL not found"}, unknown)

    def test_tooManyParameters(self) -> None:
        """A request that is refused for the number of its parameters is recorded."""
        cluster = self.start(acl=False)
        cluster["server1"].ask("GET", "/v1/kv/a?" + "a&" * 1100)
        self.assertEqual(self.outcomes(cluster), [(None, "400", "The query has more than 1024 parameters")])

    def test_starting(self) -> None:
        """A request that comes before the server knows any token waits, and its last event names the token."""
        cluster = self.start(servers=2, performance={"raft_multiplier": 1})
        waiting = cluster["server1"].request("PUT", "/v1/kv/a", "1", headers={"X-Consul-Token": ROOT})
        cluster.advance(0.1)
        cluster["server2"].start()
        cluster.result(waiting)
        start, complete = self.events(cluster)
        self.assertNotIn("auth", start)
        self.assertEqual(complete["auth"]["description"], "Initial Management Token")
        self.assertEqual(complete["response"], {"status": "200"})

    def test_withoutAccessControl(self) -> None:
        """Without ACLs, an audit event has no C{auth} field, even if the request has a token."""
        cluster = self.start(acl=False)
        cluster["server1"].ask("PUT", "/v1/kv/a", "1", headers={"X-Consul-Token": OTHER})
        self.assertEqual(self.outcomes(cluster), [(None, "200", None)])
        self.assertNotIn("auth", self.events(cluster)[0])

    def test_secrets(self) -> None:
        """Tokens and values are nowhere in the file, wherever a client writes them."""
        cluster = self.start()
        server = cluster["server1"]
        made = {"SecretID": OTHER, "Description": "shop"}
        root = {"X-Consul-Token": ROOT}
        requests: list[tuple[str, str, Any, dict[str, str]]] = [
            ("PUT", "/v1/acl/token", made, root),
            ("PUT", "/v1/acl/token", made, root),  # refused: it exists
            ("PUT", "/v1/acl/token", {"SecretID": f"{OTHER}0"}, root),
            ("PUT", "/v1/acl/token", f'{{"SecretID": {{"{OTHER}": 1}}}}', root),
            ("PUT", "/v1/acl/token", f'{{"{OTHER}"', root),
            ("GET", "/v1/acl/token/self", b"", {"X-Consul-Token": OTHER}),
            ("GET", f"/v1/acl/token/{OTHER}", b"", {"X-Consul-Token": OTHER}),
            ("GET", f"/v1/kv/a?token={OTHER}", b"", {}),
            ("GET", f"/v1/kv/a?raw?token={OTHER}", b"", {}),
            ("GET", f"/v1/kv/a?raw;token={OTHER}", b"", {}),
            ("GET", f"/v1/kv/a%3Ftoken={OTHER}", b"", {}),
            ("GET", "/v1/kv/a", b"", {"Authorization": f"Bearer {OTHER}"}),
            ("GET", "/v1/kv/a", b"", {"X-Consul-Token": OTHER, "User-Agent": f"shop {OTHER}"}),
            ("GET", f"/v1/acl/info/{OTHER}", b"", {}),
            ("PUT", "/v1/kv/a", OTHER, root),
            ("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": "a", "Value": OTHER}}], root),
            ("PUT", "/v1/agent/token/default", {"Token": OTHER}, root),
            ("GET", "/v1/kv/a", b"", {}),
            ("POST", "/v1/acl/login", {"AuthMethod": "none", "BearerToken": OTHER}, {}),
            ("POST", "/v1/acl/logout", b"", {"X-Consul-Token": OTHER}),
        ]
        for method, target, body, headers in requests:
            server.ask(method, target, body, headers=headers)
        self.assertEqual(len(self.events(cluster)), 2 * len(requests))
        text = self.path.read_text()
        self.assertIn('"description":"shop"', text)
        self.assertNotIn(OTHER, text)
        self.assertNotIn(ROOT, text)

    def test_nameAndAuthMethod(self) -> None:
        """The events of a login's token have its name and auth method."""
        cluster = self.start()
        server, root = cluster["server1"], {"X-Consul-Token": ROOT}
        server.ask("PUT", "/v1/acl/auth-method", AUTH_METHOD | {"TokenNameFormat": "${value.name}"}, root)
        server.ask("PUT", "/v1/acl/binding-rule", BINDING_RULE, root)
        token = server.ask("POST", "/v1/acl/login", {"AuthMethod": "pods", "BearerToken": bearer_token("web")}).json()
        server.ask("GET", "/v1/kv/a", b"", {"X-Consul-Token": token["SecretID"]})
        auth = self.events(cluster)[-1]["auth"]
        self.assertEqual((auth["name"].partition("-")[0], auth["auth_method"]), ("web", "pods"))

    def test_secretAsAccessor(self) -> None:
        """A secret in place of an accessor ID is neither in the audit log nor in the agents' own logs."""
        cluster = self.start(clients=1, log_level="debug", ui_config={"enabled": True})
        root = {"X-Consul-Token": ROOT}
        cluster["server1"].ask("PUT", "/v1/acl/token", {"SecretID": OTHER}, root)
        paths = ("/v1/acl/token/ID", "/v1/acl/token/ID/clone", "//v1/acl/token//ID", "/ui/dc1/acls/tokens/ID")
        with capturedLogs() as logged:
            for agent, method, path in product(cluster.agents.values(), ("GET", "PUT", "DELETE", "OPTIONS"), paths):
                agent.ask(method, path.replace("ID", OTHER), {"AccessorID": OTHER}, root)
        for text in ("\n".join(map(formatEvent, logged)), json.dumps(self.events(cluster))):
            self.assertIn(f"/v1/acl/token/{OTHER[:8]}...", text)
            self.assertEqual([line for line in text.splitlines() if OTHER[9:] in line], [])

    def test_secretInHistorySearch(self) -> None:
        """A secret by which the history is searched is neither in the audit log nor in the agent's own log."""
        cluster = self.start(log_level="debug", ui_config={"enabled": True})
        paths, queries = ("/v1/txconsul/history", "/ui/dc1/history"), ("by=", "by=%20", "kind=token&name=")
        with capturedLogs() as logged:
            for path, query in product(paths, queries):
                cluster["server1"].ask("GET", f"{path}?{query}{OTHER}&limit=1", b"", {"X-Consul-Token": ROOT})
        for text in ("\n".join(map(formatEvent, logged)), json.dumps(self.events(cluster))):
            self.assertIn(f"by={OTHER[:8]}...&limit=1", text)
            self.assertEqual([line for line in text.splitlines() if OTHER[9:] in line], [])

    def test_accessor(self) -> None:
        """The event of a successful request about a token has that token's whole accessor ID."""
        cluster, root = self.start(), {"X-Consul-Token": ROOT}
        cluster["server1"].ask("PUT", "/v1/acl/token", {"AccessorID": OTHER}, root)
        cluster["server1"].ask("DELETE", f"/v1/acl/token/{OTHER}", b"", root)
        self.assertEqual(self.events(cluster)[-1]["request"]["endpoint"], f"/v1/acl/token/{OTHER}")

    def test_later(self) -> None:
        """A blocking query and a stream have their second event when they end, also if the client disconnects."""
        cluster = self.start(kv_events={"enabled": True})
        server = cluster["server1"]
        root = {"X-Consul-Token": ROOT}
        server.ask("PUT", "/v1/kv/a", "1", headers=root)
        waiting = server.request("GET", "/v1/kv/a?index=99999&wait=60s", headers=root)
        following = self.connect(
            cluster, b"GET /v1/agent/monitor HTTP/1.1\r\nHost: a\r\nX-Consul-Token: %b\r\n\r\n" % ROOT.encode()
        )
        gone = self.connect(
            cluster, b"GET /v1/kv/a?index=99999 HTTP/1.1\r\nHost: a\r\nX-Consul-Token: %b\r\n\r\n" % ROOT.encode()
        )
        self.assertEqual(len(self.outcomes(cluster)), 1)
        self.assertEqual(len(self.events(cluster)), 5)
        following.transport.abortConnection()  # type: ignore[union-attr]
        self.assertEqual(self.outcomes(cluster)[1:], [("Initial Management Token", "200", None)])
        gone.transport.abortConnection()  # type: ignore[union-attr]
        self.assertEqual(
            self.outcomes(cluster)[2:], [("Initial Management Token", None, "the client has disconnected")]
        )
        cluster.result(waiting)
        self.assertEqual(self.outcomes(cluster)[3:], [("Initial Management Token", "200", None)])

    def connect(self, cluster: MemoryCluster, sent: bytes) -> AccumulatingProtocol:
        """Send bytes to the server."""
        protocol = AccumulatingProtocol()
        protocol.factory = factory = Factory()  # type: ignore[assignment]
        factory.protocolConnectionMade = None  # type: ignore[attr-defined]
        factory.buildProtocol = lambda addr: protocol  # type: ignore[method-assign]
        cluster.client.connect(f"tcp:{cluster['server1'].address}:8500", factory)
        cluster.advance(0.1)
        protocol.transport.write(sent)  # type: ignore[union-attr]
        cluster.advance(0.1)
        return protocol

    def test_malformed(self) -> None:
        """
        The audit log records a malformed request with status 400, and a request whose body is too large with status
        413.
        """
        cluster = self.start()
        self.connect(cluster, b"nonsense\r\n\r\n")
        self.connect(cluster, b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9999999\r\n\r\n")
        first, start, complete = self.events(cluster)
        self.assertEqual((set(first["request"]), first["response"]["status"]), ({"remote_addr"}, "400"))
        self.assertIn("malformed request line", first["response"]["error"])
        self.assertEqual((start["stage"], complete["response"]["status"]), ("OperationStart", "413"))

    def test_text(self) -> None:
        """
        Control characters in a token's description are escaped in the audit file, and decode to the original text.
        """
        cluster = self.start()
        name = "a\n\x1b[31m\u2028\u009b\u202e\xe9"
        cluster["server1"].ask(
            "PUT", "/v1/acl/token", {"SecretID": OTHER, "Description": name}, {"X-Consul-Token": ROOT}
        )
        cluster["server1"].ask("GET", "/v1/kv/a", headers={"X-Consul-Token": OTHER})
        self.assertEqual(self.events(cluster)[-1]["auth"]["description"], name)
        self.assertTrue(self.path.read_text().replace("\n", "").isprintable())

    def test_unwritable(self) -> None:
        """An agent starts without its audit file, and writes it as soon as that is possible."""
        folder = Path(self.mktemp())
        folder.touch()
        path = folder / "audit.json"
        cluster = MemoryCluster(configuration={"audit": {"enabled": True, "sink": {"file": {"path": str(path)}}}})
        self.addCleanup(cluster.stop)
        cluster.start()
        cluster["server1"].ask("GET", "/v1/status/leader")
        cluster.advance(1)
        folder.unlink()
        cluster.advance(2)
        self.assertIn("/v1/status/leader", path.read_text())

    def test_reload(self) -> None:
        """A reload starts and ends the audit log, or moves it. A file that cannot be written is refused."""
        cluster = self.start(acl=False)
        server = cluster["server1"]
        self.reload(server, "")
        server.ask("GET", "/v1/status/leader")
        cluster.advance(1)
        self.assertEqual(self.path.read_text(), "")
        agent = server.agent
        assert agent is not None
        self.assertIs(agent.listeners._http.application, agent._serving.api)  # type: ignore[union-attr]
        other = self.path.with_name("other.json")
        self.reload(server, str(other))
        server.ask("GET", "/v1/status/leader")
        cluster.advance(1)
        self.assertEqual(other.read_text().count("\n"), 2)
        error = self.assertRaises(CannotLog, self.reload, server, "/dev/null/audit.json")
        self.assertEqual(str(error), "audit.sink file: /dev/null/audit.json: File exists")
        server.ask("GET", "/v1/status/leader")
        cluster.advance(1)
        self.assertEqual(other.read_text().count("\n"), 4)

    def test_reloadWithHangingDisk(self) -> None:
        """A reload does not wait for the disk of a new file, and accepts that file."""
        cluster, returns = self.start(acl=False), Event()
        self.addCleanup(returns.set)
        self.patch(audit_sinks, "CHECK_SECONDS", 0)
        file = audit_sinks._File

        def hanging(sink: AuditSink) -> object:
            return file(sink) if current_thread() is main_thread() else returns.wait() and Mock()

        self.patch(audit_sinks, "_File", hanging)
        self.reload(cluster["server1"], str(other := self.path.with_name("other.json")))
        self.assertTrue(other.exists())

    def test_reopen(self) -> None:
        """After a reload with the same sinks, a file that was moved gets no more events."""
        cluster = self.start(acl=False)
        server = cluster["server1"]
        self.reload(server, str(self.path))
        server.ask("GET", "/v1/status/leader")
        cluster.advance(1)
        moved = self.path.rename(self.path.with_name("audit.json.1"))
        server.ask("GET", "/v1/status/leader")
        self.reload(server, str(self.path))
        self.assertEqual(self.path.stat().st_mode & 0o777, 0o600)
        server.ask("GET", "/v1/status/peers")
        self.assertEqual([event["request"]["endpoint"] for event in self.events(cluster)], ["/v1/status/peers"] * 2)
        self.assertEqual(moved.read_text().count("\n"), 4)

    def reload(self, server: MemoryAgent, path: str) -> None:
        """Reload with a sink for this file, or without one."""
        agent = server.agent
        assert agent is not None
        sink = AuditSink(name="file", path=path, mode=0o600, rotate_bytes=0, rotate_seconds=0, archives=0)
        configuration = agent.reloading.current
        audit = msgspec.structs.replace(configuration.audit, sinks=(sink,) if path else ())
        for change in prepare_all(msgspec.structs.replace(configuration, audit=audit), agent.listeners.reloadable()):
            change()
