"""
Three datacenters in two network namespaces, with TLS, encrypted gossip, ACLs with default deny, and Envoys.

C{dc1} is the primary, and is alone at its end of the link. It and C{dc2} have three servers and a client agent each.
C{dc3} is one server beside C{dc2}, so that a prepared query has a datacenter to fail over to.
"""

import base64
import http.client
import json
import os
import signal
import socket
import uuid
from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import Any

from twisted.names import dns

from benchmarks.agents import DNS_PORT, program_command, program_environment
from benchmarks.secured import GRPC_TLS_PORT, READ_CATALOG, RequestFailed, wait_for
from benchmarks.slow_link import SlowLink
from tests.mesh.harness import Application
from tests.mesh.harness.envoy import OPTIONS, envoy_program
from tests.real.encrypted import VERIFIED
from tests.real.namespaces.network import Agent, Namespace, Site
from tests.real.namespaces.sockets import bound_in, socket_in
from tests.real.process import Process, fetch_from_socket

ROUND_TRIP_SECONDS = 0.1
#: The limit of each step of the start, and of a restart.
START_SECONDS = 120.0
#: The ports at which the sidecar of C{web} offers C{db}: that of its own datacenter, and that of C{dc1}.
LOCAL_DB, PRIMARY_DB = 9001, 9002
#: A name that C{dc2} resolves by a prepared query, and the instances that it fails over to, in this order.
FAILOVER_NAME, FAILOVER_ADDRESSES = "shop.query.consul", {"dc1": "192.0.2.1", "dc3": "192.0.2.3"}

MANAGEMENT = str(uuid.uuid4())
_RULES = {
    "agent": 'node_prefix "" { policy = "write" }\nservice_prefix "" { policy = "read" }',
    "dns": READ_CATALOG + 'query_prefix "" { policy = "read" }',
    "replication": 'acl = "write"\noperator = "write"\nservice_prefix "" {\npolicy = "read"\nintentions = "read"\n}',
    "application": READ_CATALOG + 'key_prefix "app/" { policy = "write" }\nservice_prefix "job-" { policy = "write" }',
}
#: The secret of a global token for each policy.
TOKENS = {name: str(uuid.uuid4()) for name in _RULES}


def call(
    agent: Agent, method: str, path: str, body: object = None, token: str = MANAGEMENT, timeout: float = 20
) -> Any:
    """Send a request to C{/v1/PATH}, and return the JSON of the response. @raise OSError: its status is not 200."""
    data = None if body is None else json.dumps(body)
    try:
        response = fetch_from_socket(agent.socket, method, f"/v1/{path}", data, timeout, {"X-Consul-Token": token})
    except http.client.HTTPException as error:
        raise RequestFailed(repr(error)) from error
    if response.status != 200:
        raise RequestFailed(f"{response.status} {response.body.decode()[:200]}")
    return response.json() if response.body else None


def resolve(agent: Agent, name: str, timeout: float) -> str:
    """The first address of a name, by one query over UDP. @raise OSError: there is none."""
    query, response = dns.Message(), dns.Message()
    query.addQuery(name.encode(), dns.A)
    with socket_in(agent.namespace, socket.SOCK_DGRAM) as client:
        client.settimeout(timeout)
        client.connect((agent.address, DNS_PORT))
        client.send(query.toStr())
        response.fromStr(client.recv(4096))
    if not response.answers:
        raise RequestFailed(f"no address, response code {response.rCode}")
    return response.answers[0].payload.dottedQuad()


def send_through_sidecar(agent: Agent, port: int, timeout: float) -> str:
    """Send a few bytes to an upstream, on a new connection. @return: the name of the application that responded."""
    with socket_in(agent.namespace) as client:
        client.settimeout(timeout)
        client.connect(("127.0.0.1", port))
        client.sendall(b"hello")
        name, _, text = client.recv(4096).decode().partition(": ")
    if text != "hello":
        raise RequestFailed("the sidecar closed the connection")
    return name


def _eventually(agent: Agent, method: str, path: str, body: object = None, token: str = MANAGEMENT) -> Any:
    """Repeat a request until it succeeds."""
    what = f"{method} {path} at {agent.name}"
    return wait_for(lambda: [call(agent, method, path, body, token)], what, START_SECONDS)[0]


class Federation:
    """
    The processes, which end with the site.

    @ivar servers: by datacenter, like C{clients} and C{local_tokens}.
    """

    def __init__(self, site: Site, program: str) -> None:
        self._site = site
        self._program, self._env = program_command(program), program_environment(program)
        self._gossip_key = base64.b64encode(os.urandom(32)).decode()
        self._ports = count(20000)
        self._processes: list[tuple[str, Process]] = []
        near, far = Namespace(site), Namespace(site)
        self._namespaces = {"dc1": far, "dc2": near, "dc3": near}
        self.link = SlowLink({near: "10.1.0.0/16", far: "10.2.0.0/15"}, ROUND_TRIP_SECONDS)
        site.callback(self.link.close)
        self.servers: dict[str, list[Agent]] = {}
        self.clients: dict[str, Agent] = {}
        self.local_tokens: dict[str, str] = {}

    def start(self) -> None:
        """Start the agents, applications and Envoys, and write tokens, an intention and the prepared query."""
        self._start_servers("dc1", 3)
        primary = self.servers["dc1"][0]
        _eventually(primary, "GET", "acl/token/self")
        for name, rules in _RULES.items():
            call(primary, "PUT", "acl/policy", {"Name": name, "Rules": rules})
            call(primary, "PUT", "acl/token", {"SecretID": TOKENS[name], "Policies": [{"Name": name}]})
        intention = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]}
        _eventually(primary, "PUT", "config", intention)
        self._start_servers("dc2", 3)
        self._start_servers("dc3", 1)
        for datacenter in ("dc1", "dc2"):
            self.clients[datacenter] = self._start_agent(datacenter, "client", 9, server=False)
        for datacenter, client in self.clients.items():
            token = {"Local": True, "Policies": [{"Name": "application"}]}
            self.local_tokens[datacenter] = _eventually(client, "PUT", "acl/token", token)["SecretID"]
            _eventually(client, "GET", "agent/connect/ca/leaf/job-0")
            self.start_service(datacenter, "db")
            self.start_service(datacenter, "web", {"dc1": PRIMARY_DB} | {datacenter: LOCAL_DB})
        for datacenter, address in FAILOVER_ADDRESSES.items():
            instance = {"Datacenter": datacenter, "Node": "shop", "Address": address, "Service": {"Service": "shop"}}
            _eventually(self.clients["dc2"], "PUT", "catalog/register", instance)
        query = {"Name": "shop", "Service": {"Service": "shop", "Failover": {"Datacenters": [*FAILOVER_ADDRESSES]}}}
        call(self.clients["dc2"], "POST", "query", query)

    def start_service(self, datacenter: str, name: str, upstreams: Mapping[str, int] = {}) -> None:
        """
        Start an application and its Envoy at the client agent. The application's name is C{NAME.DATACENTER}.

        @param upstreams: by datacenter, the local port that leads to its C{db}.
        """
        client = self.clients[datacenter]
        port, admin_port = next(self._ports), next(self._ports)
        application = Application(f"{name}.{datacenter}", listener=bound_in(client.namespace, "127.0.0.1", port))
        self._site.callback(application.stop)
        targets = [
            {"DestinationName": "db", "Datacenter": dc, "LocalBindPort": local} for dc, local in upstreams.items()
        ]
        sidecar = {"Checks": [{"Name": "up", "TTL": "1h", "Status": "passing"}], "Proxy": {"Upstreams": targets}}
        is_local = datacenter == "dc2" and name == "db"  # the others have global tokens
        identity = {"ServiceIdentities": [{"ServiceName": name}], "Local": is_local}
        token = call(client, "PUT", "acl/token", identity)["SecretID"]
        for server in self.servers[datacenter]:
            _eventually(server, "GET", "acl/token/self?stale", token=token)
        service = {"Name": name, "Port": port, "Connect": {"SidecarService": sidecar}}
        _eventually(client, "PUT", "agent/service/register", service, token)
        flags = (
            f"-sidecar-for {name} -token {token} -admin-bind 127.0.0.1:{admin_port} -http-addr unix://{client.socket}"
        )
        flags += f" -grpc-addr https://{client.address}:{GRPC_TLS_PORT} -grpc-ca-file consul-agent-ca.pem"
        command = client.namespace.start(
            *self._program, "connect", "envoy", "-bootstrap", *flags.split(), env=self._env
        )
        if command.wait():
            raise RequestFailed(command.output)
        bootstrap = self._site.directory / f"envoy-{application.name}.json"
        bootstrap.write_text(command.output[command.output.index("{") :])
        envoy = client.namespace.start(envoy_program(), "-c", str(bootstrap), *OPTIONS)
        self._processes.append((bootstrap.stem, envoy))

    def lose_primary(self) -> None:
        """Make the link silent, and kill the agents of C{dc1}."""
        self.link.is_silent = True
        for agent in (*self.servers["dc1"], self.clients["dc1"]):
            agent.process.kill()

    def restart(self, server: Agent, **changes: object) -> None:
        """Stop a server with SIGTERM, start it with these settings, and wait until it listens."""
        server.process.popen.send_signal(signal.SIGTERM)
        server.process.wait()
        server.start(**changes)
        self._processes.append((server.name, server.process))
        _eventually(server, "GET", "status/leader")

    def wait_until_healthy(self, datacenter: str) -> None:
        """Wait until each server has caught up with the leader, and all are healthy voters."""
        servers = self.servers[datacenter]
        key = f"kv/restarts/{uuid.uuid4()}"
        _eventually(servers[0], "PUT", key, 1)
        for server in servers:
            _eventually(server, "GET", f"{key}?stale")

        def are_voters() -> bool:
            states = call(servers[0], "GET", "operator/autopilot/health")["Servers"]
            return sum(state["Voter"] and state["Healthy"] for state in states) == len(servers)

        wait_for(are_voters, f"the servers of {datacenter}", START_SECONDS)

    def save_logs(self, directory: Path) -> None:
        """Write the output of each agent and Envoy to a file."""
        directory.mkdir(parents=True, exist_ok=True)
        for name in dict(self._processes):
            runs = (process.output for other, process in self._processes if other == name)
            (directory / f"{name}.log").write_text("\n".join(runs) + "\n")

    def _start_servers(self, datacenter: str, number: int) -> None:
        keys = {"bootstrap_expect": number, "retry_join_wan": [] if datacenter == "dc1" else _server_addresses("dc1")}
        keys["autopilot"] = {"min_quorum": number}  # a server stays a voter while it restarts
        self.servers[datacenter] = [
            self._start_agent(datacenter, f"server{host}", host, server=True, **keys) for host in range(1, number + 1)
        ]

    def _start_agent(self, datacenter: str, name: str, host: int, *, server: bool, **keys: Any) -> Agent:
        namespace, address = self._namespaces[datacenter], _address(datacenter, host)
        namespace.run(f"ip address add {address}/32 dev lo")
        tokens = {role: TOKENS[role] for role in ("agent", "dns")}
        if server:
            tokens |= {"initial_management": MANAGEMENT} if datacenter == "dc1" else {}
            tokens |= {"replication": TOKENS["replication"]}
        files = self._site.tls_files("server" if server else "client", datacenter)
        keys |= {
            "primary_datacenter": "dc1",
            "client_addr": address,
            "ports": {"dns": DNS_PORT, "grpc": -1, "grpc_tls": GRPC_TLS_PORT},
            "retry_join": [] if keys.get("bootstrap_expect") == 1 else _server_addresses(datacenter),
            "disable_update_check": True,
            "encrypt": self._gossip_key,
            "connect": {"enabled": True},
            "tls": {"defaults": files, "internal_rpc": VERIFIED},
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        }
        name = f"{datacenter}-{name}"
        agent = Agent(
            namespace, name, address, server=server, datacenter=datacenter, program=self._program, env=self._env, **keys
        )
        self._processes.append((name, agent.process))
        return agent


def _address(datacenter: str, host: int) -> str:
    return f"10.{datacenter.removeprefix('dc')}.0.{host}"


def _server_addresses(datacenter: str) -> list[str]:
    return [_address(datacenter, host) for host in (1, 2, 3)]
