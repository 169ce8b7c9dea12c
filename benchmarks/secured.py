"""A datacenter of processes as it runs in production: TLS, encrypted gossip, and ACLs with default deny."""

import base64
import gzip
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from benchmarks.agents import DEADLINE_SECONDS, HTTP_PORT, Process, address, program_command, program_environment

HTTPS_PORT, GRPC_TLS_PORT = 8501, 8503
READ_CATALOG = 'node_prefix "" { policy = "read" }\nservice_prefix "" { policy = "read" }\n'


class RequestFailed(OSError):
    """There was no response, or one with an unexpected status."""


def wait_for[T](condition: Callable[[], T], what: str, seconds: float = DEADLINE_SECONDS) -> T:
    """Return the first true result of C{condition}. @raise TimeoutError: there was none in time."""
    deadline, last_error = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            last_error = f"; the last error was {error}"
        time.sleep(0.2)
    raise TimeoutError(f"waited {seconds:g} s for {what}{last_error or ''}")


class Connection:
    """A connection to an agent, for one thread; plain HTTP if C{tls} is None. It connects again after an error."""

    def __init__(self, host: str, tls: ssl.SSLContext | None, token: str, timeout: float = DEADLINE_SECONDS) -> None:
        self._connection = (
            http.client.HTTPSConnection(host, HTTPS_PORT, timeout=timeout, context=tls)
            if tls
            else http.client.HTTPConnection(host, HTTP_PORT, timeout=timeout)
        )
        self._token = token
        self.index = 0

    def send(self, method: str, path: str, body: object = None, token: str = "") -> bytes:
        """
        Return the body of the response, which is empty for 404. C{index} is its C{X-Consul-Index} afterwards.

        @raise RequestFailed: for any other status than 200.
        """
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        try:
            headers = {"X-Consul-Token": token or self._token, "Accept-Encoding": "gzip"}  # as Go's client
            self._connection.request(method, path, data, headers)
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise RequestFailed(f"{method} {path}: {error!r}") from error
        if response.getheader("Content-Encoding") == "gzip":
            content = gzip.decompress(content)
        if response.status not in (200, 404):
            raise RequestFailed(f"{method} {path}: {response.status} {content[:200]!r}")
        self.index = int(response.getheader("X-Consul-Index", "0"))
        return content if response.status == 200 else b""

    def request(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        """Send a request for a path below C{/v1/}, and return the decoded response, or None. See L{send}."""
        return json.loads(self.send(method, f"/v1/{path}", body, token) or b"null")

    def get(self, path: str, token: str = "") -> Any:
        """See L{request}."""
        return self.request("GET", path, None, token)

    def put(self, path: str, body: object = None, token: str = "") -> Any:
        """See L{request}."""
        return self.request("PUT", path, body, token)

    def delete(self, path: str, token: str = "") -> Any:
        """See L{request}."""
        return self.request("DELETE", path, None, token)

    def close(self) -> None:
        """Close the connection until the next request."""
        self._connection.close()


class SecuredAgent(Process):
    """
    An agent with a configuration file. The constructor starts it. All its runs log to the file C{log}.

    @ivar program: that of the next start; see L{program_command}.
    """

    def __init__(self, directory: Path, settings: dict[str, Any], program: str) -> None:
        self.name: str = settings["node_name"]
        self.host: str = settings["bind_addr"]
        self.data_directory = Path(settings["data_dir"])
        self.log = directory / f"{self.name}.log"
        self._file = directory / f"{self.name}.json"
        self._settings = settings
        self.program = program
        self.write_settings()
        self.start()

    def write_settings(self, **changes: object) -> None:
        """Write the configuration file: the original settings with these changes."""
        self._file.write_text(json.dumps(self._settings | changes))

    def start(self) -> None:
        """Start the process."""
        command = [*program_command(self.program), "agent", "-config-file", str(self._file)]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                command, cwd=self._file.parent, env=program_environment(self.program), stdout=log, stderr=log
            )


class Datacenter:
    """
    Servers and client agents that share a CA and a gossip key.

    @ivar management: the secret of a token with all permissions.
    @ivar program: that of the next agent that is added.
    """

    def __init__(self, directory: Path, program: str = "", first_address: int = 1) -> None:
        """
        @param program: see L{program_command}.
        @param first_address: the number of the first agent's L{address}.
        """
        self.directory = directory
        self._first_address = first_address
        self.program = program
        self.management = str(uuid.uuid4())
        self.servers: list[SecuredAgent] = []
        self.clients: list[SecuredAgent] = []
        self.ca_file = str(directory / "consul-agent-ca.pem")
        self._gossip_key = base64.b64encode(os.urandom(32)).decode()
        self.run_command("tls", "ca", "create")
        self._tls = ssl.create_default_context(cafile=self.ca_file)

    @property
    def agents(self) -> list[SecuredAgent]:
        """The servers, then the client agents."""
        return self.servers + self.clients

    def connect(self, agent: SecuredAgent, token: str = "", timeout: float = DEADLINE_SECONDS) -> Connection:
        """A connection to an agent; by default with the management token."""
        return Connection(agent.host, self._tls, token or self.management, timeout)

    def create_token(self, rules: str = "", **fields: object) -> str:
        """Create a token with these rules and other fields, and return its secret."""
        api = self.connect(self.servers[0])
        if rules:
            fields["Policies"] = [{"ID": api.put("acl/policy", {"Name": str(uuid.uuid4()), "Rules": rules})["ID"]}]
        secret: str = api.put("acl/token", fields)["SecretID"]
        api.close()
        return secret

    def start(self, servers: int, clients: int, **changes: object) -> None:
        """
        Start the agents, each with an agent token for its own node only. Wait until all are in the catalog.

        @param changes: settings that replace the default ones.
        """
        for _ in range(servers):
            self.add_agent(servers, server=True, **changes)
        api = self.connect(self.servers[0])
        wait_for(lambda: api.get("acl/token/self"), "the management token")
        for _ in range(clients):
            self.add_agent(servers, server=False, **changes)
        dns_token = self.create_token(READ_CATALOG)
        for agent in self.agents:
            own_token = self.create_token(NodeIdentities=[{"NodeName": agent.name, "Datacenter": "dc1"}])
            own = self.connect(agent)
            wait_for(lambda own=own: own.get("acl/token/self"), agent.name)
            own.put("agent/token/agent", {"Token": own_token})
            own.put("agent/token/dns", {"Token": dns_token})
        wait_for(lambda: len(api.get("catalog/nodes")) == len(self.agents), "all nodes")

    def add_agent(
        self, servers: int, *, server: bool, agent_token: str = "", datacenter: str = "dc1", **changes: object
    ) -> SecuredAgent:
        """
        Start an agent, and do not wait for it. Add the servers first.

        @param servers: how many servers the datacenter will have.
        @param datacenter: another one than C{dc1} needs its own C{retry_join}.
        @param changes: settings that replace the default ones.
        """
        host = address(self._first_address + len(self.agents))
        kind, group = ("server", self.servers) if server else ("client", self.clients)
        name = f"{kind}{len(group) + 1}"
        self.run_command("tls", "cert", "create", f"-{kind}", f"-dc={datacenter}", f"-additional-ipaddress={host}")
        prefix = f"{datacenter}-{kind}-consul"
        stem = self.directory / f"{prefix}-{len([*self.directory.glob(f'{prefix}-*-key.pem')]) - 1}"
        tokens = {"initial_management": self.management} if server else {}
        files = {"ca_file": self.ca_file, "cert_file": f"{stem}.pem", "key_file": f"{stem}-key.pem"}
        settings = {
            "node_name": name,
            "datacenter": datacenter,
            "bind_addr": host,
            "client_addr": host,
            "data_dir": str(self.directory / name),
            "retry_join": [address(self._first_address + number) for number in range(servers)],
            "retry_interval": "1s",
            "disable_update_check": True,
            "ports": {"http": -1, "https": HTTPS_PORT, "grpc_tls": GRPC_TLS_PORT},
            "encrypt": self._gossip_key,
            "tls": {
                "defaults": {**files, "verify_outgoing": True},
                "internal_rpc": {"verify_incoming": True, "verify_server_hostname": True},
            },
            "acl": {
                "enabled": True,
                "default_policy": "deny",
                "enable_token_persistence": True,
                "tokens": tokens | ({"agent": agent_token} if agent_token else {}),
            },
            **({"server": True, "bootstrap_expect": servers} if server else {}),
        }
        group.append(SecuredAgent(self.directory, settings | changes, self.program))
        return group[-1]

    def run_command(self, *words: str) -> None:
        """Run a command of the CLI in the datacenter's directory."""
        command = [*program_command(self.program), *words]
        environment = program_environment(self.program)
        subprocess.run(command, cwd=self.directory, env=environment, check=True, capture_output=True)


@contextmanager
def empty_datacenter(program: str = "", logs: Path | None = None, first_address: int = 1) -> Iterator[Datacenter]:
    """
    A datacenter without agents, in a temporary directory. Agents that are added are killed at the end.

    @param logs: a directory that gets the logs at the end.
    """
    with tempfile.TemporaryDirectory(prefix="txconsul-bench-") as directory:
        datacenter = Datacenter(Path(directory), program, first_address)
        try:
            yield datacenter
        except OSError:
            for agent in datacenter.agents:
                print(f"--- {agent.name}\n{agent.log.read_text(errors='replace')[-2000:]}", file=sys.stderr)
            raise
        finally:
            for agent in datacenter.agents:
                agent.kill()
            if logs is not None:
                logs.mkdir(parents=True, exist_ok=True)
                for log in datacenter.directory.glob("*.log"):
                    shutil.copy(log, logs)


@contextmanager
def secured_datacenter(servers: int, clients: int, logs: Path | None = None) -> Iterator[Datacenter]:
    """A running datacenter of txconsul's agents. See L{empty_datacenter}."""
    with empty_datacenter(logs=logs) as datacenter:
        datacenter.start(servers, clients)
        yield datacenter
