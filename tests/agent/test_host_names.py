"""Each setting, check and object that takes a host name, with each kind of name and resolver."""

import base64
import json
from pathlib import Path

from twisted.internet.defer import succeed
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.internet.task import deferLater
from twisted.trial.unittest import SynchronousTestCase

from simulation.agents import ACL_CONFIGURATION
from simulation.agents_tls import certificate_files
from tests import slow
from txconsul.net.dial_errors import LookupFailed
from txconsul.net.memory import MemoryNetwork
from txconsul.testing import MemoryCluster

NAME = "service.example"
FIRST, SECOND, SIX, DEAD = "10.9.0.1", "10.9.0.2", "fd00::9", "10.9.0.99"
CHECKS = ("HTTP", "TCP", "UDP", "GRPC", "H2PING")
#: Each user of a name has a port of its own.
USERS = (
    *CHECKS,
    *("external", "watch", "retry_join", "retry_join_wan", "join", "statsd", "dogstatsd", "statsite", "metrics_proxy"),
    *("jwks", "oidc", "kubernetes", "vault", "peering", "auto_encrypt", "auto_config", "proxy", "primary_gateways"),
)
AT = {user: f"{NAME}:{port}" for port, user in enumerate(USERS, 7000)}
#: These cannot notice that an address is dead.
DATAGRAMS = {"UDP", "statsd", "dogstatsd"}
_JWT = "eyJhbGciOiJSUzI1NiJ9.e30.c2ln"


class Target(Factory, DatagramProtocol):
    """Records that a connection or a datagram has arrived."""

    noisy = False

    def __init__(self, arrived, user):
        self.record = lambda *_: arrived.add(user)
        self.buildProtocol = self.datagramReceived = self.record


@slow
class HostNameTests(SynchronousTestCase):
    """A user counts as served when it reaches its port at the right address."""

    def start(self, resolve):
        self.resolve, original = resolve, MemoryNetwork.resolve_all
        self.patch(
            MemoryNetwork, "resolve_all", lambda on, name: self.resolve() if name == NAME else original(on, name)
        )
        common = {"acl": ACL_CONFIGURATION, "retry_interval": "5s", "retry_interval_wan": "5s"}
        self.cluster = cluster = MemoryCluster(1, configuration=common)
        self.addCleanup(cluster.stop)
        self.arrived = {address: set() for address in (FIRST, SECOND, SIX)}
        for address, arrived in self.arrived.items():
            host = cluster.wire.host(address, address)
            for port, user in enumerate(USERS, 7000):
                host.listen(f"tcp:{port}", Target(arrived, user))
                host.datagrams(f"udp:{port}", Target(arrived, user))
        self.server = cluster["server1"]
        self.server.configuration |= self.settings()
        cluster.start().advance(2)
        files = certificate_files(("dc1",))
        self.authority = Path(files["ca_file"]).read_text()
        client_tls = {"defaults": {"ca_file": files["ca_file"], "verify_outgoing": True}}
        automatic = {"enabled": True, "intro_token": _JWT, "server_addresses": [AT["auto_config"]]}
        port = int(AT["auto_encrypt"].split(":")[1])
        for keys in (
            {"retry_join": [AT["retry_join"]]},
            {"retry_join": [NAME], "ports": {"server": port}, "auto_encrypt": {"tls": True}, "tls": client_tls},
            {"auto_config": automatic, "tls": client_tls},
            {"transports": {"rpc": f"proxy url=http://{AT['proxy']}"}, "tls": client_tls},
            {
                "server": True,
                "datacenter": "dc2",
                "primary_datacenter": "dc1",
                "retry_join": [],
                "primary_gateways": [AT["primary_gateways"]],
                "primary_gateways_interval": "5s",
                "connect": {"enable_mesh_gateway_wan_federation": True},
                "tls": {"internal_rpc": {**files, "verify_incoming": True, "verify_server_hostname": True}},
            },
        ):
            agent = cluster.add(server=False)
            agent.configuration |= keys
            agent.start()
        self.register()

    def settings(self):
        handler = {"handler_type": "http", "http_handler_config": {"path": f"http://{AT['watch']}"}}
        sinks = {"statsd_address": AT["statsd"], "dogstatsd_addr": AT["dogstatsd"], "statsite_address": AT["statsite"]}
        proxy = {"base_url": f"http://{AT['metrics_proxy']}", "path_allowlist": ["/a"]}
        return {
            "ports": {},
            "retry_join_wan": [AT["retry_join_wan"]],
            "watches": [{"type": "key", "key": "a", **handler}],
            "telemetry": sinks,
            "ui_config": {"enabled": True, "metrics_proxy": proxy},
            "external_checks": {"enabled": True},
        }

    def register(self):
        for kind in CHECKS:
            target = f"http://{AT[kind]}" if kind == "HTTP" else AT[kind]
            self.send("PUT", "agent/check/register", {"Name": kind, kind: target, "Interval": "5s", "Timeout": "5s"})
        check = {"Name": "tcp", "Definition": {"TCP": AT["external"], "Interval": "5s"}}
        node = {"Node": "far", "Address": NAME, "NodeMeta": {"external-node": "true"}, "Check": check}
        self.send("PUT", "catalog/register", node)

    def send(self, method, path, body=b""):
        self.server.request(method, f"/v1/{path}", body).addErrback(lambda _: None)

    def use(self):
        """Send the requests that make the agent connect."""
        self.send("PUT", "kv/a", str(self.cluster.clock.now))
        self.send("PUT", f"agent/join/{AT['join']}")
        self.send("GET", "internal/ui/metrics-proxy/a")
        kubernetes = {"Host": f"https://{AT['kubernetes']}", "CACert": self.authority, "ServiceAccountJWT": _JWT}
        for name, kind, config in (
            ("jwks", "jwt", {"JWKSURL": f"https://{AT['jwks']}"}),
            ("oidc", "jwt", {"OIDCDiscoveryURL": f"https://{AT['oidc']}"}),
            ("kubernetes", "kubernetes", kubernetes),
        ):
            self.send("PUT", "acl/auth-method", {"Name": name, "Type": kind, "Config": config})
            self.send("POST", "acl/login", {"AuthMethod": name, "BearerToken": _JWT})
        vault = {"Address": f"http://{AT['vault']}", "Token": "t", "RootPKIPath": "a", "IntermediatePKIPath": "b"}
        self.send("PUT", "connect/ca/configuration", {"Provider": "vault", "Config": vault})
        token = {"CA": [self.authority], "ServerAddresses": [AT["peering"]], "ServerName": "server.dc9.peering.consul"}
        token |= dict.fromkeys(("PeerID", "EstablishmentSecret"), self.server.node_id)
        encoded = base64.b64encode(json.dumps(token).encode()).decode()
        self.send("POST", "peering/establish", {"PeerName": "peer", "PeeringToken": encoded})

    def assertReached(self, address, but=frozenset()):
        for _ in range(20):
            self.use()
            self.cluster.advance(10)
            if not (missing := set(USERS) - but - self.arrived[address]):
                break
        self.assertEqual(sorted(missing), [])

    def test_onlyIPv6(self):
        """Every feature that takes a host name reaches a name that has only an IPv6 address."""
        self.start(lambda: succeed([SIX]))
        self.assertReached(SIX)

    def test_deadAddress(self):
        """Every feature that connects by TCP reaches a name's second address if the first does not respond."""
        self.start(lambda: succeed([DEAD, FIRST]))
        self.assertReached(FIRST, but=DATAGRAMS)

    def test_changedAddress(self):
        """
        Every feature reaches the IPv4 address of a name that also has an IPv6 address, and later the name's new
        address.
        """
        self.start(lambda: succeed([SIX, FIRST]))
        self.assertReached(FIRST)
        self.resolve = lambda: succeed([SECOND])
        self.assertReached(SECOND)

    def test_slowResolver(self):
        """Every feature that takes a host name reaches its target although each lookup takes four seconds."""
        self.start(lambda: deferLater(self.cluster.clock, 4, lambda: [FIRST]))
        self.assertReached(FIRST)

    def test_silentResolver(self):
        """
        While lookups time out, the checks' output and the diagnosis name the failed lookup. Every feature reaches its
        target once the resolver works again.
        """

        def give_up():
            raise LookupFailed(NAME, "temporary failure in name resolution")

        self.start(lambda: deferLater(self.cluster.clock, 20, give_up))
        self.use()
        self.cluster.advance(90)
        checks = self.server.ask("GET", "/v1/agent/checks").json()
        for kind in CHECKS:
            self.assertRegex(checks[kind]["Output"], rf"lookup {NAME}\S* i/o timeout")
        self.assertIn(f"lookup {NAME}: ", str(self.server.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]))
        self.resolve = lambda: succeed([FIRST])
        self.assertReached(FIRST)
