"""Envoys that are only in the catalog, as on Kubernetes: docs/mesh/kubernetes.md."""

import json
from typing import Any

from tests import long_search
from tests.agent.grpc_services.messages import AUTH_METHOD, BINDING_RULE, bearer_token, registration
from tests.mesh.harness import Envoy, MeshTestCase, examples, new_address


@long_search
class CatalogTests(MeshTestCase):
    """The proxies connect to the server with TLS, and with tokens from logins."""

    def start_proxy(self, service: str, node: dict[str, Any], *flags: str) -> Envoy:
        """Register a proxy in the catalog, and start its Envoy."""
        server = self.cluster.server
        server.call("PUT", "/v1/catalog/register", node)
        login = {"AuthMethod": AUTH_METHOD["Name"], "BearerToken": bearer_token(service)}
        token = server.call("POST", "/v1/acl/login", login, token="")["SecretID"]
        return self.cluster.start_envoy(*flags, env=server.environment(token))

    def test_traffic(self) -> None:
        """
        Two Envoys that are registered only in the catalog carry the HTTP requests that an intention allows, and deny
        others. After the destination's proxy is deregistered, requests get 503.
        """
        self.cluster.server.call("PUT", "/v1/acl/auth-method", AUTH_METHOD)
        self.cluster.server.call("PUT", "/v1/acl/binding-rule", BINDING_RULE)
        self.cluster.write(Kind="service-defaults", Name="db", Protocol="http")
        host, port = self.cluster.application("db").address
        db = registration("db", *new_address(), LocalServiceAddress=host, LocalServicePort=port)
        self.start_proxy("db", db, "-node-name=pods", "-proxy-id=db-1-proxy")

        page, upstream = examples("kubernetes.md", "Run a proxy without an agent"), new_address()
        web = json.loads(page.files()[0])
        web["Service"] |= new_address().fields()
        web["Service"]["Proxy"]["Upstreams"][0] |= {"LocalBindAddress": upstream.host, "LocalBindPort": upstream.port}
        self.start_proxy("web", web, *page.commands()[-1][0][3:])

        self.assertEventually(lambda: upstream.get("/public/a").status, 403)
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/public/"}}
        self.cluster.write(Kind="service-intentions", Name="db", Sources=[{"Name": "web", "Permissions": [permission]}])
        self.assertEventually(lambda: upstream.get("/public/a").application, "db")
        self.assertEqual(upstream.get("/private").status, 403)
        self.cluster.server.call("PUT", "/v1/catalog/deregister", {"Node": "pods", "ServiceID": "db-1-proxy"})
        self.assertEventually(lambda: upstream.get("/public/a").status, 503)
