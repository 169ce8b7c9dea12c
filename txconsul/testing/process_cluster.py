"""
Secured datacenters on 127.0.0.1, in which each agent is a process of C{twist txconsul}.

All that is known about a cluster is in its directory, so that other processes can control it too.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from txconsul.system.paths import exists
from txconsul.system.ports import PortReservation
from txconsul.testing.supervisor import ClusterError, Supervisor, supervising

HOST = "127.0.0.1"
#: The first server writes the management token to this file.
TOKEN_FILE = "dc1-server1/management.token"
#: Longer than a request waits for a leader.
_REQUEST_SECONDS = 20.0


def fetch(port: int, method: str, path: str, body: bytes | None = None, token: str = "") -> bytes:
    """
    Send an HTTP request to a port of this machine, and return the body of the response.

    @raise ClusterError: there is no response, or its status is not 200.
    """
    request = f"{method} http://{HOST}:{port}{path}"
    try:
        with closing(HTTPConnection(HOST, port, timeout=_REQUEST_SECONDS)) as connection:
            connection.request(method, path, body, {"X-Consul-Token": token} if token else {})
            response = connection.getresponse()
            content = response.read()
    except (OSError, HTTPException) as error:
        raise ClusterError(f"{request}: {error}") from None
    if response.status != 200:
        raise ClusterError(f"{request}: {response.status} {content.decode(errors='replace').strip()}")
    return content


def _read_token(directory: Path) -> str:
    try:
        return (directory / TOKEN_FILE).read_text("utf-8").strip()
    except FileNotFoundError:
        raise ClusterError(f"There is no management token in {directory}") from None


class ProcessAgent:
    """
    Controls one agent of a L{ProcessCluster}.

    @ivar name: the name of its node, such as C{dc1-server1} or C{dc2-client1}.
    @ivar ports: its ports, by their keys in the configuration.
    @ivar url: the address of its HTTP API.
    """

    def __init__(self, supervisor: Supervisor, settings: Mapping[str, Any]) -> None:
        self._supervisor = supervisor
        self.name: str = settings["node_name"]
        self.datacenter: str = settings["datacenter"]
        self.is_server: bool = settings["server"]
        self.ports: dict[str, int] = settings["ports"]
        self.url = f"http://{HOST}:{self.ports['http']}"

    @property
    def pid(self) -> int | None:
        """Return the ID of its process, or None while it does not run."""
        return self._supervisor.pids().get(self.name)

    @property
    def leads(self) -> bool:
        """Return whether it responds, and takes itself for the leader."""
        with suppress(ClusterError):
            return self.is_server and self.call("GET", "/v1/status/leader") == f"{HOST}:{self.ports['server']}"
        return False

    def call(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        """
        Send a request, by default with the management token. The body and the result are values of JSON.

        @raise ClusterError: there is no response, or its status is not 200.
        """
        data = None if body is None else json.dumps(body).encode()
        token = token or _read_token(self._supervisor.directory)
        return json.loads(fetch(self.ports["http"], method, path, data, token) or b"null")

    def kill(self) -> None:
        """End its process by SIGKILL."""
        self._supervisor.kill(self.name)

    def start(self) -> None:
        """Start it again with its data and ports, and wait until it responds. That needs no leader."""
        self._supervisor.start(self.name)
        self._supervisor.wait(self.name, lambda: fetch(self.ports["http"], "GET", "/v1/txconsul/ui/"), [self.name])

    def log(self) -> list[str]:
        """Return the lines that it has logged."""
        return self._supervisor.log(self.name)


class ProcessService:
    """
    Controls one instance that L{ProcessCluster.start_uvicorn} has started.

    @ivar name: its ID in the catalog, such as C{dc1-web}.
    @ivar port: at which it accepts mutual TLS.
    """

    def __init__(self, supervisor: Supervisor, agent: ProcessAgent, service: str, name: str, port: int) -> None:
        self._supervisor = supervisor
        self._agent = agent
        self._service = service
        self.name = name
        self.port = port

    @property
    def pid(self) -> int | None:
        """Return the ID of its process, or None while it does not run."""
        return self._supervisor.pids().get(self.name)

    def kill(self) -> None:
        """End its process by SIGKILL. It stays healthy in the catalog until its check expires."""
        self._supervisor.kill(self.name)

    def start(self) -> None:
        """Start it again at its port, and wait until it listens and is healthy."""
        self._supervisor.start(self.name)
        self._supervisor.wait(self.name, self._serves, [self.name])

    def log(self) -> list[str]:
        """Return the lines that it has written."""
        return self._supervisor.log(self.name)

    def _serves(self) -> bool:
        rows = self._agent.call("GET", f"/v1/health/connect/{quote(self._service)}?passing")
        with suppress(OSError), closing(HTTPConnection(HOST, self.port, timeout=_REQUEST_SECONDS)) as connection:
            if any(row["Service"]["ID"] == self.name for row in rows):
                connection.connect()  # the catalog may still have the killed process
                return True
        return False


class ProcessCluster:
    """
    Runs the datacenters C{dc1}, C{dc2} and so on, with TLS, gossip keys and ACLs. C{with} starts and stops it.

    The methods block, and raise L{ClusterError} if they fail.

    @ivar agents: all agents by name. C{cluster[name]} is one of them.
    """

    supervisor: Supervisor
    _prefix = "txconsul-cluster-"

    def __init__(
        self,
        *,
        datacenters: int = 2,
        servers: int = 3,
        clients: int = 1,
        configuration: Mapping[str, object] | None = None,
        progress: Callable[[str], object] = lambda line: None,
    ) -> None:
        """
        @param servers: the number of servers in each datacenter.
        @param clients: the number of client agents in each datacenter.
        @param configuration: settings for all agents, as in a file. Names, addresses and ports cannot be changed.
        @param progress: is called with a line for each step of the start.
        """
        if datacenters < 1 or servers < 1 or clients < 0:
            raise ClusterError("A cluster needs at least 1 datacenter, with at least 1 server and 0 client agents.")
        self._datacenter_count = datacenters
        self._counts = {"server": servers, "client": clients}
        self._configuration = dict(configuration or {})
        transports = self._configuration.get("transports")
        self._can_cut = not (isinstance(transports, Mapping) and "wan" in transports)
        self._progress = progress
        self._resources = ExitStack()
        self.agents: dict[str, ProcessAgent] = {}

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *error: object) -> None:
        self.stop()

    def __getitem__(self, name: str) -> ProcessAgent:
        """Return an agent by its name. In the first datacenter, C{server1} is short for C{dc1-server1}."""
        return self.agents.get(f"dc1-{name}") or self.agents[name]

    @property
    def management_token(self) -> str:
        """Return the secret of a token with all permissions."""
        return _read_token(self.supervisor.directory)

    @property
    def datacenters(self) -> list[str]:
        """Return the names of the datacenters. The first is the primary."""
        return list(dict.fromkeys(agent.datacenter for agent in self.agents.values()))

    def servers(self, datacenter: str = "dc1") -> list[ProcessAgent]:
        """Return the servers of a datacenter, also those that do not run."""
        if datacenter not in self.datacenters:
            raise ClusterError(f"There is no datacenter {datacenter!r}, only {', '.join(self.datacenters)}.")
        return [agent for agent in self.agents.values() if agent.is_server and agent.datacenter == datacenter]

    def leader(self, datacenter: str = "dc1") -> ProcessAgent:
        """Wait until a datacenter has a leader, and return it."""
        servers = self.servers(datacenter)
        running = [server for server in servers if server.pid]
        if len(running) <= len(servers) // 2:
            raise ClusterError(f"{datacenter} has no quorum: {len(running)} of its {len(servers)} servers run.")
        return self.supervisor.wait(f"a leader in {datacenter}", lambda: [one for one in running if one.leads])[0]

    def service_agent(self, datacenter: str = "dc1") -> ProcessAgent:
        """Return the agent with a datacenter's services: its first client agent, or else its first server."""
        return self.agents.get(f"{datacenter}-client1") or self.servers(datacenter)[0]

    def start_uvicorn(self, service: str, app: str, *options: str, datacenter: str = "dc1") -> ProcessService:
        """
        Run an application by C{txconsul connect uvicorn}, and wait until it is healthy.

        It gets a free port, and a token with the service's identity. Each call starts another instance.
        The application runs with one worker, in the cluster's directory.

        @param app: such as C{main:app}. The module is looked for in the present directory, or in C{--app-dir}.
        @param options: for uvicorn, such as C{--interface=wsgi}.
        """
        if any(option.startswith(("--workers", "--reload")) for option in options):
            raise ClusterError("--workers and --reload start processes that would outlive the cluster.")
        agent, port, known_programs = self.service_agent(datacenter), self._free_port(), self.supervisor.pids()
        names = (f"{datacenter}-{service}{f'-{number}' if number > 1 else ''}" for number in count(1))
        name = next(name for name in names if name not in known_programs)
        self._create_token(name, service, datacenter)
        token_file = self.supervisor.directory / f"{name}.token"
        flags = f"-service={service}", f"-id={name}", f"-http-addr={agent.url}", f"-token-file={token_file}"
        fixed_options = f"--host={HOST}", f"--port={port}", "--workers=1"  # whatever WEB_CONCURRENCY says
        command = "connect", "uvicorn", *flags, "--", app, f"--app-dir={os.getcwd()}", *options, *fixed_options
        self.supervisor.start(name, "txconsul", *command)
        instance = ProcessService(self.supervisor, agent, service, name, port)
        self.supervisor.wait(name, instance._serves, [name])
        return instance

    def cut(self, one: str, other: str) -> None:
        """Cut the link between the servers of two datacenters, in both directions."""
        if not self._can_cut:
            raise ClusterError("A cut needs the cluster's own transport, but the configuration sets transports.wan.")
        if one == other:
            raise ClusterError("A cut needs two different datacenters.")
        for path in self._cut_files(one, other) + self._cut_files(other, one):
            path.touch()

    def is_cut(self, one: str, other: str) -> bool:
        """Return whether the link between two datacenters is cut."""
        return exists(self._cut_files(one, other)[0])

    def heal(self) -> None:
        """Undo all cuts. The servers need some seconds to notice."""
        for path in self.supervisor.directory.glob("cuts/*/*"):
            path.unlink(missing_ok=True)

    def _cut_files(self, source: str, target: str) -> list[Path]:
        directory = self.supervisor.directory / "cuts" / source
        return [directory / str(one.ports[port]) for one in self.servers(target) for port in ("server", "serf_wan")]

    def start(self) -> Self:
        """Start all agents, and wait until they have joined and all servers vote."""
        try:
            self.supervisor = self._resources.enter_context(supervising(self._prefix))
            self._write_files()
            self._read_agents()
            self._start_programs()
            self._wait_until_ready()
        except BaseException:
            self.stop()
            raise
        return self

    def stop(self) -> None:
        """End all processes, and delete all files."""
        self._resources.close()

    def _free_port(self) -> int:
        return self._resources.enter_context(closing(PortReservation(HOST))).number

    def _write(self, name: str, content: object) -> None:
        """Write a string or JSON to a file. Other processes never see a part of it."""
        new, path = self.supervisor.directory / "new", self.supervisor.directory / name
        new.write_text(content if isinstance(content, str) else json.dumps(content, default=str), "utf-8")
        path.parent.mkdir(parents=True, exist_ok=True)
        new.replace(path)

    def _write_files(self) -> None:
        self._write("twisted/plugins/txconsul_cut.py", "from txconsul.testing.cut_transport import transport\n")
        # Shorter times than in production, so that there is little to wait for. A killed server stays a voter.
        autopilot = {"server_stabilization_time": "0s", "last_contact_threshold": "2s", "cleanup_dead_servers": False}
        self._write("common/1.json", {"performance": {"raft_multiplier": 2}, "autopilot": autopilot})
        self._write("common/2.json", self._configuration)
        agents = []
        for datacenter in (f"dc{number + 1}" for number in range(self._datacenter_count)):
            (self.supervisor.directory / "cuts" / datacenter).mkdir(parents=True)
            for role, size in self._counts.items():
                for name in (f"{datacenter}-{role}{number + 1}" for number in range(size)):
                    agents.append(self._settings(name, datacenter, role == "server"))
                    self._write(f"{name}.json", agents[-1])
        self._write("agents.json", agents)

    def _settings(self, name: str, datacenter: str, is_server: bool) -> dict[str, object]:
        ports = ["http", "dns", "grpc", "serf_lan", *(("server", "serf_wan", "grpc_tls") if is_server else ())]
        return {
            "node_name": name,
            "datacenter": datacenter,
            "server": is_server,
            "data_dir": self.supervisor.directory / name,
            "bind_addr": HOST,
            "client_addr": HOST,
            "ports": {port: self._free_port() for port in ports},
            "transports": {"wan": f"cut directory=cuts/{datacenter}"} if is_server and self._can_cut else {},
            "ui_config": {"enabled": True},
        }

    def _read_agents(self) -> None:
        agents = json.loads((self.supervisor.directory / "agents.json").read_bytes())
        self.agents = {settings["node_name"]: ProcessAgent(self.supervisor, settings) for settings in agents}

    def _start_programs(self) -> None:
        """Start the agents as an operator would: the first server of each datacenter invites the others."""
        first_servers = {datacenter: self.servers(datacenter)[0] for datacenter in self.datacenters}
        founder, *secondaries = first_servers.values()
        self._launch(founder, "--secure")
        for agent in secondaries:
            self._invite(agent, founder, Role="datacenter", Datacenter=agent.datacenter)
        for agent in self.agents.values():
            if agent not in first_servers.values():
                self._invite(agent, first_servers[agent.datacenter], Role="server" if agent.is_server else "client")

    def _wait_until_ready(self) -> None:
        self._progress("Waiting until all agents have joined")
        for agent in self.agents.values():
            self._wait_until_joined(agent)

    def _launch(self, agent: ProcessAgent, flag: str) -> None:
        self._progress(f"Starting {agent.name}")
        files = "--config-dir=common", f"--config-file={agent.name}.json"
        self.supervisor.start(agent.name, "twisted", "txconsul", *files, flag)

    def _put(self, agent: ProcessAgent, path: str, body: object, token: str = "") -> Any:
        """Repeat a write until it succeeds."""
        return self.supervisor.wait(agent.name, lambda: [agent.call("PUT", path, body, token)], [agent.name])[0]

    def _create_token(self, name: str, service: str, datacenter: str) -> str:
        """Create a token for only this service, write it to the file of a program, and return its secret."""
        token = {"Description": name, "ServiceIdentities": [{"ServiceName": service}]}
        secret: str = self._put(self.service_agent(datacenter), "/v1/acl/token", token)["SecretID"]
        self._write(f"{name}.token", secret)
        return secret

    def _invite(self, agent: ProcessAgent, via: ProcessAgent, **body: str) -> None:
        self._write(f"{agent.name}.invitation", self._put(via, "/v1/invitation", body)["Invitation"])
        self._launch(agent, f"--invitation-file={agent.name}.invitation")

    def _wait_until_joined(self, agent: ProcessAgent) -> None:
        def has_joined() -> bool:
            if agent.is_server:
                servers = agent.call("GET", "/v1/operator/raft/configuration")["Servers"]
                if not any(server["Voter"] for server in servers if server["Node"] == agent.name):
                    return False
            paths = [f"node/{agent.name}", *(f"nodes?dc={datacenter}" for datacenter in self.datacenters)]
            return all(agent.call("GET", f"/v1/catalog/{path}") for path in paths)

        self.supervisor.wait(f"{agent.name} to join", has_joined, [agent.name])
