"""Intentions, tokens, rate limits and an extension at one real Envoy."""

import json

from tests.mesh.envoy_json import envoy_address
from tests.mesh.harness import MeshTestCase
from tests.mesh.jwt_issuer import Issuer, requiring
from txconsul.connect.proxies.envoy_protobuf import URLS

SCRIPT = """
function envoy_on_request(request)
  if request:headers():get(":path") == "/script" then request:respond({[":status"] = "418"}, "") end
end
"""


class CombinedTests(MeshTestCase):
    def test_publicListeners(self) -> None:
        """
        A sidecar denies requests without the required header or JWT before its Lua script runs, both at its generated
        listener and at one that the user gives as JSON. A rate limit also applies at the user's listener.
        """
        cluster, issuer = self.cluster, Issuer()
        lua = {"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": SCRIPT}}
        defaults = {"Kind": "service-defaults", "Name": "db", "Protocol": "http", "EnvoyExtensions": [lua]}
        db = cluster.service("db", "http")
        cluster.write(**defaults, RateLimits={"InstanceLevel": {"RequestsPerSecond": 100_000}})
        cluster.write(Kind="jwt-provider", Name="login", JSONWebKeySet=issuer.local)
        permissions = [
            {"Action": "deny", "HTTP": {"Header": [{"Name": "x-team", "Exact": "shop", "Invert": True}]}},
            {"Action": "allow", "HTTP": {"PathPrefix": "/"}, **requiring("login")},
        ]
        cluster.write(Kind="service-intentions", Name="db", Sources=[{"Name": "web", "Permissions": permissions}])
        upstream = cluster.service("web", upstreams=["db"]).upstreams["db"]
        team, token = {"x-team": "shop"}, issuer.bearer()

        def statuses() -> list[int]:
            denied = [upstream.get("/script", one) for one in (team, token, {**token, "x-team": "other"})]
            return [one.status for one in (*denied, upstream.get("/script", team | token))]

        def forwarded_path() -> str:
            response = upstream.get("/", team | token)
            return str(response.json()["path"]) if response.status == 200 else ""

        self.assertEventually(statuses, [403, 403, 403, 418])
        self.assertEventually(forwarded_path, "/")

        route = {"match": {"prefix": "/"}, "route": {"cluster": "local_app", "prefix_rewrite": "/own"}}
        manager = {
            "@type": URLS["HttpConnectionManager"],
            "stat_prefix": "own",
            "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
            "http_filters": [{"name": "router", "typed_config": {"@type": URLS["Router"]}}],
        }
        chains = [{"filters": [{"name": "http", "typed_config": manager}]}]
        listener = {"@type": URLS["Listener"], "address": envoy_address(db.address), "filter_chains": chains}
        proxy = db.definition["Connect"]["SidecarService"]["Proxy"]
        proxy["Config"] = {"envoy_public_listener_json": json.dumps(listener)}
        cluster.register(db.definition)
        self.assertEventually(forwarded_path, "/own")
        self.assertEventually(statuses, [403, 403, 403, 418])

        cluster.write(**defaults, RateLimits={"InstanceLevel": {"RequestsPerSecond": 1}})
        self.assertEventuallyIn(429, lambda: [upstream.get("/", team | token).status for _ in range(5)])
