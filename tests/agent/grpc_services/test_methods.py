"""The public gRPC methods with one response, at leaders, followers and client agents."""

import json

from cryptography import x509

from tests import slow
from tests.agent.grpc_services.calling import ROOT, SERVER_PORT, UNKNOWN, GRPCTestCase
from tests.agent.grpc_services.messages import (
    BOOTSTRAP,
    EXPORTS,
    FEATURES,
    LOGIN,
    LOGOUT,
    QUERY,
    SIGN,
    TCP,
    TRANSFER,
    UDP,
    bearer_token,
    dns_addresses,
    dns_query,
    registration,
    signing_request,
)
from txconsul.net.grpc.server import StatusCode


@slow
class ACLTests(GRPCTestCase):
    """C{ACLService}."""

    def test_loginAndLogout(self) -> None:
        """A token from a login works at once at every server, until the logout. A second logout succeeds too."""
        self.start()
        self.add_auth_method()
        for agent in (self.leader, self.follower, self.cluster["client1"]):
            fields = {"auth_method": "pods", "bearer_token": bearer_token("web"), "meta": {"pod": "a"}}
            token = self.call(agent, LOGIN, UNKNOWN, **fields).token
            self.call(self.follower, FEATURES, token.secret_id)
            stored = self.http("GET", f"acl/token/{token.accessor_id}")
            self.assertEqual(stored["ServiceIdentities"], [{"ServiceName": "web"}])
            self.assertEqual(stored["Description"], 'token created via login: {"pod":"a"}')
            for _ in range(2):
                self.call(agent, LOGOUT, token.secret_id, token=token.secret_id)
            self.assertStatus(StatusCode.UNAUTHENTICATED, self.leader, FEATURES, token.secret_id)

    def test_refusals(self) -> None:
        """
        A refused login or logout has the gRPC status for its cause, at the leader, a follower and a client agent. The
        causes are an unknown method or datacenter, a damaged or unbound bearer token, and a logout with no token or the
        root token.
        """
        self.start()
        self.add_auth_method()
        valid, unbound = bearer_token("web"), bearer_token("nobody")
        for agent in (self.leader, self.follower, self.cluster["client1"]):
            text = self.assertStatus(StatusCode.INVALID_ARGUMENT, agent, LOGIN, auth_method="x", bearer_token=valid)
            self.assertEqual(text, 'auth method "x" not found')
            self.assertStatus(StatusCode.UNAUTHENTICATED, agent, LOGIN, auth_method="pods", bearer_token=valid[:-9])
            self.assertStatus(StatusCode.PERMISSION_DENIED, agent, LOGIN, auth_method="pods", bearer_token=unbound)
            self.assertStatus(StatusCode.UNAVAILABLE, agent, LOGIN, auth_method="pods", datacenter="nowhere")
            self.assertStatus(StatusCode.INVALID_ARGUMENT, agent, LOGOUT)
            self.assertStatus(StatusCode.PERMISSION_DENIED, agent, LOGOUT, token=ROOT)

    def test_otherDatacenter(self) -> None:
        """
        A login and a logout are forwarded to the datacenter that they name. A login in the secondary datacenter, which
        has no tokens of its own, fails with C{FAILED_PRECONDITION}.
        """
        self.start(1, 0, ("dc1", "dc2"))
        self.add_auth_method()
        other, fields = self.cluster["dc2-server1"], {"auth_method": "pods", "bearer_token": bearer_token("web")}
        self.assertStatus(StatusCode.FAILED_PRECONDITION, other, LOGIN, **fields)
        self.assertStatus(StatusCode.FAILED_PRECONDITION, self.leader, LOGIN, datacenter="dc2", **fields)
        token = self.call(other, LOGIN, datacenter="dc1", **fields).token
        self.call(self.leader, FEATURES, token.secret_id)
        self.call(other, LOGOUT, token=token.secret_id, datacenter="dc1")
        self.assertStatus(StatusCode.UNAUTHENTICATED, self.leader, FEATURES, token.secret_id)

    def test_disabled(self) -> None:
        """Without ACLs there is no login, and the other methods need no token."""
        self.start(1, acl={"enabled": False})
        for agent in self.cluster.agents.values():
            self.assertStatus(StatusCode.FAILED_PRECONDITION, agent, LOGIN, auth_method="pods")
            self.assertStatus(StatusCode.FAILED_PRECONDITION, agent, LOGOUT, token=ROOT)
        self.call(self.leader, FEATURES)

    def test_withoutLeader(self) -> None:
        """Without a leader a login is unavailable. A call that its client cancels meanwhile logs no error."""
        self.start(clients=0)
        survivor = self.follower
        for server in self.cluster.servers:
            if server is not survivor:
                server.kill()
        self.cluster.advance(30)
        waiting = self.open(survivor, LOGIN, auth_method="pods")
        self.cluster.advance(1)
        waiting.call.cancel()
        self.assertStatus(StatusCode.UNAVAILABLE, survivor, LOGIN, auth_method="pods")

    def test_serverPort(self) -> None:
        """
        A login works on the server port, where Consul's agents forward it. The dataplane's method for features is
        C{UNIMPLEMENTED} there.
        """
        self.start(1, 0)
        self.add_auth_method()
        token = self.call(
            self.leader, LOGIN, port=SERVER_PORT, auth_method="pods", bearer_token=bearer_token("a")
        ).token
        self.call(self.leader, FEATURES, token.secret_id)
        self.assertStatus(StatusCode.UNIMPLEMENTED, self.leader, FEATURES, ROOT, port=SERVER_PORT)


@slow
class DataplaneTests(GRPCTestCase):
    """C{DataplaneService}."""

    def test_features(self) -> None:
        """
        A server lists its dataplane features for a token without permissions, but not for the anonymous token or an
        unknown one. A client agent does not implement the method.
        """
        self.start(1)
        features = self.call(self.leader, FEATURES, self.http("PUT", "acl/token", {})["SecretID"]).features
        self.assertEqual({one.number: one.supported for one in features}, {1: True, 2: True, 3: True, 4: False})
        for secret in ("", "anonymous", UNKNOWN):
            self.assertStatus(StatusCode.UNAUTHENTICATED, self.leader, FEATURES, secret)
        self.assertStatus(StatusCode.UNIMPLEMENTED, self.cluster["client1"], FEATURES, ROOT)

    def test_bootstrapParameters(self) -> None:
        """
        A follower returns the bootstrap parameters of a proxy that has just been registered, found by node name or node
        ID. The proxy's own configuration is merged over that of C{proxy-defaults}.
        """
        self.start(clients=0)
        secret = self.token_for("web")["SecretID"]
        self.http("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"a": 1, "b": {"c": ["d"]}}})
        self.cluster.advance(1)
        proxy = registration("web", Config={"a": "own"})
        self.http("PUT", "catalog/register", proxy)
        for fields in (
            {"node_name": "pods", "proxy_id": "web-1-proxy"},
            {"node_id": proxy["ID"], "service_id": "web-1-proxy"},
        ):
            it = self.call(self.follower, BOOTSTRAP, secret, **fields)
            self.assertEqual(
                (it.identity, it.service, it.namespace, it.partition, it.datacenter, it.node_name),
                ("web", "web", "default", "default", "dc1", "pods"),
            )
            self.assertEqual((it.config["a"], [*it.config["b"]["c"]]), ("own", ["d"]))

    def test_accessLogs(self) -> None:
        """
        A proxy's bootstrap parameters have no access log until C{proxy-defaults} enables one. Then they have its path,
        in Envoy's JSON.
        """
        self.start(1, 0)
        self.http("PUT", "catalog/register", registration("web"))
        proxy = {"node_name": "pods", "proxy_id": "web-1-proxy"}
        self.assertEqual([*self.call(self.leader, BOOTSTRAP, ROOT, **proxy).access_logs], [])
        logs = {"Enabled": True, "Type": "file", "Path": "/logs/envoy"}
        self.http("PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "AccessLogs": logs})
        (logger,) = self.call(self.leader, BOOTSTRAP, ROOT, **proxy).access_logs
        self.assertEqual(json.loads(logger)["typed_config"]["path"], "/logs/envoy")

    def test_gateway(self) -> None:
        """The identity in a mesh gateway's bootstrap parameters is the gateway's own service name."""
        self.start(1, 0)
        gateway = {"Kind": "mesh-gateway", "Service": "border", "Port": 443}
        self.http("PUT", "catalog/register", {"Node": "pods", "Address": "10.9.0.1", "Service": gateway})
        self.assertEqual(
            self.call(self.leader, BOOTSTRAP, ROOT, node_name="pods", proxy_id="border").identity, "border"
        )

    def test_refusals(self) -> None:
        """
        A request for bootstrap parameters fails with the gRPC status for its cause: an unknown token, no token, no node
        name, or an unknown node or proxy.
        """
        self.start(clients=0)
        self.http("PUT", "catalog/register", registration("web"))
        for agent in (self.leader, self.follower):
            for status, secret, node, id in (
                (StatusCode.UNAUTHENTICATED, UNKNOWN, "pods", "web-1-proxy"),
                (StatusCode.PERMISSION_DENIED, "", "pods", "web-1-proxy"),
                (StatusCode.INVALID_ARGUMENT, ROOT, "", "web-1-proxy"),
                (StatusCode.NOT_FOUND, ROOT, "other", "web-1-proxy"),
                (StatusCode.NOT_FOUND, ROOT, "pods", "other"),
            ):
                self.assertStatus(status, agent, BOOTSTRAP, secret, node_name=node, proxy_id=id)


@slow
class DNSTests(GRPCTestCase):
    """C{DNSService}, of agents without a DNS port."""

    def register(self, name: str, count: int = 1) -> None:
        """Register instances of a service."""
        for number in range(1, count + 1):
            service = {"Service": name, "ID": f"{name}{number}", "Address": f"10.9.0.{number}", "Port": 80}
            self.http("PUT", "catalog/register", {"Node": "pods", "Address": "10.9.1.1", "Service": service})
        self.cluster.advance(1)

    def test_token(self) -> None:
        """
        A DNS query over gRPC is answered with the permissions of its own token, or of the agent's DNS token if it has
        none. The answer for one token never appears in the response for another.
        """
        self.start()
        self.register("web")
        reader, blind = self.token_for("api")["SecretID"], self.http("PUT", "acl/token", {})["SecretID"]
        for agent in (self.follower, self.cluster["client1"]):
            for name, address in (("web.service.consul", "10.9.0.1"), ("pods.node.consul", "10.9.1.1")):

                def found(secret: str, agent=agent, name=name) -> list[str]:  # type: ignore[no-untyped-def]
                    return dns_addresses(self.call(agent, QUERY, secret, msg=dns_query(name), protocol=UDP).msg)

                for dns_token, default in ((blind, []), (reader, [address])):
                    agent.ask("PUT", "/v1/agent/token/dns", {"Token": dns_token}, {"X-Consul-Token": ROOT})
                    secrets = ("", reader, "", blind, UNKNOWN, "")
                    self.assertEqual([*map(found, secrets)], [default, [address], default, [], [], default])

    def test_protocol(self) -> None:
        """
        A DNS query over gRPC returns three of five addresses if it names UDP, and all five if it names TCP. A query
        without a protocol, or a malformed one, fails with C{INVALID_ARGUMENT}.
        """
        self.start(1, 0)
        self.register("web", 5)
        query = dns_query("web.service.consul")
        for protocol, count in ((UDP, 3), (TCP, 5)):
            response = self.call(self.leader, QUERY, ROOT, msg=query, protocol=protocol).msg
            self.assertEqual((response[:2], len(dns_addresses(response))), (query[:2], count))
        self.assertStatus(StatusCode.INVALID_ARGUMENT, self.leader, QUERY, ROOT, msg=query)
        self.assertStatus(StatusCode.INVALID_ARGUMENT, self.leader, QUERY, ROOT, msg=b"x", protocol=UDP)


@slow
class SignTests(GRPCTestCase):
    """C{ConnectCAService/Sign}."""

    def test_sign(self) -> None:
        """
        Each agent returns a certificate from the mesh's root CA for a service that the token may write. A request for
        another service, with an unknown token, or without a valid signing request fails with the matching status.
        """
        self.start()
        roots, secret = self.http("GET", "connect/ca/roots"), self.token_for("web")["SecretID"]
        root = x509.load_pem_x509_certificate(roots["Roots"][0]["RootCert"].encode())
        own, other = (signing_request(roots["TrustDomain"], name) for name in ("web", "api"))
        for agent in (self.leader, self.follower, self.cluster["client1"]):
            leaf = x509.load_pem_x509_certificate(self.call(agent, SIGN, secret, csr=own).cert_pem.encode())
            leaf.verify_directly_issued_by(root)
            self.assertEqual(leaf.public_key(), x509.load_pem_x509_csr(own.encode()).public_key())
            self.assertStatus(StatusCode.PERMISSION_DENIED, agent, SIGN, secret, csr=other)
            self.assertStatus(StatusCode.UNAUTHENTICATED, agent, SIGN, UNKNOWN, csr=own)
            self.assertStatus(StatusCode.INVALID_ARGUMENT, agent, SIGN, secret, csr="text")
            self.assertStatus(StatusCode.INVALID_ARGUMENT, agent, SIGN, secret)

    def test_rateLimit(self) -> None:
        """Signing requests above C{csr_max_per_second} fail with C{RESOURCE_EXHAUSTED}, while others succeed."""
        self.start(1, 0, connect={"enabled": True, "ca_config": {"csr_max_per_second": 0.1}})
        request = signing_request(self.http("GET", "connect/ca/roots")["TrustDomain"], "web")
        calls = [self.open(self.leader, SIGN, ROOT, csr=request) for _ in range(3)]
        self.cluster.advance(20)
        self.assertEqual({call.status for call in calls}, {StatusCode.OK, StatusCode.RESOURCE_EXHAUSTED})

    def test_disabled(self) -> None:
        """With the service mesh disabled, a signing request fails with C{FAILED_PRECONDITION}."""
        self.start(1, connect={"enabled": False})
        for agent in self.cluster.agents.values():
            self.assertStatus(StatusCode.FAILED_PRECONDITION, agent, SIGN, ROOT, csr="text")


@slow
class OperatorTests(GRPCTestCase):
    """C{OperatorService} and C{ConfigEntryService}."""

    def test_transferLeader(self) -> None:
        """
        A transfer of leadership is denied without a token. With the root token, the named follower becomes the leader.
        """
        self.start(clients=0)
        follower = self.follower
        self.assertStatus(StatusCode.PERMISSION_DENIED, follower, TRANSFER, id=follower.node_id)
        self.assertTrue(self.call(follower, TRANSFER, ROOT, id=follower.node_id).success)
        self.cluster.until(lambda: follower.leads, 5)

    def test_exportedServices(self) -> None:
        """
        Each agent lists the exported services and their peers for the root token, and denies the call without a token.
        """
        self.start(1)
        services = [{"Name": "web", "Consumers": [{"Peer": "two"}]}]
        self.http("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": services})
        for agent in self.cluster.agents.values():
            (exported,) = self.call(agent, EXPORTS, ROOT).services
            self.assertEqual((exported.service, [*exported.consumers.peers]), ("web", ["two"]))
            self.assertStatus(StatusCode.PERMISSION_DENIED, agent, EXPORTS)
