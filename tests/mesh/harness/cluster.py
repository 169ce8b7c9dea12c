"""A datacenter with a server and a client agent, and the services, gateways and Envoys that a test puts into it."""

import ssl
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

from tests.mesh.harness.agent import TOKEN, Agent, merged, start_process
from tests.mesh.harness.application import Application
from tests.mesh.harness.client import Address, new_address
from tests.mesh.harness.envoy import Envoy, envoy_options, envoy_program
from tests.real.process import COMMAND, Process, until
from txconsul.records.config_entry.kinds import KINDS

#: What the tokens of gateways need beside their service identities.
_GATEWAY_RULES = {
    "api-gateway": 'mesh = "read"',
    "ingress-gateway": "",
    "mesh-gateway": 'mesh = "write" peering = "read" agent_prefix "" { policy = "read" }',
    "terminating-gateway": 'service_prefix "" { policy = "write" }',
}


@dataclass
class Service:
    """
    A registered instance with a sidecar, or a gateway.

    @ivar address: that of the proxy's registration.
    @ivar upstreams: where the sidecar listens for its upstreams, by the names of their destinations.
    @ivar application: behind the sidecar; None for a gateway.
    @ivar token: for its Envoy.
    @ivar definition: as it was registered. Change it, and pass it to L{Cluster.register}.
    """

    cluster: Cluster
    id: str
    proxy_id: str
    address: Address
    upstreams: dict[str, Address]
    application: Application | None
    token: str
    definition: dict[str, Any]
    envoy: Envoy | None = None

    def start_envoy(self, *flags: str, **more: Any) -> Envoy:
        """Start its Envoy; see L{Cluster.start_envoy}."""
        more = {"token": self.token, **more}
        self.envoy = self.cluster.start_envoy(f"-proxy-id={self.proxy_id}", *flags, **more)
        return self.envoy

    def set_health(self, status: str) -> None:
        """Set the proxy's only check to C{passing}, C{warning} or C{critical}."""
        self.cluster.agent.call("PUT", f"/v1/agent/check/update/service:{self.proxy_id}", {"Status": status})


class Cluster:
    """
    A datacenter. L{MeshTestCase} makes it, and removes what a test has put into it.

    @ivar agent: where services are registered and Envoys connect: the client agent, or the server if there is none.
    @ivar processes: other programs of this test, by name.
    """

    def __init__(
        self,
        datacenter: str = "dc1",
        *,
        server: Mapping[str, Any] = {},
        client: Mapping[str, Any] | None = {},
        primary: Cluster | None = None,
        program: Sequence[str] = COMMAND,
        client_program: Sequence[str] = (),
    ) -> None:
        """
        @param server: changes of the server's configuration; see L{merged}.
        @param client: the same for the client agent; None for no client agent.
        @param primary: the primary datacenter, which this one joins.
        @param program: of the agents, such as the path of Consul in a list.
        @param client_program: another one for the client agent.
        """
        self.datacenter = datacenter
        self.primary = primary
        self.agents: list[Agent] = []
        self.envoys: list[Envoy] = []
        self.applications: list[Application] = []
        self.processes: dict[str, Process] = {}
        self._startup = server, client, program, client_program or program

    # ---- the agents ----

    def start(self) -> None:
        """Start the agents, and wait until they serve the mesh."""
        server, client, program, client_program = self._startup
        keys: dict[str, Any] = {"server": True, "bootstrap_expect": 1, "performance": {"raft_multiplier": 1}}
        if self.primary is None:
            keys["acl"] = {"tokens": {"initial_management": TOKEN, "agent": TOKEN}}
        else:
            keys["acl"] = {"tokens": {"replication": TOKEN, "agent": TOKEN}, "enable_token_replication": True}
            keys |= {"retry_join_wan": [self.primary.server.host], "retry_interval_wan": "1s"}
        self.server = self._start_agent("server", merged(keys, server), program)
        if client is not None:
            self.add_agent("client", client, client_program)
        self.agent = self.agents[-1]
        self._initial = self._objects()

    def add_agent(self, role: str, changes: Mapping[str, Any], program: Sequence[str] = COMMAND) -> Agent:
        """Start another agent with a token of its own, which joins the server. @param role: the end of its name."""
        identity = {"NodeName": f"{self.datacenter}-{role}", "Datacenter": self.datacenter}
        token = self.server.call("PUT", "/v1/acl/token", {"NodeIdentities": [identity], "Local": True})
        keys = {"retry_join": [self.server.host], "acl": {"tokens": {"agent": token["SecretID"]}}}
        return self._start_agent(role, merged(keys, changes), program)

    def _start_agent(self, role: str, keys: Mapping[str, Any], program: Sequence[str]) -> Agent:
        keys = {"primary_datacenter": (self.primary or self).datacenter, **keys}
        agent = Agent(f"{self.datacenter}-{role}", self.datacenter, keys, program)
        self.agents.append(agent)
        self.wait_for_agent(agent)
        return agent

    def wait_for_agent(self, agent: Agent) -> None:
        """Wait until an agent is in the catalog, and can create tokens and certificates."""

        def serves() -> bool:
            assert agent.process.popen.poll() is None, f"{agent.name} has ended with status {agent.process.wait()}"
            paths = ("/v1/acl/token/self", f"/v1/catalog/node/{agent.name}", "/v1/connect/ca/configuration")
            answers = (agent.request("GET", path) for path in (*paths, "/v1/agent/connect/ca/leaf/startup"))
            return all(answer.status == 200 and answer.json() for answer in answers)

        until(serves, lambda: f"{agent.name} does not serve the mesh")

    def peer_with(self, other: Cluster) -> None:
        """Make two clusters peers. Each names the other by its datacenter. This one generates the token."""
        token = self.agent.call("POST", "/v1/peering/token", {"PeerName": other.datacenter})
        other.agent.call("POST", "/v1/peering/establish", {"PeerName": self.datacenter, **token})
        for one, peer in ((self, other), (other, self)):
            until(
                lambda one=one, peer=peer: one.agent.call("GET", f"/v1/peering/{peer.datacenter}")["State"] == "ACTIVE",
                lambda: "the peering is not active",
            )

    # ---- entries and tokens ----

    def write(self, *texts: str, **entry: Any) -> None:
        """Write config entries in HCL or JSON, or one from its fields."""
        for text in texts:
            outcome = self.agent.command("config", "write", "-", stdin=text)
            assert outcome.status == 0, outcome.err
        if entry:
            assert self.agent.call("PUT", "/v1/config", entry)

    def delete(self, kind: str, name: str) -> None:
        """Delete a config entry."""
        self.agent.call("DELETE", f"/v1/config/{kind}/{name}")

    def allow(self, source: str, destination: str) -> None:
        """Write an intention. Without one, all connections are denied."""
        self._write_intention(source, destination, "allow")

    def deny(self, source: str, destination: str) -> None:
        """Write an intention."""
        self._write_intention(source, destination, "deny")

    def _write_intention(self, source: str, destination: str, action: str) -> None:
        path = f"/v1/connect/intentions/exact?source={source}&destination={destination}"
        self.agent.call("PUT", path, {"Action": action})

    def token(self, *services: str, rules: str = "") -> str:
        """Create a global token with service identities, and with a policy if there are rules. @return: its secret."""
        fields: dict[str, Any] = {"ServiceIdentities": [{"ServiceName": name} for name in services]}
        if rules:
            policy = self.agent.call("PUT", "/v1/acl/policy", {"Name": str(uuid4()), "Rules": rules})
            fields["Policies"] = [{"ID": policy["ID"]}]
            self._wait_for_replication(f"/v1/acl/policy/{policy['ID']}")
        token = self.agent.call("PUT", "/v1/acl/token", fields)
        self._wait_for_replication(f"/v1/acl/token/{token['AccessorID']}")
        return token["SecretID"]

    def _wait_for_replication(self, path: str) -> None:
        if self.primary is not None:
            until(lambda: self.agent.request("GET", path).status == 200, lambda: f"{path} is not replicated")

    # ---- services ----

    def register(self, definition: Mapping[str, Any]) -> None:
        """Register a service as it is. Its management token is new, so nothing cached for other tests applies."""
        token = self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "global-management"}], "Local": True})
        self.agent.call("PUT", "/v1/agent/service/register", definition, token["SecretID"])

    def service(
        self,
        name: str,
        protocol: str = "",
        *,
        upstreams: Iterable[str | Mapping[str, Any]] = (),
        proxy: Mapping[str, Any] = {},
        envoy: bool = True,
        **fields: Any,
    ) -> Service:
        """
        Start an application with a sidecar; see L{start_service}.

        @param protocol: for a C{service-defaults} entry, unless there is one.
        @param upstreams: names of services, or the fields of upstreams.
        @param proxy: more fields of the sidecar's C{Proxy}, such as C{Config}.
        @param fields: more fields of the service, such as C{ID} and C{Meta}.
        """
        if protocol:
            self.agent.call("PUT", "/v1/config?cas=0", {"Kind": "service-defaults", "Name": name, "Protocol": protocol})
        targets = [{"DestinationName": one} if isinstance(one, str) else one for one in upstreams]
        sidecar = {"Proxy": {"Upstreams": targets, **proxy}}
        return self.start_service(merged({"Name": name, "Connect": {"SidecarService": sidecar}}, fields), envoy=envoy)

    def start_service(self, definition: Mapping[str, Any], *, envoy: bool = True) -> Service:
        """
        Start an application with the service's ID as its name, register it with a sidecar, and start Envoy.

        The application, the sidecar and the upstreams get addresses of their own, whatever the definition says. The
        sidecar has one check, which passes from the start.

        @param envoy: whether to start Envoy, and to wait until it is ready.
        """
        name = definition["Name"]
        id = definition.get("ID") or name
        application, address = self.application(id), new_address()
        sidecar = (definition.get("Connect") or {}).get("SidecarService") or {}
        upstreams, ports = [], {}
        for upstream in (sidecar.get("Proxy") or {}).get("Upstreams") or ():
            if not upstream.get("LocalBindSocketPath"):
                port = ports[upstream["DestinationName"]] = new_address()
                upstream = {**upstream, "LocalBindAddress": port.host, "LocalBindPort": port.port}
            upstreams.append(upstream)
        local = {"LocalServiceAddress": application.address.host, "LocalServicePort": application.address.port}
        sidecar = merged(sidecar, {**address.fields(), "Proxy": {**local, "Upstreams": upstreams}})
        sidecar |= {"Check": _passing(), "Checks": None}
        definition = {**definition, **application.address.fields(), "Connect": {"SidecarService": sidecar}}
        self.register(definition)
        proxy_id = sidecar.get("ID") or f"{id}-sidecar-proxy"
        service = Service(self, id, proxy_id, address, ports, application, self.token(name), definition)
        if envoy:
            service.start_envoy()
        return service

    def gateway(self, kind: str, name: str = "", *, envoy: bool = True, **fields: Any) -> Service:
        """
        Register a gateway at an address of its own, and start Envoy.

        @param kind: such as C{mesh-gateway}; also the default name.
        @param fields: more fields of the registration.
        """
        name = name or kind
        definition = merged({"Kind": kind, "Name": name, **new_address().fields(), "Check": _passing()}, fields)
        self.register(definition)
        id, address = definition.get("ID") or name, Address(definition["Address"], definition["Port"])
        gateway = Service(self, id, id, address, {}, None, self.token(name, rules=_GATEWAY_RULES[kind]), definition)
        if envoy:
            gateway.start_envoy()
        return gateway

    def external_service(self, name: str, tls: ssl.SSLContext | None = None) -> Application:
        """Start an application without a sidecar, and register it in the catalog, on a node of its own."""
        application = self.application(name, tls)
        host, port = application.address
        node = {"Node": f"external-{host}", "Address": host, "Service": {"Service": name, "Port": port}}
        self.agent.call("PUT", "/v1/catalog/register", node)
        return application

    # ---- programs of one test ----

    def application(self, name: str, tls: ssl.SSLContext | None = None) -> Application:
        """Start an application that is not registered."""
        self.applications.append(Application(name, tls))
        return self.applications[-1]

    def start_program(self, name: str, *arguments: str, env: Mapping[str, str] = {}) -> Process:
        """Start any other program. Its output is in the report of a failure."""
        assert name not in self.processes
        self.processes[name] = start_process(arguments, env)
        return self.processes[name]

    def start_envoy(
        self,
        *flags: str,
        token: str = TOKEN,
        options: Sequence[str] = (),
        env: Mapping[str, str] = {},
        may_reject: Iterable[str] = (),
        admin: Address | None = None,
        wait: bool = True,
        drains: bool = True,
        threads: int = 1,
    ) -> Envoy:
        """
        Run C{txconsul connect envoy FLAGS -- OPTIONS} at L{agent}.

        @param env: changes of L{Agent.environment}; C{server.environment(token)} leads Envoy to the server.
        @param may_reject: see L{Envoy}.
        @param wait: until it has its first configuration.
        @param drains: if False, the connections of changed listeners stay open.
        """
        admin = admin or new_address()
        # The deprecated labels would cost a quarter of Envoy's start.
        own = (f"-admin-bind={admin}", f"-envoy-binary={envoy_program()}", "-omit-deprecated-tags")
        options = (*envoy_options(threads, drains=drains), *options)
        arguments = (*COMMAND, "connect", "envoy", *own, *flags, "--", *options)
        process = start_process(arguments, {**self.agent.environment(token), **env})
        envoy = Envoy(" ".join(flags), process, admin)
        envoy.may_reject += may_reject
        self.envoys.append(envoy)
        if wait:
            envoy.wait_until_ready()
        return envoy

    # ---- after a test ----

    def stop_programs(self) -> None:
        """Stop the Envoys, applications and other programs of a test. Their logs are complete then."""
        for process in (*(envoy.process for envoy in self.envoys), *self.processes.values()):
            process.kill()
        for application in self.applications:
            application.stop()

    def stop(self) -> None:
        """Kill all processes."""
        self.stop_programs()
        for agent in self.agents:
            agent.process.kill()

    def reset(self) -> None:
        """Remove all services, nodes, config entries, peerings, prepared queries and ACL objects of a test."""
        self.envoys, self.applications, self.processes = [], [], {}
        for agent in self.agents:
            for id in agent.call("GET", "/v1/agent/services"):
                agent.request("PUT", f"/v1/agent/service/deregister/{id}")  # a sidecar may be gone with its service
        for node in self.server.call("GET", "/v1/catalog/nodes"):
            if node["Node"] not in [agent.name for agent in self.agents]:
                self.server.call("PUT", "/v1/catalog/deregister", {"Node": node["Node"]})
        until(lambda: not self._delete_entries(), lambda: f"entries are left: {self._delete_entries()}")
        for peering in self.server.call("GET", "/v1/peerings"):
            self.server.call("DELETE", f"/v1/peering/{peering['Name']}")
        until(lambda: not self._leftovers(), lambda: f"left after the test: {self._leftovers()}")
        for path in sorted(self._objects() - self._initial, reverse=True):
            self.server.request("DELETE", path)  # it may be gone with its auth method, or in the primary datacenter

    def _delete_entries(self) -> list[str]:
        """Try to delete all entries, and return those that there were. One that another needs goes in a later round."""
        paths = [
            f"/v1/config/{kind}/{entry.get('Name', kind)}"
            for kind in KINDS
            for entry in self.server.call("GET", f"/v1/config/{kind}")
        ]
        for path in paths:
            self.server.request("DELETE", path)
        return paths

    def _leftovers(self) -> list[str]:
        services = self.server.call("GET", "/v1/catalog/services").keys() - {"consul"}
        return [*services, *(peering["Name"] for peering in self.server.call("GET", "/v1/peerings"))]

    def _objects(self) -> set[str]:
        """The paths of the prepared queries, and of the ACL objects that belong to this datacenter."""
        paths = {f"/v1/query/{query['ID']}" for query in self.server.call("GET", "/v1/query")}
        lists = [("tokens", "token", "AccessorID"), ("auth-methods", "auth-method", "Name")]
        if self.primary is None:
            lists += [("policies", "policy", "ID"), ("roles", "role", "ID")]
        for plural, singular, key in lists:
            items = self.server.call("GET", f"/v1/acl/{plural}")
            paths |= {f"/v1/acl/{singular}/{one[key]}" for one in items if not self.primary or one.get("Local", True)}
        return paths


def _passing() -> dict[str, str]:
    return {"TTL": "1h", "Status": "passing"}
