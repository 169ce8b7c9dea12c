"""Requests that keep failing at an entrance are a finding, and the mistakes of callers are none."""

from functools import partial

import jwt
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.api.dns.asking import question
from tests.features.doctor.faults import UNKNOWN
from tests.features.doctor.traffic import DNS_PORT, look_up
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.reading import pieces
from txconsul.agent.local import check_settings
from txconsul.api.dns.message import SERVFAIL, read_rcode
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.features.doctor.rules.entrances import RATE_LIMITED
from txconsul.features.envoy.proxies import key_server_trust
from txconsul.leader.mesh.leaf_signing import LeafSigner
from txconsul.net.http_client.client import request
from txconsul.records.operator.entrances import FAILING_REQUESTS
from txconsul.records.txn import DATA_BYTES
from txconsul.system.process.child_processes import CannotStartProgram

WITHOUT_NODES = "3f0c2a77-61be-4d0a-9c55-7b1e8a4d2c90"
RECURSOR = "10.9.9.9"


@slow
class EntranceTests(MeshTestCase):
    def start(self, *arguments, **configuration):
        super().start(*arguments, **configuration)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]

    def repeat(self, request, seconds=10):
        for second in range(seconds):
            request(second)
            self.cluster.advance(1)

    def findings(self, agent, token=SECRET):
        found = agent.ask("GET", "/v1/txconsul/diagnosis", headers={"X-Consul-Token": token}).json()["Findings"]
        return [finding for finding in found or () if finding["Problem"] != "wan-without-tls"]

    def assertFound(self, agent, pattern, problem=FAILING_REQUESTS, token=SECRET):
        findings = self.findings(agent, token)
        self.assertEqual([finding["Problem"] for finding in findings], [problem], findings)
        self.assertRegex(findings[0]["Cause"], pattern)

    def operator_token(self):
        self.ask("PUT", "acl/policy", {"Name": "operator", "Rules": 'operator = "read"'})
        return self.ask("PUT", "acl/token", {"Policies": [{"Name": "operator"}]}).json()["SecretID"]

    def test_mistakesOfCallers(self):
        """
        Requests that keep failing through the caller's own mistakes, such as unknown tokens, paths or datacenters,
        cause no finding.
        """
        self.start(acl=ACL, **DNS_PORT)

        def make_mistakes(second):
            for agent in (self.server, self.client):
                agent.ask("PUT", "/v1/kv/a", headers={"X-Consul-Token": UNKNOWN})
                agent.ask("POST", "/v1/acl/login", {"AuthMethod": "none", "BearerToken": "x"})
                for path in ("kv/none", "kv/a?dc=none", "kv/a?index=x", "catalog/nodes?filter=(", "none"):
                    agent.ask("GET", f"/v1/{path}", headers={"X-Consul-Token": SECRET})
                look_up(agent, "web.service.none.consul")

        self.repeat(make_mistakes)
        self.assertEqual(self.findings(self.client), [])

    def test_unknownCause(self):
        """
        Requests that keep failing for an unknown reason are a finding until they succeed again. The finding quotes the
        error without secrets, and hides it from a token with only C{operator:read}.
        """
        self.start(acl=ACL)

        def fail(*arguments):
            raise Unavailable(f"web is broken for {UNKNOWN}")

        operator = self.operator_token()
        broken = self.patch(type(self.server.agent.server.store.kv), "get", fail)
        self.repeat(lambda _: self.server.ask("GET", "/v1/kv/a", headers={"X-Consul-Token": SECRET}))
        pattern = r"^HTTP requests fail at server1. .* 10 of 10 \(GET /v1/kv/\) .* 100 %.* web is broken for <hidden>"
        self.assertFound(self.client, pattern)
        self.assertFound(self.client, "error: hidden, since", token=operator)
        broken.restore()
        self.repeat(lambda _: self.server.ask("GET", "/v1/kv/a", headers={"X-Consul-Token": SECRET}), 3)
        self.assertEqual(self.findings(self.client), [])
        broken.patch()
        self.repeat(lambda _: self.ask("GET", "kv/a", status=500))
        self.assertFound(self.client, "^RPC calls fail at server1")

    def test_ownTokens(self):
        """
        An agent's invalid DNS or default token is reported at that agent at once, and at the server after requests have
        failed. A DNS token that may read no node is reported too.
        """
        self.start(acl=ACL, **DNS_PORT)
        for kind, what, send in (
            ("dns", "DNS lookups", lambda _: look_up(self.client, "consul.service.consul")),
            ("default", "HTTP requests", lambda _: self.client.ask("GET", "/v1/kv/a")),
        ):
            self.ask("PUT", f"agent/token/{kind}", {"Token": UNKNOWN})
            self.cluster.advance(3)
            self.assertFound(self.client, f"^{what} fail at client1: the agent's {kind} token is refused. A probe")
            self.repeat(send)
            self.assertFound(self.server, f"^{what} fail at client1: .* All of a kind")
            self.ask("PUT", f"agent/token/{kind}", {"Token": SECRET})
            self.repeat(send, 7)
            self.assertEqual(self.findings(self.client), [])
        self.ask("PUT", "acl/policy", {"Name": "services", "Rules": 'service_prefix "" { policy = "read" }'})
        self.ask("PUT", "acl/token", {"SecretID": WITHOUT_NODES, "Policies": [{"Name": "services"}]})
        self.ask("PUT", "agent/token/dns", {"Token": WITHOUT_NODES})
        self.cluster.advance(3)
        self.assertFound(self.client, "it may read no node")

    def test_hiddenInstances(self):
        """
        DNS lookups for an existing service that the DNS token may not read are a finding. Lookups for a service that
        does not exist are not.
        """
        self.start(acl=ACL, **DNS_PORT)
        self.ask("PUT", "acl/policy", {"Name": "nodes", "Rules": 'node_prefix "" { policy = "read" }'})
        limited = self.ask("PUT", "acl/token", {"Policies": [{"Name": "nodes"}]}).json()["SecretID"]
        self.ask("PUT", "agent/service/register", {"Name": "web"})
        for agent in (self.server, self.client):
            for token, name, is_found in ((limited, "none", 0), (limited, "web", 1), ("", "web", 1), (SECRET, "no", 0)):
                agent.ask("PUT", "/v1/agent/token/dns", {"Token": token}, {"X-Consul-Token": SECRET})
                self.cluster.advance(14)
                self.assertEqual(self.findings(agent), [])
                self.repeat(lambda _, agent=agent, name=name: look_up(agent, f"{name}.service.consul"))
                if is_found:
                    self.assertFound(agent, f"^DNS lookups fail at {agent.name}: .* dns token .* lacks service:read")
                else:
                    self.assertEqual(self.findings(agent), [])

    def test_storedTokenOfQuery(self):
        """
        If a prepared query's stored token is deleted, the finding blames that token, not the caller's or the agent's.
        """
        self.start(acl=ACL, **DNS_PORT)
        self.ask("PUT", "agent/token/dns", {"Token": SECRET})
        token = self.ask("PUT", "acl/token", {}).json()
        self.ask("POST", "query", {"Name": "q", "Token": token["SecretID"], "Service": {"Service": "web"}})
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        self.repeat(lambda _: look_up(self.client, "q.query.consul"))
        self.assertFound(self.client, '^RPC calls fail at server1.* the token of a prepared query for "web" does not')

    def test_settings(self):
        """
        Requests that keep failing because of C{allow_write_http_from}, a changed DNS domain or a lowered size limit are
        findings. A blocked endpoint, a size above the default limit and a foreign domain are not.
        """
        http = {"block_endpoints": ["/v1/catalog"], "allow_write_http_from": ["192.0.2.0/24"]}
        self.start(domain="consol", http_config=http, limits={"kv_max_value_size": 1000}, **DNS_PORT)
        for send, problem, pattern in (
            (lambda _: self.ask("GET", "catalog/nodes", status=403), "", ""),
            (lambda _: self.ask("DELETE", "kv/a", status=403), FAILING_REQUESTS, "DELETE.*allow_write_http_from"),
            (lambda _: look_up(self.client, "a.service.consul"), FAILING_REQUESTS, "domain is consol"),
            (lambda _: self.ask("PUT", "kv/a", b"x" * 1001, status=413), RATE_LIMITED, "kv_max_value_size"),
            (lambda _: self.ask("PUT", "txn", b"x" * (DATA_BYTES + 1), status=413), "", ""),
            (lambda _: look_up(self.client, "a.example"), "", ""),
        ):
            self.repeat(send, 7)
            if problem:
                self.assertFound(self.client, pattern, problem)
            else:
                self.assertEqual(self.findings(self.client), [])
            self.cluster.advance(14)

    def test_noPortForSidecar(self):
        """Registrations that keep failing because the range of sidecar ports is used up are a finding."""
        self.start(ports={"sidecar_min_port": 21000, "sidecar_max_port": 21000})
        service = {"Port": 80, "Connect": {"SidecarService": {}}}
        self.ask("PUT", "agent/service/register", service | {"Name": "web"})
        self.repeat(lambda _: self.ask("PUT", "agent/service/register", service | {"Name": "db"}, status=500))
        self.assertFound(self.client, "^HTTP requests fail at client1.* none left in the configured range")

    def test_checkWithoutProgram(self):
        """
        A script check whose program cannot start is a finding until the check is deregistered. The agent's own
        diagnosis has the error.
        """

        def refuse(arguments, output):
            raise CannotStartProgram("fork/exec /bin/probe: permission denied")

        self.patch(check_settings, "program_starter", lambda *arguments, **options: refuse)
        self.start(enable_script_checks=True)
        self.ask("PUT", "agent/check/register", {"Name": "disk", "Args": ["/bin/probe"], "Interval": "1s"})
        self.cluster.advance(12)
        self.assertFound(self.server, "^Starts of script checks fail at client1")
        self.assertFound(self.client, "check disk: fork/exec /bin/probe: permission denied")
        self.ask("PUT", "agent/check/deregister/disk")
        self.cluster.advance(5)
        self.assertEqual(self.findings(self.server), [])

    def test_shortTimes(self):
        """
        Sessions with a TTL of 15 seconds that a raised C{session_ttl_min} refuses are a finding, and those with 5
        seconds are not. Blocking queries that a short C{write_timeout} ends are a finding too.
        """
        self.start(session_ttl_min="1m", http_config={"write_timeout": "1s"})
        self.repeat(lambda _: self.ask("PUT", "session/create", {"TTL": "5s"}, status=500))
        self.assertEqual(self.findings(self.server), [])
        self.repeat(lambda _: self.ask("PUT", "session/create", {"TTL": "15s"}, status=500))
        self.assertFound(self.server, r"^RPC calls fail at server1.* must be between \[1m0s=")
        self.cluster.advance(11)
        address = f"tcp:{self.client.address}:8500"
        wait = partial(request, self.cluster.client, address, "GET", "/v1/kv/a?index=999&wait=5s")
        self.repeat(lambda _: wait().addErrback(lambda _: None))
        self.assertFound(self.client, "^HTTP requests fail at client1: a setting .* http_config.write_timeout")

    def test_recursor(self):
        """A dead recursor is found without traffic. A recursor's errors count only for different names."""
        self.start(recursors=[RECURSOR], **DNS_PORT)
        self.assertFound(self.server, f"^DNS queries to the recursors fail at server1. A probe .*{RECURSOR}")
        udp = DatagramProtocol()
        udp.datagramReceived = lambda query, to: udp.transport.write(
            query[:2] + bytes([0x81, SERVFAIL]) + query[4:], to
        )
        self.cluster.result(self.cluster.wire.host("recursor", RECURSOR).datagrams("udp:53", udp))
        self.repeat(lambda _: look_up(self.client, "one.example"))
        self.assertEqual(self.findings(self.client), [])
        self.repeat(lambda second: look_up(self.client, f"name{second % 3}.example"), 14)
        self.assertFound(self.server, "^DNS queries to the recursors fail at client1")

    def test_noisyClient(self):
        """
        A C{rate-limit} entry that slows a flood of writes is no finding. An entry that refuses most of two writes a
        second is a finding.
        """
        self.start()

        def write(count):
            self.repeat(lambda _: [self.server.ask("PUT", "/v1/kv/a") for _ in range(count)], 8)

        self.write("rate-limit", "global", Config={"Priority": True, "WriteRate": 2})
        write(25)
        self.assertEqual(self.findings(self.server), [])
        self.cluster.advance(10)
        self.write("rate-limit", "global", Config={"Priority": True, "WriteRate": 0.1})
        write(2)
        self.assertFound(self.server, "^The config entry rate-limit/global has refused", RATE_LIMITED)

    def test_connections(self):
        """Connections that keep being refused by C{http_max_conns_per_client} are a finding."""
        self.start(limits={"http_max_conns_per_client": 2})
        for _ in range(2):
            self.cluster.client.connect(f"tcp:{self.client.address}:8500", Factory.forProtocol(Protocol))
        self.cluster.advance(0.1)
        self.repeat(lambda _: self.ask("GET", "kv/a", status=429), 9)
        self.assertFound(self.server, "^New connections fail at client1: a limit", RATE_LIMITED)

    def test_logins(self):
        """Wrong credentials are no finding, but a provider that fails is."""
        self.start(acl=ACL)
        methods = self.server.agent.server.context.acl.methods

        async def fetch_keys(*arguments):
            pass

        self.patch(methods, "check", fetch_keys)
        self.ask("PUT", "acl/auth-method", {"Name": "a", "Type": "jwt", "Config": {"JWKSURL": f"http://{RECURSOR}/"}})
        self.cluster.wire.host("provider", RECURSOR)

        def log_in(token):
            self.repeat(lambda _: self.client.ask("POST", "/v1/acl/login", {"AuthMethod": "a", "BearerToken": token}))

        log_in("wrong")
        self.assertEqual(self.findings(self.server), [])
        log_in(jwt.encode({}, "k" * 32))
        self.assertFound(self.server, f"^Logins fail at server1.*{RECURSOR}")
        self.assertFound(self.server, "lacks acl:read", token=self.operator_token())

    def test_upstreamWithoutGateway(self):
        """
        An upstream that needs a mesh gateway in a datacenter without one is a finding, until a gateway is registered
        there.
        """
        self.start(("dc1", "dc2"), primary_datacenter="dc1", ports={"grpc": 8502})
        upstream = {"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 1, "MeshGateway": {"Mode": "remote"}}
        sidecar = {"Proxy": {"Upstreams": [upstream]}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        self.connect()
        self.cluster.advance(6)
        self.assertFound(self.server, "^Configurations of proxies fail at client1: an upstream needs a mesh gateway")
        self.assertFound(self.client, "web-sidecar-proxy: upstream db.* no mesh gateway in the datacenter dc2")
        gateway = {"Kind": "mesh-gateway", "Name": "gateway", "Port": 8443}
        self.cluster["dc2-client1"].ask("PUT", "/v1/agent/service/register", gateway)
        self.cluster.advance(10)
        self.assertEqual(self.findings(self.server), [])

    def test_registeredWithoutGateway(self):
        """
        A sidecar's missing mesh gateway is reported even before its Envoy starts, until the sidecar needs no gateway or
        is deregistered.
        """
        self.start(("dc1", "dc2"), primary_datacenter="dc1", ports={"grpc": 8502})
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 1}]}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        for repair in (
            lambda: self.write("proxy-defaults", "global"),
            lambda: self.ask("PUT", "agent/service/deregister/web"),
        ):
            self.write("proxy-defaults", "global", MeshGateway={"Mode": "local"})
            self.cluster.advance(12)
            self.assertFound(self.server, "at client1: an upstream needs a mesh gateway")
            self.assertFound(self.client, "upstream db.* no mesh gateway in the datacenter dc1")
            repair()
            self.cluster.advance(10)
            self.assertEqual(self.findings(self.server), [])

    def test_gatewayHiddenFromToken(self):
        """A gateway is not missing only because the token of a registration cannot read it."""
        acl = {**ACL, "tokens": {**ACL["tokens"], "replication": SECRET}}
        self.start(("dc1", "dc2"), primary_datacenter="dc1", ports={"grpc": 8502}, acl=acl)
        self.ask("PUT", "acl/policy", {"Name": "web", "Rules": 'service_prefix "" { policy = "write" }'})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "web"}]}).json()["SecretID"]
        self.write("proxy-defaults", "global", MeshGateway={"Mode": "local"})
        gateway = {"Kind": "mesh-gateway", "Service": "gateway", "Port": 8443}
        self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.9.9.9", "Service": gateway})
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 1}]}}
        web = {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}}
        self.assertEqual(
            self.client.ask("PUT", "/v1/agent/service/register", web, {"X-Consul-Token": token}).status, 200
        )
        self.cluster.advance(12)
        self.assertEqual(self.findings(self.client), [])

    def test_upstreamOutsideOfMesh(self):
        """
        An upstream is a finding if its service has no sidecar, its subset is empty, or its datacenter is unknown. A
        service that does not run, or an empty subset with a working failover, is not.
        """
        self.start(ports={"grpc": 8502})
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        self.connect()
        database, subsets = {"Name": "db", "Port": 1}, {"new": {"Filter": "Service.Meta.v == 2"}, "all": {}}

        def resolve(**fields):
            self.write("service-resolver", "db", DefaultSubset="new", Subsets=subsets, **fields)

        for change, pattern in (
            (lambda: None, ""),
            (lambda: self.ask("PUT", "agent/service/register", database), "db runs in dc1, but has no sidecar"),
            (lambda: self.ask("PUT", "agent/service/register", database | {"Connect": {"SidecarService": {}}}), ""),
            (resolve, "no proxy of it is in the subset new"),
            (lambda: resolve(Failover={"*": {"ServiceSubset": "all"}}), ""),
            (lambda: self.write("service-resolver", "db", Redirect={"Datacenter": "dc9"}), "know no datacenter dc9"),
        ):
            change()
            self.cluster.advance(14)
            if pattern:
                self.assertFound(self.client, pattern)
            else:
                self.assertEqual(self.findings(self.client), [])

    def test_closedListener(self):
        """
        A proxy's listener that stays closed because of an invalid C{bind_port} is a finding while its Envoy is
        connected.
        """
        self.start()
        self.sidecar(bind_port="none")
        self.connect()
        self.cluster.advance(3)
        self.assertFound(self.client, "web-sidecar-proxy: a listener stays closed")
        self.disconnect()
        self.cluster.advance(3)
        self.assertEqual(self.findings(self.client), [])

    def connect_rejecting(self):
        """Connect an Envoy that rejects all listeners. Return the patch that makes it do so."""
        self.start()
        self.sidecar()
        say = Envoy.say

        def reject(envoy, url, **fields):
            is_rejected = url == LISTENER and "response_nonce" in fields
            say(envoy, url, **fields, **({"error_detail": {"message": "bad"}} if is_rejected else {}))

        rejecting = self.patch(Envoy, "say", reject)
        self.connect()
        return rejecting

    def test_rejectedConfiguration(self):
        """The rejection is found, although each change makes the agent send the listener again."""
        self.connect_rejecting()
        self.repeat(lambda second: self.deny(f"source{second}"), 3)
        self.assertFound(self.client, "web-sidecar-proxy: Envoy has rejected")

    def test_acceptedLater(self):
        """The finding ends when Envoy accepts the listener."""
        self.connect_rejecting().restore()
        self.deny("source")
        self.cluster.advance(6)
        self.assertEqual(self.findings(self.client), [])

    def require_jwt(self, keys):
        """Connect an Envoy that cannot read C{/absent}, and require a token of a provider with these keys."""
        self.start()
        self.sidecar()
        hear = Envoy.hear

        def reject(envoy, response):
            if b"/absent" in response:
                envoy.say(LISTENER, response_nonce=pieces(response)[3], error_detail={"message": "no /absent"})
            else:
                hear(envoy, response)

        self.patch(Envoy, "hear", reject)
        intentions = {"JWT": {"Providers": [{"Name": "login"}]}, "Sources": [{"Name": "shop", "Action": "allow"}]}
        self.ask("PUT", "config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.ask("PUT", "config", {"Kind": "jwt-provider", "Name": "login", "JSONWebKeySet": keys})
        self.ask("PUT", "config", {"Kind": "service-intentions", "Name": "web", **intentions})
        self.connect()
        self.cluster.advance(6)

    def test_rejectedKeys(self):
        """The finding names a provider that Envoy cannot load."""
        self.require_jwt({"Local": {"Filename": "/absent"}})
        self.assertFound(self.client, "web-sidecar-proxy: Envoy cannot load the jwt-provider login")

    def test_invalidKeys(self):
        """The finding names a provider that the agent leaves out."""
        self.require_jwt({"Local": {"JWKS": "e30="}})
        self.assertFound(self.client, "web-sidecar-proxy: the jwt-provider login cannot be used")

    def test_noSystemAuthorities(self):
        """The finding names a provider without a C{TrustedCA} if the agent's system has no authorities."""
        self.patch(key_server_trust, "_authorities", lambda: "")
        self.require_jwt({"Remote": {"URI": "https://keys.example/"}})
        self.assertFound(self.client, "web-sidecar-proxy: the jwt-provider login cannot be used")

    def test_signing(self):
        """
        Certificate requests that keep failing are a finding with their error, even though the signing probe succeeds.
        """
        self.start()

        async def fail(*arguments):
            raise InvalidRequest("the role forbids this name")

        self.patch(LeafSigner, "_sign_leaf", fail)
        self.repeat(lambda second: self.ask("GET", f"agent/connect/ca/leaf/web{second}", status=500))
        self.assertFound(self.server, "^Requests for certificates fail at server1.* the role forbids this name")

    def test_queryWithItsOwnToken(self):
        """DNS queries that fail because they bring their own invalid token cause no finding."""
        self.start(acl=ACL, **DNS_PORT)
        dns = self.server.agent.listeners.dns.with_token(UNKNOWN)
        self.repeat(
            lambda _: self.assertEqual(read_rcode(dns.respond(question("a.service.consul", "A"), True)), SERVFAIL)
        )
        self.assertEqual(self.findings(self.server), [])
