"""
Each input of each kind of proxy changes under a running stream.

A client agent decodes a new result for each change. A server hands out the objects of its own state.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.features.envoy.proxies.prepared_queries import POLL_SECONDS
from txconsul.features.envoy.proxies.queries import SharedWatches

WEB, API, INGRESS = "web-sidecar-proxy", "api-gateway", "ingress-gateway"
MESH, TERMINATING = "mesh-gateway", "terminating-gateway"
NATIVE = {"Native": True}
#: These change only with a federation, which has its own test.
OF_FEDERATION = {"Catalog.ListDatacenters", "FederationState.ListMeshGateways"}


@slow
class AtClientTests(MeshTestCase):
    """The proxies are at a client agent."""

    def in_dc2(self, method: str, path: str, body: Any) -> Any:
        """Send a request to C{dc2}."""
        response = self.cluster["dc2-server1"].ask(method, f"/v1/{path}", body)
        self.assertEqual(response.status, 200, response.body)
        return response

    def add(self, name: str, address: str, **fields: Any) -> None:
        """Register an instance on a node of its own."""
        service = {"Service": name, "Port": 1, **fields}
        self.ask("PUT", "catalog/register", {"Node": address, "Address": address, "Service": service})

    def add_in_dc2(self, name: str, address: str, **fields: Any) -> None:
        """Register an instance in C{dc2}."""
        service = {"Service": name, "Port": 1, **fields}
        self.in_dc2("PUT", "catalog/register", {"Node": address, "Address": address, "Service": service})

    def record_results(self) -> dict[tuple[str, str], dict[str, set[str]]]:
        """Return the results that the proxies will get: by method and kind of entry, then by request."""
        results: dict[tuple[str, str], dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
        send = SharedWatches.send

        def recording(watches: SharedWatches, token: str, method: Any, request: Any, index: int) -> Any:
            seen = results[method.name, getattr(request, "kind", "")][repr(request)]

            def note(response: Any) -> Any:
                seen.add(repr(getattr(response, "value", response)))
                return response

            return send(watches, token, method, request, index).addCallback(note)

        self.patch(SharedWatches, "send", recording)
        return results

    def local_changes(self) -> Iterator[tuple[str, ...]]:
        """Make changes. After each, yield a text and the proxies in whose configuration it must appear."""
        for name, address in (("db", "10.7.0.1"), ("cart", "10.7.0.2")):
            self.add(name, address, Connect=NATIVE)
            yield address, WEB, MESH
        self.write(INGRESS, INGRESS, Listeners=[{"Port": 81, "Services": [{"Name": "db"}]}])
        yield "10.7.0.1", INGRESS
        self.write(API, API, Listeners=[{"Name": "a", "Port": 82, "Protocol": "tcp"}])
        self.write("tcp-route", "route", Parents=[{"Name": API}], Services=[{"Name": "cart"}])
        yield "10.7.0.2", API
        self.write("tcp-route", "route", Parents=[{"Name": API}], Services=[{"Name": "db"}])
        yield "10.7.0.1", API
        self.add("db", "10.7.0.3", Connect=NATIVE)
        yield "10.7.0.3", WEB, MESH, INGRESS, API
        self.write("service-resolver", "db", ConnectTimeout="71s")
        yield "'71s'", WEB, MESH, INGRESS, API
        self.write(TERMINATING, TERMINATING, Services=[{"Name": name} for name in ("old", "bank", "mail")])
        yield "old.default", TERMINATING
        self.add("old", "10.7.0.4")
        yield "10.7.0.4", TERMINATING
        self.write("service-resolver", "old", ConnectTimeout="72s")
        yield "'72s'", WEB, MESH, TERMINATING
        for name, address in (("bank", "10.7.0.5"), ("mail", "10.7.0.6")):
            self.write("service-defaults", name, Destination={"Addresses": [address], "Port": 443})
            yield address, WEB, TERMINATING
        self.add(TERMINATING, "10.7.0.7", Kind=TERMINATING)
        yield "10.7.0.7", WEB, MESH
        self.deny("stranger", "*")
        yield "stranger", WEB, TERMINATING
        self.write("service-defaults", "web", Protocol="http", LocalConnectTimeoutMs=73000)
        yield "'73s'", WEB
        for issuer in ("first-issuer", "second-issuer"):
            self.write("jwt-provider", "idp", Issuer=issuer, JSONWebKeySet={"Remote": {"URI": "http://idp.test/keys"}})
            if issuer == "first-issuer":
                sources = [{"Name": "db", "Action": "allow"}]
                self.write("service-intentions", "web", Sources=sources, JWT={"Providers": [{"Name": "idp"}]})
            yield issuer, WEB
        self.ask("PUT", "config", {"Kind": "mesh", "TLS": {"Outgoing": {"TLSMinVersion": "TLSv1_1"}}})
        yield "TLSv1_1", WEB, INGRESS, API
        self.ask("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        (root,) = [root for root in self.ask("GET", "connect/ca/roots").json()["Roots"] if root["Active"]]
        yield root["RootCert"].splitlines()[-3], WEB, TERMINATING, INGRESS, API

    def api_gateway_changes(self) -> Iterator[tuple[str, ...]]:
        """Change an HTTP route and the certificates of a listener; see L{local_changes}."""
        kinds = ("file-system-certificate", "inline-certificate")
        listeners = [
            {"Name": kind, "Port": port, "Protocol": "http", "TLS": {"Certificates": [{"Kind": kind, "Name": "a"}]}}
            for port, kind in enumerate(kinds, 83)
        ]
        self.write(API, API, Listeners=listeners)
        route = {"Parents": [{"Name": API}], "Rules": [{"Services": [{"Name": "web"}]}]}
        self.write("http-route", "site", **route)
        self.write(kinds[0], "a", Certificate="/one.pem", PrivateKey="/key.pem")
        for name in ("one", "two"):
            certificate, key = authority(name)
            pem = certificate_pem(certificate).decode()
            self.write(kinds[1], "a", Certificate=pem, PrivateKey=key_pem(key).decode())
            yield pem.splitlines()[-3], API
        self.write(kinds[0], "a", Certificate="/two.pem", PrivateKey="/key.pem")
        yield "/two.pem", API
        self.write("http-route", "site", Hostnames=["shop.test"], **route)
        yield "shop.test", API

    def peering_changes(self) -> Iterator[tuple[str, ...]]:
        """Make the changes that need a peer; see L{local_changes}."""
        token = self.in_dc2("POST", "peering/token", {"PeerName": "one"}).json()
        self.ask("POST", "peering/establish", {"PeerName": "two", **token})
        self.add_in_dc2(MESH, "10.8.0.1", Kind=MESH)
        exports: list[Any] = []
        for name in ("billing", "stock"):
            self.add_in_dc2(name, "10.8.0.2", Connect=NATIVE)
            exports.append({"Name": name, "Consumers": [{"Peer": "one"}]})
            self.in_dc2("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": exports})
            yield f"{name}.default", WEB, MESH
        self.add_in_dc2(MESH, "10.8.0.3", Kind=MESH)
        yield "10.8.0.3", WEB, MESH
        exports = []
        for name in ("db", "web"):
            exports.append({"Name": name, "Consumers": [{"Peer": "two"}]})
            self.write("exported-services", "default", Services=exports)
            yield f"{name}.default.default.two", MESH
        self.in_dc2("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        (root,) = [root for root in self.in_dc2("GET", "connect/ca/roots", b"").json()["Roots"] if root["Active"]]
        yield root["RootCert"].splitlines()[-3], WEB, MESH
        self.ask("PUT", "config", {"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": True}})
        yield "server.dc2.peering", MESH

    def test_everyInput(self) -> None:
        """
        Each change to the catalog, config entries, CA or peerings appears in the configuration of the running Envoys
        that it concerns. Every kind of query that the proxies make is covered by a change, except those in
        C{OF_FEDERATION}.
        """
        results = self.record_results()
        self.start(("dc1", "dc2"))
        sidecar = {"Proxy": {"Mode": "transparent"}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        for kind in (API, INGRESS, MESH, TERMINATING):
            self.gateway(kind)
        envoys = {id: self.connect(id)[0] for id in (WEB, API, INGRESS, MESH, TERMINATING)}
        now = {id: repr(envoy.has) for id, envoy in envoys.items()}
        missed = []
        for changes in (self.local_changes(), self.api_gateway_changes(), self.peering_changes()):
            for text, *ids in changes:
                self.cluster.advance(3)
                before, now = now, {id: repr(envoy.has) for id, envoy in envoys.items()}
                missed += [(text, id) for id in ids if text in before[id] or text not in now[id]]
        self.ask("DELETE", "peering/two")
        self.cluster.advance(3)
        self.assertNotIn("server.dc2.peering", repr(envoys[MESH].has))
        unchanged = {read for read, seen in results.items() if max(map(len, seen.values())) < 2}
        self.assertEqual((missed, {read for read in unchanged if read[0] not in OF_FEDERATION}), ([], set()))

    def test_preparedQuery(self) -> None:
        """
        A running Envoy gets each new instance of an upstream that is a prepared query, within about one polling
        interval.
        """
        self.start()
        self.ask("POST", "query", {"Name": "near", "Service": {"Service": "db"}})
        upstream = {"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 9000}
        sidecar = {"Proxy": {"Upstreams": [upstream]}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        envoy = self.connect()[0]
        for address in ("10.7.0.1", "10.7.0.2"):
            self.add("db", address, Connect=NATIVE)
            self.cluster.advance(POLL_SECONDS + 2)
            self.assertIn(address, repr(envoy.has))

    def test_federation(self) -> None:
        """A mesh gateway's running Envoy gets the address of each new mesh gateway of another datacenter."""
        self.start(("dc1", "dc2"), ports={"grpc": 8502}, primary_datacenter="dc1")
        self.gateway(MESH)
        envoy = self.connect(MESH)[0]
        for address in ("10.8.0.1", "10.8.0.2"):
            self.add_in_dc2(MESH, address, Kind=MESH)
            self.cluster.advance(5)
            self.assertIn(address, repr(envoy.has))


@slow
class AtServerTests(AtClientTests):
    """The proxies are at a server."""

    agent_of_proxies = "server1"
