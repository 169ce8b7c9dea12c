"""
Tests for pytest, run by C{test_pytest_plugin}: each finds a new server, and leaves it changed or broken.
"""

import json
import os
import signal
import socket
from collections.abc import Callable
from http.client import HTTPConnection
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.real.process import until
from txconsul.testing import ConsulServer

TOKEN = "11111111-2222-3333-4444-555555555555"
KEY, OTHER_KEY = "A" * 43 + "=", "B" * 42 + "A="

pytestmark = pytest.mark.consul_configuration(
    acl={"enabled": True, "default_policy": "deny", "tokens": {"initial_management": TOKEN, "agent": TOKEN}},
    connect={"enabled": True},
    encrypt=KEY,
    ports={"grpc": 8502},
    performance={"leave_drain_time": "1ms"},
)

#: What has the same response in every test.
SAME = (
    *("kv/?keys", "session/list", "query", "event/list", "agent/services", "agent/checks", "catalog/services"),
    *("config/service-defaults", "connect/intentions", "acl/roles", "acl/auth-methods", "acl/binding-rules"),
    *("coordinate/nodes", "peerings"),
)
#: Lists that have the same length in every test.
COUNTED = ("acl/tokens", "acl/policies", "catalog/nodes", "health/state/passing", "agent/members", "status/peers")

first: dict[str, object] = {}
indexes: dict[str, int] = {}
left_open: list[HTTPConnection | socket.socket] = []


class Agent:
    """A client that remembers the address of the first test, as one of a session's scope does."""

    port = 0

    def __init__(self, server: ConsulServer) -> None:
        self.server = server
        Agent.port = Agent.port or server.port

    def send(self, method: str, path: str, body: object = None, token: str = TOKEN) -> HTTPConnection:
        """Send a request."""
        connection = HTTPConnection(self.server.host, self.port)
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection.request(method, f"/v1/{path}", data, {"X-Consul-Token": token} if token else {})
        return connection

    def ask(self, method: str, path: str, body: object = None, token: str = TOKEN) -> tuple[int, bytes]:
        """Status and body of a response, whose index must not have fallen."""
        connection = self.send(method, path, body, token)
        response = connection.getresponse()
        result = response.status, response.read()
        connection.close()
        if (index := response.getheader("X-Consul-Index")) and path != "event/list":  # whose index is a hash
            assert int(index) >= indexes.get(path, 0), path
            indexes[path] = int(index)
        return result

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The JSON of a successful request."""
        status, data = self.ask(method, path, body)
        assert status == 200, data
        return json.loads(data or "null")

    def put(self, path: str, body: object = None) -> Any:
        """Write something."""
        return self.call("PUT", path, body)

    def state(self) -> dict[str, object]:
        """What a test can see."""
        return {
            **{path: self.ask("GET", path) for path in SAME},
            **{path: len(self.call("GET", path)) for path in COUNTED},
            "anonymous": self.ask("GET", "kv/a", token="")[0],
            "roots": len(self.call("GET", "connect/ca/roots")["Roots"]),
            "ca": self.call("GET", "connect/ca/configuration")["Config"],
            "autopilot": self.call("GET", "operator/autopilot/configuration")["MaxTrailingLogs"],
            "keys": [sorted(ring["Keys"]) for ring in self.call("GET", "operator/keyring")],
        }

    def is_down(self) -> bool:
        """Whether its port is closed."""
        with socket.socket() as probe:
            return probe.connect_ex((self.server.host, self.port)) != 0


def lock_delay(agent: Agent) -> None:
    """The next test can take this lock all the same."""
    session = agent.put("session/create", {"LockDelay": "60s"})["ID"]
    assert agent.put(f"kv/lock?acquire={session}")
    agent.put(f"session/destroy/{session}")
    assert not agent.put(f"kv/lock?acquire={agent.put('session/create')['ID']}")


def auth_method(agent: Agent) -> None:
    """An auth method with a binding rule."""
    key = ec.generate_private_key(ec.SECP256R1()).public_key()
    config = {"JWTValidationPubKeys": [key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()]}
    agent.put("acl/auth-method", {"Name": "m", "Type": "jwt", "Config": config})
    agent.put("acl/binding-rule", {"AuthMethod": "m", "BindType": "service", "BindName": "web"})


def anonymous_rights(agent: Agent) -> None:
    """Everybody may do everything."""
    agent.put("acl/token/00000000-0000-0000-0000-000000000002", {"Policies": [{"Name": "global-management"}]})


def service_maintenance(agent: Agent) -> None:
    """A service with a check, in maintenance."""
    agent.put("agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
    agent.put("agent/service/maintenance/web?enable=true")


def snapshot(agent: Agent) -> None:
    """A restored snapshot."""
    agent.put("kv/saved", 1)
    agent.put("snapshot", agent.ask("GET", "snapshot")[1])


def keyring(agent: Agent) -> None:
    """Another gossip key."""
    agent.call("POST", "operator/keyring", {"Key": OTHER_KEY})
    agent.put("operator/keyring", {"Key": OTHER_KEY})
    agent.call("DELETE", "operator/keyring", {"Key": KEY})


def coordinate(agent: Agent) -> None:
    """A coordinate that the leader has not written yet."""
    position = {"Vec": [0.1] * 8, "Error": 1.0, "Height": 0.1, "Adjustment": 0.0}
    agent.ask("PUT", "coordinate/update", {"Node": "server1", "Coord": position})


def deleted_token(agent: Agent) -> None:
    """The fixture's token is gone."""
    other = agent.put("acl/token", {"Policies": [{"Name": "global-management"}]})["SecretID"]
    agent.ask("DELETE", f"acl/token/{agent.call('GET', 'acl/token/self')['AccessorID']}", token=other)
    assert agent.ask("GET", "kv/a")[0] == 403


def open_requests(agent: Agent) -> None:
    """A blocking query, a stream, and half a request."""
    left_open.extend(agent.send("GET", path) for path in (f"kv/a?index={1 << 40}", "agent/monitor"))
    left_open.append(half := socket.create_connection((agent.server.host, agent.port)))
    half.sendall(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n1")
    agent.call("GET", "status/leader")


def leave(agent: Agent) -> None:
    """It has left and ended."""
    agent.put("agent/leave")
    until(agent.is_down, lambda: "it still runs")


def kill(agent: Agent) -> None:
    """It is killed after a write."""
    agent.put("kv/a", 1)
    agent.state()
    os.kill(agent.server.pid, signal.SIGKILL)


Change = Callable[[Agent], object]

#: What shows in L{Agent.state}.
CHANGES: dict[str, Change] = {
    "key": lambda agent: agent.put("kv/a", 1),
    "key with a TTL": lambda agent: agent.put("txconsul/kv/a?ttl=1h", 1),
    "transaction": lambda agent: agent.put("txn", [{"KV": {"Verb": "set", "Key": "a"}}]),
    "lock delay": lock_delay,
    "check": lambda agent: agent.put("agent/check/register", {"Name": "c", "TTL": "1h"}),
    "node maintenance": lambda agent: agent.put("agent/maintenance?enable=true"),
    "service maintenance": service_maintenance,
    "other node": lambda agent: agent.put("catalog/register", {"Node": "n", "Address": "127.0.0.1"}),
    "query": lambda agent: agent.call("POST", "query", {"Name": "q", "Service": {"Service": "web"}}),
    "event": lambda agent: agent.put("event/fire/deploy"),
    "config entry": lambda agent: agent.put("config", {"Kind": "service-defaults", "Name": "web"}),
    "intention": lambda agent: agent.put("connect/intentions/exact?source=a&destination=b", {"Action": "deny"}),
    "ca": lambda agent: agent.put(
        "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
    ),
    "peering": lambda agent: agent.call("POST", "peering/token", {"PeerName": "other"}),
    "policy": lambda agent: agent.put("acl/policy", {"Name": "p"}),
    "role": lambda agent: agent.put("acl/role", {"Name": "r"}),
    "token": lambda agent: agent.put("acl/token", {}),
    "auth method": auth_method,
    "anonymous rights": anonymous_rights,
    "default token": lambda agent: agent.put("agent/token/default", {"Token": TOKEN}),
    "autopilot": lambda agent: agent.put("operator/autopilot/configuration", {"MaxTrailingLogs": 7}),
    "keyring": keyring,
    "snapshot": snapshot,
}
#: What does not show there, or keeps the server from responding.
DAMAGES: dict[str, Change] = {
    "coordinate": coordinate,
    "own node deregistered": lambda agent: agent.put("catalog/deregister", {"Node": "server1"}),
    "deleted token": deleted_token,
    "open requests": open_requests,
    "stopped": lambda agent: agent.server.stop(),
    "leaving": lambda agent: left_open.append(agent.send("PUT", "agent/leave")),
    "left": leave,
    "paused": lambda agent: os.kill(agent.server.pid, signal.SIGSTOP),
    "killed": kill,
    "paused at the end": lambda agent: os.kill(agent.server.pid, signal.SIGSTOP),
}


@pytest.mark.parametrize("name", [*CHANGES, *DAMAGES])
def test_recovers(consul_server: ConsulServer, name: str) -> None:
    """
    Each test finds the server in the state that the first test saw, with a free lock, whatever the previous test did.
    Each then applies its own change or damage for the next one.
    """
    agent = Agent(consul_server)
    state = agent.state()
    first.update(first or state)
    assert state == first
    session = agent.put("session/create")["ID"]
    assert agent.put(f"kv/lock?acquire={session}")
    agent.put(f"kv/lock?release={session}")
    agent.call("DELETE", "kv/lock")
    agent.put(f"session/destroy/{session}")
    assert agent.state() == first
    {**CHANGES, **DAMAGES}[name](agent)
    if name in CHANGES:
        until(lambda: agent.state() != first, lambda: "the change does not show")
