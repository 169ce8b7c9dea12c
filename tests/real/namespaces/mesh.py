"""A service mesh in network namespaces: one node with the agents and a bridge, and a pod for each service."""

import json
import os
import socket
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from itertools import count
from typing import Any

from twisted.names import dns

from tests.cli.invoking import Outcome, invoke
from tests.mesh.harness import Address, Application, Envoy
from tests.mesh.harness.agent import TOKEN, merged
from tests.mesh.harness.envoy import OPTIONS, envoy_program
from tests.real.namespaces.network import Agent, Namespace, Site
from tests.real.namespaces.sockets import bound_in, socket_in
from tests.real.process import until
from txconsul.cli import transport

SERVER, CLIENT = "10.0.0.1", "10.0.0.2"
SERVER_IPV6, CLIENT_IPV6 = "fd00::1", "fd00::2"
#: Envoy runs as root, and the sockets of applications belong to this user.
PROXY_UID, APPLICATION_UID = 0, 1000
_PASSING = {"TTL": "1h", "Status": "passing"}


class AddressIn(Address):
    """An address as an application in a namespace reaches it."""

    namespace: Namespace

    def connect(self, tls: ssl.SSLContext | None = None, server_name: str = "") -> socket.socket:
        connection = socket_in(self.namespace, uid=APPLICATION_UID, host=self.host)
        try:
            connection.connect(self)
        except OSError:
            connection.close()
            raise
        return connection if tls is None else tls.wrap_socket(connection, server_hostname=server_name)


def address_in(namespace: Namespace, host: str, port: int) -> AddressIn:
    """Make an L{AddressIn}."""
    address = AddressIn(host, port)
    address.namespace = namespace
    return address


@dataclass
class Pod:
    """A namespace with an application and its sidecar."""

    namespace: Namespace
    host: str
    application: Application
    envoy: Envoy

    def to(self, host: str, port: int = 80) -> AddressIn:
        """An address, as the application reaches it."""
        return address_in(self.namespace, host, port)

    def resolve(self, name: str, name_server: str = CLIENT, kind: int = dns.A) -> str:
        """The address of a name, as soon as it has one."""
        query = dns.Message(recDes=1)
        query.addQuery(name.encode(), kind)

        def ask() -> str:
            with socket_in(self.namespace, socket.SOCK_DGRAM, APPLICATION_UID, name_server) as client:
                client.connect((name_server, 53))
                client.send(query.toStr())
                response = dns.Message()
                response.fromStr(client.recv(512))
            return str(ip_address(response.answers[0].payload.address)) if response.answers else ""

        return until(ask, lambda: f"{name} has no address")


class Datacenter:
    """Agents in the node's namespace. Access control denies by default. @ivar agent: the client, or else the server."""

    def __init__(self, node: Node, name: str, server: str, client: str = "") -> None:
        self._node = node
        self.name = name
        self.host = client or server
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"agent": TOKEN, "default": TOKEN}}
        self.agent = self._start_agent(
            server, server=True, bootstrap_expect=1, acl=merged(acl, {"tokens": {"initial_management": TOKEN}})
        )
        if client:
            self.agent = self._start_agent(client, server=False, retry_join=[server], acl=acl)
        path = "agent/connect/ca/leaf/startup"
        until(lambda: self.agent.request("GET", path).status == 200, lambda: self.agent.process.output)

    def _start_agent(self, host: str, **keys: Any) -> Agent:
        node = self._node
        node.namespace.run(f"ip address add {host}/{'64 nodad' if ':' in host else 24} dev bridge")
        keys |= {
            "client_addr": host,
            "ports": {"dns": 53, "grpc": 8502, "grpc_tls": 8503},
            "connect": {"enabled": True},
        }
        keys["gossip_lan"] = {"probe_interval": "30s", "probe_timeout": "20s"}  # nobody fails on a busy machine
        keys["performance"] = {"raft_multiplier": 1}
        node.agents.append(Agent(node.namespace, f"agent{len(node.agents)}", host, datacenter=self.name, **keys))
        return node.agents[-1]

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request to C{/v1/PATH}, and return the JSON of the response."""
        answer = self.agent.request(method, path, None if body is None else json.dumps(body))
        assert answer.status == 200, f"{method} {path}: {answer.status} {answer.body.decode()}"
        return answer.json() if answer.body else None

    def command(self, *words: str, stdin: str = "", token: str = TOKEN) -> Outcome:
        """Run C{txconsul WORDS}, which must succeed."""
        address = f"unix://{self._node.site.directory / self.agent.name}.sock"
        environment = {"CONSUL_HTTP_ADDR": address, "CONSUL_HTTP_TOKEN": token, "PATH": os.environ["PATH"]}
        outcome = invoke(*words, agent=transport, stdin=stdin.encode(), environment=environment)
        assert outcome.status == 0, outcome.err
        return outcome

    def write(self, *texts: str, **entry: Any) -> None:
        """Write config entries in HCL, or one from its fields."""
        for text in (*texts, *([json.dumps(entry)] if entry else ())):
            self.command("config", "write", "-", stdin=text)

    def intend(self, source: str, destination: str, action: str = "allow") -> None:
        """Write an intention."""
        self.call("PUT", f"connect/intentions/exact?source={source}&destination={destination}", {"Action": action})

    def pod(
        self,
        definition: Mapping[str, Any],
        firewall: str = "",
        redirect: Sequence[str] = (),
        listens_at: str = "0.0.0.0",
    ) -> Pod:
        """
        Start an application, register it with a transparent sidecar, and start Envoy. The rules come before Envoy,
        since they may cut its connection to the agent.

        @param firewall: the one that gets the rules; empty for no rules.
        @param redirect: otherwise, the command that adds them.
        @param listens_at: the application's address.
        """
        namespace, host = self._node.add_namespace()
        sidecar = {"Check": _PASSING, "Checks": None, "Proxy": {"Mode": "transparent"}}
        definition = merged(
            merged({"Port": 8080, **definition}, {"Connect": {"SidecarService": sidecar}}), {"Address": host}
        )
        id = definition.get("ID") or definition["Name"]
        application = self._node.application(id, definition["Port"], listens_at, namespace=namespace)
        self.call("PUT", "agent/service/register", definition)
        if firewall:
            flags = f"-proxy-id {id}-sidecar-proxy -proxy-uid {PROXY_UID} -firewall {firewall} -netns {namespace.path}"
            self.command("connect", "redirect-traffic", *flags.split())
        elif redirect:
            self.command(*redirect, "-netns", namespace.path)
        envoy = self._start_envoy(namespace, f"{id}-sidecar-proxy", definition["Name"])
        return Pod(namespace, host, application, envoy)

    def gateway(self, kind: str, name: str, *services: str, **fields: Any) -> Envoy:
        """Start a gateway in the node's namespace. Its token may write these services; without any, everything."""
        definition = {"Kind": kind, "Name": name, "Address": self.host, "Port": 8443, "Check": _PASSING, **fields}
        self.call("PUT", "agent/service/register", definition)
        return self._start_envoy(self._node.namespace, name, *([name, *services] if services else ()))

    def _start_envoy(self, namespace: Namespace, proxy_id: str, *services: str) -> Envoy:
        node = self._node
        identities = [{"ServiceName": name} for name in services]
        token = self.call("PUT", "acl/token", {"ServiceIdentities": identities})["SecretID"] if identities else TOKEN
        admin = address_in(namespace, "127.0.0.1", 19000 + len(node.envoys))
        flags = f"-bootstrap -proxy-id {proxy_id} -grpc-addr {Address(self.host, 8502)} -admin-bind {admin}"
        bootstrap = node.site.directory / f"{self.name}-{proxy_id}.json"
        bootstrap.write_bytes(self.command("connect", "envoy", *flags.split(), token=token).out)
        node.envoys.append(Envoy(proxy_id, namespace.start(envoy_program(), "-c", str(bootstrap), *OPTIONS), admin))
        return node.envoys[-1]


class Node:
    """The namespace with the bridge. It is the default route of the pods, and forwards nothing."""

    def __init__(self, site: Site, ipv6: bool = False) -> None:
        """@param ipv6: whether pods also have IPv6 addresses, and are registered with these."""
        self.site = site
        self._ipv6 = ipv6
        self.namespace = Namespace(site)
        self.namespace.run("ip link add name bridge up type bridge")
        # Connections that leave the mesh for a virtual address are refused at once.
        self.namespace.run("ip route add local 240.0.0.0/4 dev lo; ip route add local 10.96.0.0/16 dev lo")
        self.agents: list[Agent] = []
        self.envoys: list[Envoy] = []
        self._numbers = count(11)

    def add_namespace(self) -> tuple[Namespace, str]:
        """A namespace at the bridge, and its address."""
        number = next(self._numbers)
        namespace = self.namespace.add_neighbour(f"pod{number}", f"10.0.0.{number}")
        self.namespace.run(f"ip link set pod{number} master bridge")
        namespace.run(f"ip route add default via {SERVER}")
        if not self._ipv6:
            return namespace, f"10.0.0.{number}"
        namespace.run(f"ip address add fd00::{number}/64 nodad dev eth0; ip route add default via {SERVER_IPV6}")
        return namespace, f"fd00::{number}"

    def application(
        self,
        name: str,
        port: int,
        host: str = "0.0.0.0",
        tls: ssl.SSLContext | None = None,
        namespace: Namespace | None = None,
    ) -> Application:
        """Start an application, by default in this namespace."""
        application = Application(name, tls, bound_in(namespace or self.namespace, host, port))
        self.site.callback(application.stop)
        return application

    def logs(self) -> str:
        """The ends of all logs."""
        processes = [(part.name, part.process) for part in (*self.agents, *self.envoys)]
        return "\n".join(line[:500] for name, process in processes for line in (f"-- {name}", *process.lines[-25:]))
