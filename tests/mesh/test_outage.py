"""Machines restart while no server runs, and their services come back."""

import signal
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.api.dns.asking import question, show
from tests.mesh import slow_loading_agent
from tests.mesh.harness import Address, Agent, Cluster, MeshTestCase, new_address
from tests.real.process import COMMAND, until
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.stored.files import decode_file
from txconsul.agent.stored.items import BYTES_MAX, secret_hash
from txconsul.api.dns.message import decode

#: A client agent without a certificate of its own in its configuration.
AUTO_ENCRYPT = {
    "auto_encrypt": {"tls": True},
    "tls": {
        "defaults": {"cert_file": None, "key_file": None},
        "internal_rpc": {"verify_incoming": False},
        "grpc": {"use_auto_cert": True},
    },
    "retry_interval": None,
}
READ_ALL = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'


def look_up(agent: Agent, name: str) -> list[str]:
    """Return the addresses that an agent's DNS has for a name."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asker:
        asker.settimeout(DEADLINE_SECONDS)
        asker.connect((agent.host, 8600))
        asker.send(question(name, "A"))
        return [show(record).split()[-1] for record in decode(asker.recv(65535)).answer]


class OutageTests(MeshTestCase):
    """Servers and client agents with TLS, and with ACLs that deny by default."""

    def wait_until_stored(self, agent: Agent, instance: Address, token: str) -> None:
        """Wait until a token's copy of a healthy instance is on the disk, a few seconds after its change."""

        def is_stored(data: bytes) -> bool:
            data += decode_file(data, BYTES_MAX).data
            return instance.host.encode() in data and secret_hash(token).encode() in data and b"critical" not in data

        files = Path(agent.configuration["data_dir"], "cache")
        until(
            lambda: any(is_stored(path.read_bytes()) for path in files.iterdir() if path.suffix != ".new"),
            lambda: f"{agent.name} has not stored {instance}",
        )

    def restart_without_servers(self, cluster: Cluster, clients: list[Agent]) -> None:
        """Stop all servers. Then kill the client agents and all proxies, and start these agents again."""
        for agent in cluster.agents:
            if agent not in clients:
                agent.process.kill()
        for process in (*(agent.process for agent in clients), *(envoy.process for envoy in cluster.envoys)):
            process.kill()
        while cluster.processes:
            cluster.processes.popitem()[1].kill()
        for agent in clients:
            agent.start()
        for agent in clients:
            agent.process.wait_for("Listening for DNS")

    def test_restart(self) -> None:
        """
        After client agents and their Envoys restart while all servers are down, allowed traffic flows, denied traffic
        does not, and DNS answers. Once the servers are back, a new denial applies.
        """
        signing = {"auto_encrypt": {"allow_tls": True}, "autopilot": {"server_stabilization_time": "1s"}}
        cluster = self.new_cluster(server=signing, client=None)
        for name in ("server2", "server3"):
            cluster.add_agent(name, {**signing, "server": True, "performance": {"raft_multiplier": 1}})
        servers = [*cluster.agents]
        dns_token = cluster.token(rules=READ_ALL)
        dns = {"dns_config": {"use_cache": True}, "acl": {"tokens": {"dns": dns_token}}}
        front, back = (cluster.add_agent(name, {**AUTO_ENCRYPT, **dns}) for name in ("front", "back"))
        roots = self.directory / "roots.pem"
        roots.write_text(cluster.server.call("GET", "/v1/connect/ca/roots")["Roots"][0]["RootCert"])
        front.ca_file = back.ca_file = str(roots)
        cluster.allow("web", "db")
        cluster.deny("shop", "db")
        cluster.agent = back
        db = cluster.service("db", envoy=False)
        cluster.agent = front
        web, shop = (cluster.service(name, upstreams=["db"], envoy=False) for name in ("web", "shop"))

        def start_envoys_and_check() -> None:
            for agent, service in ((back, db), (front, web), (front, shop)):
                cluster.agent = agent
                service.envoy = cluster.start_envoy("-sidecar-for", service.id, token=service.token, wait=False)
            self.assertEventually(web.upstreams["db"].send, b"db: hello")
            self.assertEventually(lambda: shop.envoy.instances("db.default"), {db.address})
            self.assertEventually(lambda: (shop.upstreams["db"].send(), any(denials())), (b"", True))
            self.assertEventually(lambda: look_up(front, "db.service.consul"), [db.application.address.host])

        def denials() -> list[int]:
            return [*db.envoy.stats(r"rbac\.denied$|ssl\.fail_verify").values()]

        start_envoys_and_check()
        self.assertEventually(lambda: len(cluster.server.call("GET", "/v1/status/peers")), 3)
        self.wait_until_stored(front, db.address, web.token)
        self.wait_until_stored(front, db.address, shop.token)
        self.wait_until_stored(front, db.application.address, dns_token)

        self.restart_without_servers(cluster, [front, back])
        start_envoys_and_check()

        for server in servers:
            server.start()
        path = "/v1/connect/intentions/exact?source=web&destination=db"
        self.assertEventually(lambda: cluster.server.request("PUT", path, {"Action": "deny"}).status, 200)
        until(lambda: web.upstreams["db"].send() == b"", lambda: "the new denial does not apply")

    def test_otherProxies(self) -> None:
        """
        After a restart while the server is down, traffic again passes a gateway that registers itself and a built-in
        proxy from a configuration file. The proxy keeps its setting from C{proxy-defaults}, and its check passes.
        """
        cluster = self.new_cluster()
        agent, application, public = cluster.agent, cluster.application("db"), new_address()
        ready = new_address()
        port = new_address(ready.host)
        cluster.write(Kind="proxy-defaults", Name="global", Config={"local_connect_timeout_ms": 4321})
        cluster.write(
            Kind="ingress-gateway", Name="edge", Listeners=[{"Port": port.port, "Services": [{"Name": "db"}]}]
        )
        cluster.allow("edge", "db")
        tokens = {name: cluster.token(name) for name in ("db", "edge")}
        local = {"local_service_address": application.address.host, "config": {"bind_address": public.host}}
        check = {"tcp": str(public), "interval": "1s"}
        sidecar = {"address": public.host, "port": public.port, "proxy": local, "checks": [check]}
        service = {"name": "db", "port": application.address.port, "connect": {"sidecar_service": sidecar}}
        agent.configuration["services"] = [{**service, "token": tokens["db"]}]
        agent.process.kill()
        agent.start()
        cluster.wait_for_agent(agent)

        def ask(path: str) -> Any:
            return agent.call("GET", f"/v1/agent/{path}", token=tokens["db"])

        def start_proxies_and_check() -> None:
            command = (*COMMAND, "connect", "proxy", "-sidecar-for", "db")
            cluster.start_program("proxy", *command, env=agent.environment(tokens["db"]))
            flags = ("-gateway", "ingress", "-register", "-service", "edge", "-address", str(ready))
            cluster.start_envoy(*flags, token=tokens["edge"])
            self.assertEventually(port.send, b"db: hello")
            self.assertEqual(ask("service/db-sidecar-proxy")["Proxy"]["Config"]["local_connect_timeout_ms"], 4321)
            self.assertEventually(lambda: ask("checks")["service:db-sidecar-proxy"]["Status"], "passing")

        start_proxies_and_check()
        self.wait_until_stored(agent, public, tokens["edge"])
        self.restart_without_servers(cluster, [agent])
        start_proxies_and_check()

    def test_runningGateway(self) -> None:
        """
        A running ingress gateway keeps serving, and loses no listener or cluster, while its agent restarts and loads
        slowly: first with all servers up, then with the other datacenter frozen, then with its own server down too.
        """
        cluster = self.new_cluster()
        far = self.new_cluster("dc2", primary=cluster, client=None)
        agent, ready = cluster.agent, new_address()
        ports = {name: new_address(ready.host) for name in ("db", "far")}
        cluster.write(Kind="service-resolver", Name="far", Redirect={"Datacenter": "dc2"})
        listeners = [{"Port": port.port, "Services": [{"Name": name}]} for name, port in ports.items()]
        cluster.write(Kind="ingress-gateway", Name="edge", Listeners=listeners)
        cluster.allow("edge", "*")
        gateway = cluster.gateway("ingress-gateway", "edge", envoy=False, **ready.fields())
        services = cluster.service("db"), far.service("far")
        envoy, expected = gateway.start_envoy(), [b"db: hello", b"far: hello"]

        def replies() -> list[bytes]:
            return [port.send() for port in ports.values()]

        def restart_with_traffic() -> None:
            agent.process.kill()
            updates = envoy.stats(r"\.lds\.update_success$")
            agent.start((sys.executable, "-P", slow_loading_agent.__file__))

            def is_updated() -> bool:
                has_update = envoy.stats(r"\.lds\.update_success$") != updates
                self.assertEqual(replies(), expected)
                return has_update

            until(is_updated, lambda: "the gateway gets no update")
            self.assertEqual([*envoy.stats(r"\.(cluster|listener)_removed$").values()], [0, 0])

        self.assertEventually(replies, expected)
        for service in services:
            self.wait_until_stored(agent, service.address, gateway.token)
        restart_with_traffic()
        far.server.process.signal(signal.SIGSTOP)
        restart_with_traffic()
        cluster.server.process.kill()
        restart_with_traffic()

    def test_authorityCannotSign(self) -> None:
        """
        After an agent restarts without stored certificates while the CA's rate limit is used up, its sidecar and its
        terminating gateway still follow intentions that deny and then allow.
        """
        cluster = self.new_cluster(client={"cache": {"persist": False}})
        agent = cluster.agent
        cluster.external_service("old")
        cluster.write(Kind="terminating-gateway", Name="terminating-gateway", Services=[{"Name": "old"}])
        cluster.gateway("terminating-gateway")
        cluster.service("db")
        web = cluster.service("web", upstreams=["db", "old"])

        def replies() -> list[bytes]:
            return [upstream.send() for upstream in web.upstreams.values()]

        def set_intentions(write: Callable[[str, str], None], expected: list[bytes]) -> None:
            write("web", "db")
            write("web", "old")
            self.assertEventually(replies, expected)

        set_intentions(cluster.allow, [b"db: hello", b"old: hello"])
        settings = cluster.server.call("GET", "/v1/connect/ca/configuration")
        limited = {"Provider": "consul", "Config": {**settings["Config"], "CSRMaxPerSecond": 0.001}}
        cluster.server.call("PUT", "/v1/connect/ca/configuration", limited)
        cluster.server.call("GET", "/v1/agent/connect/ca/leaf/last")
        agent.process.kill()
        agent.start()
        agent.process.wait_for("Envoy connected", times=3)
        set_intentions(cluster.deny, [b"", b""])
        set_intentions(cluster.allow, [b"db: hello", b"old: hello"])
