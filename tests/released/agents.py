"""Agents at the loopback addresses that the recorded data has. Test processes take turns at them."""

import json
import re
import socket
import subprocess
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.cli.invoking import invoke
from tests.real.process import (
    COMMAND,
    DEADLINE_SECONDS,
    ESTABLISHED,
    LISTENING,
    PATIENT_GOSSIP,
    Answer,
    Process,
    ProcessTestCase,
    environment,
    fetch,
    until,
)
from tests.released.additions import SET_FILES
from txconsul.state.descent import primary_identity_key

SECURED_HOSTS = {"server": "127.0.28.20", "client": "127.0.28.21"}
FEDERATED_HOSTS = {"dc1": "127.0.28.30", "dc2": "127.0.28.31"}
#: A management token that the secured cluster has deleted.
DELETED_ACCESSOR = "2c7e1f04-6b39-4d58-8a20-9f3e5b1d7c46"
#: One that had lost its rights before. Up to 0.17.0, its deletion has left no note.
DEMOTED_ACCESSOR = "8d4a6f21-0c7b-4e95-b3d8-1a5c9e7f2b60"
#: One that had lost its rights and was deleted before a restore.
EARLIER_ACCESSOR = "4b9e2d57-7a13-4c60-9f82-6d0c3e8a1f95"
#: One that this restore has taken away.
TAKEN_ACCESSOR = "e3f70a68-52c4-4b1d-a7e9-0b8d4c6f2a31"
#: The flags with which the secured server keeps the events of keys.
WITH_EVENTS = "-hcl", 'kv_events { enabled = true, max_age = "876000h" }'
_SECOND_FOUNDER_HOST = "127.0.28.22"
_FEDERATED_TOKEN = "7b0c5d1e-3f52-4c86-9a17-5e2d8c4b6f02"
#: The ports of the plain server. No recorded response has one of these numbers, and Linux assigns only higher ones.
PORTS = {
    "http": 28500,
    "dns": 28600,
    "serf_lan": 28301,
    "serf_wan": 28302,
    "server": 28300,
    "grpc": 28502,
    "grpc_tls": 28503,
}


def _reserve(case: ProcessTestCase, host: str) -> None:
    """Wait until no other test uses an address, and keep it until the agents of this test have ended."""
    reservation = socket.socket(socket.AF_UNIX)
    case.addCleanup(reservation.close)
    seconds = 10 * DEADLINE_SECONDS  # all other tests may come first
    until(lambda: reservation.bind(f"\0txconsul-tests-{host}") is None, lambda: f"another test uses {host}", seconds)


def _fetch(host: str, port: int, token: str, method: str, path: str, body: object) -> Answer:
    text = body if body is None or isinstance(body, bytes) else json.dumps(body)
    return fetch(host, port, method, path, text, headers={"X-Consul-Token": token})


def _expect(
    access: Callable[[], tuple[str, int, str]],
    processes: list[Process],
    method: str,
    path: str,
    pattern: bytes,
    body: object,
) -> Answer:
    last: list[Answer] = []

    def matches() -> bool:
        last[:] = [_fetch(*access(), method, path, body)]
        return last[0].status == 200 and bool(re.search(pattern, last[0].body))

    until(matches, lambda: "\n".join([*(one.output for one in processes), f"{method} {path}: {last}"]))
    return last[0]


def _command(case: ProcessTestCase, host: str, port: int, token: str, *words: str) -> str:
    variables = environment(CONSUL_HTTP_ADDR=f"{host}:{port}", CONSUL_HTTP_TOKEN=token)
    done = subprocess.run([*COMMAND, *words], env=variables, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    case.assertEqual(done.returncode, 0, done.stderr)
    return done.stdout


def system_metadata(snapshot: Path) -> dict[str, str]:
    """Return the system metadata of a snapshot."""
    records = map(json.loads, invoke("snapshot", "decode", str(snapshot)).out.splitlines())
    return {one["Data"]["Key"]: one["Data"].get("Value", "") for one in records if one["Type"] == "SystemMetadata"}


class PlainServer:
    """A server with a release's C{agent.json}, on the test's data directory."""

    def __init__(self, case: ProcessTestCase, configuration: dict[str, Any]) -> None:
        self._case, self._configuration = case, configuration
        _reserve(case, configuration["bind_addr"])

    def start(self, **ports: int) -> Process:
        """Start the server, and wait until it leads and has written itself and its services to the catalog."""
        file = self._case.directory / "agent.json"
        own = {"data_dir": str(self._case.data), "ports": PORTS | ports}
        file.write_text(json.dumps({**self._configuration, **own, "telemetry": {"prometheus_retention_time": "1h"}}))
        process = self._case.run_agent("-config-file", str(file))
        self._case.wait_until_it_serves(process)
        until(self._has_synced, lambda: f"the catalog is not up to date:\n{process.output}")
        return process

    def _has_synced(self) -> bool:
        ports = [row["ServicePort"] for row in self.ask("GET", "/v1/catalog/service/consul").json()]
        metrics = self.ask("GET", "/v1/agent/metrics?format=prometheus").body  # the JSON format is up to 10 s old
        return ports == [PORTS["server"]] and bool(re.search(rb'job_last_success{.*"anti_entropy".*} [1-9]', metrics))

    @property
    def _access(self) -> tuple[str, int, str]:
        token = self._configuration["acl"]["tokens"]["initial_management"]
        return self._configuration["client_addr"], PORTS["http"], token

    def ask(self, method: str, path: str, body: object = None) -> Answer:
        """Send a request with the management token."""
        return _fetch(*self._access, method, path, body)

    def command(self, *words: str) -> str:
        """Run a command with the management token, and return its output."""
        return _command(self._case, *self._access, *words)

    def apply_set(self) -> str:
        """Apply the set of L{SET_FILES}, and return the command's output."""
        folder = self._case.directory / "set"
        for name, text in SET_FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return self.command("apply", str(folder))


class ConfiguredServer:
    """A server with scheduled snapshots, two watches of a key, and a service whose tags may be overridden."""

    _HOST = "127.0.28.40"

    def __init__(self, case: ProcessTestCase) -> None:
        self._case = case
        self.backups = case.data / "backups"
        #: The archive of a lost cluster.
        self.spared = self.backups / "consul-dc1-20260131T120000Z.snap"
        _reserve(case, self._HOST)

    def start(self, tag: str = "recorded", token: str = "recorded") -> Process:
        """Start the server, and wait until it leads. @param token: of the watches."""
        watch = {"type": "key", "key": "watched", "token": token}
        return self._case.started(
            bind_addr=self._HOST,
            data_dir=str(self._case.data / "server"),
            server_rejoin_age_max="876000h",
            services=[{"name": "tagged", "tags": [tag], "enable_tag_override": True}],
            snapshot_agent={"snapshot": {"interval": "1s", "retain": 1}, "local_storage": {"path": str(self.backups)}},
            watches=[
                {**watch, "args": ["sh", "-c", "cat >>changes"], "repeat_at_start": False},
                {**watch, "args": ["sh", "-c", "cat >>results"]},
            ],
        )

    def archives(self) -> set[Path]:
        """Return the archives that are verified."""
        return {*self.backups.glob("*.snap")}

    def tags(self) -> list[str]:
        """Return the tags of the service in the catalog."""
        return [tag for row in self._case.ask("GET", "/v1/catalog/service/tagged").json() for tag in row["ServiceTags"]]

    def handled(self, name: str) -> list[bytes]:
        """Return the values that a handler has got. @param name: C{changes} or C{results}."""
        file = self._case.directory / name
        return [*map(b64decode, re.findall(r'"Value": ?"(.*?)"', file.read_text() if file.exists() else ""))]


class SecuredAgents:
    """The agents C{server} and C{client}, with folders of these names in the test's data directory."""

    def __init__(self, case: ProcessTestCase) -> None:
        self._case = case
        self.processes: list[Process] = []
        _reserve(case, SECURED_HOSTS["server"])

    def start(self, name: str, *flags: str) -> None:
        """Start an agent, and wait until it listens. The server also leads then."""
        host, file = SECURED_HOSTS[name], self._case.directory / f"{name}.json"
        own = {"node_name": name, "bind_addr": host, "client_addr": host, "data_dir": str(self._case.data / name)}
        file.write_text(json.dumps({**own, **PATIENT_GOSSIP, "server": name == "server"}))
        self.processes.append(self._case.run_agent("-config-file", str(file), *flags))
        self.processes[-1].wait_for(ESTABLISHED if name == "server" else LISTENING)

    def refuse_second_founder(self) -> None:
        """Start another server with C{-secure} that is to join the first, and see it refuse to found a cluster."""
        flags = ["-server", "-secure", "-node=founder", f"-data-dir={self._case.data / 'founder'}"]
        flags += [f"-{name}={_SECOND_FOUNDER_HOST}" for name in ("bind", "client")]
        process = self._case.run_agent(*flags, f"-retry-join={SECURED_HOSTS['server']}")
        process.wait_for("would found a second cluster")
        self._case.assertEqual(process.wait(), 1, process.output)

    def _access(self, name: str) -> tuple[str, int, str]:
        return SECURED_HOSTS[name], 8500, (self._case.data / "server/management.token").read_text().strip()

    def expect(self, name: str, method: str, path: str, pattern: bytes, body: object = None) -> Answer:
        """Repeat a request with the management token until it succeeds with a body that has the pattern."""
        return _expect(lambda: self._access(name), self.processes, method, path, pattern, body)

    def command(self, *words: str) -> str:
        """Run a command at the server with the management token, and return its output."""
        return _command(self._case, *self._access("server"), *words)


class FederatedServer:
    """The only server of C{dc1} or C{dc2}, with a folder of that name in the test's data directory. ACLs deny."""

    def __init__(self, case: ProcessTestCase, datacenter: str) -> None:
        self._case, self._datacenter = case, datacenter
        self._access = FEDERATED_HOSTS[datacenter], 8500, _FEDERATED_TOKEN
        _reserve(case, FEDERATED_HOSTS[datacenter])

    def start(self, primary: str) -> None:
        """Start the server without a default token, and wait until it leads."""
        name, host = self._datacenter, FEDERATED_HOSTS[self._datacenter]
        tokens = dict.fromkeys(("initial_management", "agent", "replication"), _FEDERATED_TOKEN)
        configuration = {
            "server": True,
            "bootstrap_expect": 1,
            "node_name": "server",
            "datacenter": name,
            "primary_datacenter": primary,
            "bind_addr": host,
            "client_addr": host,
            "data_dir": str(self._case.data / name),
            "retry_join_wan": [other for other in FEDERATED_HOSTS.values() if other != host],
            "retry_interval_wan": "1s",
            "server_rejoin_age_max": "876000h",
            "connect": {"enabled": False},  # the signing certificate of a secondary would expire
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        }
        file = self._case.directory / f"{name}.json"
        file.write_text(json.dumps(configuration))
        self._process = self._case.run_agent("-config-file", str(file))
        self._case.wait_until_it_serves(self._process)

    def stop(self) -> None:
        """Stop the server, and wait for its end."""
        self._case.stopped(self._process)

    def expect(
        self, method: str, path: str, pattern: bytes = b"", body: object = None, token: str = _FEDERATED_TOKEN
    ) -> Answer:
        """Repeat a request until it succeeds with a body that has the pattern, and return the response."""
        return _expect(lambda: (*self._access[:2], token), [self._process], method, path, pattern, body)

    def replicate_to(self, secondary: FederatedServer, name: str) -> None:
        """Create a policy and a token with this name, and wait until the secondary has copies of them."""
        self.expect("PUT", "/v1/acl/policy", body={"Name": name})
        self.expect("PUT", "/v1/acl/token", body={"Description": name})
        for kind in ("policies", "tokens"):
            secondary.expect("GET", f"/v1/acl/{kind}", f'"{name}"'.encode())

    def promotions(self, primary: str) -> list[str]:
        """Return the list of promotions that is stored for a primary. No route shows it, so this reads a snapshot."""
        file = self._case.directory / "promotions.snap"
        file.write_bytes(self.expect("GET", "/v1/snapshot").body)
        return json.loads(system_metadata(file).get(primary_identity_key(primary), "{}")).get("descent", [])
