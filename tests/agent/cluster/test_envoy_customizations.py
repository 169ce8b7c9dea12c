"""Extensions, Envoy JSON and values that reach the machine of a proxy need C{mesh:write}, on every way in."""

from typing import Any

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase

LUA = {"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "a"}, "EnvoyVersion": "> 1.0"}
OTHER = {"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "b"}}
VARIABLE = "%ENVIRONMENT(A)%"
KEYS = ("envoy_public_listener_json", "ENVOY_Tracing_JSON", "envoylocalclusterjson", "envoy_bootstrap_json_tpl")


def proxy(**fields: Any) -> dict[str, Any]:
    """A proxy for C{web}, as the catalog takes it."""
    return {"Kind": "connect-proxy", "ID": "p", "Port": 1, "Proxy": {"DestinationServiceName": "web", **fields}}


def upstream(**config: Any) -> list[dict[str, Any]]:
    """One upstream."""
    return [{"DestinationName": "db", "LocalBindPort": 9000, "Config": config}]


@slow
class MeshWriteTests(MeshTestCase):
    """A token may write all services and nodes, but not the mesh."""

    def setUp(self) -> None:
        """Start a server and a client agent."""
        self.start(acl=ACL)
        rules = 'service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }'
        self.policy = self.ask("PUT", "acl/policy", {"Name": "own", "Rules": rules}).json()
        self.token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "own"}]}).json()["SecretID"]

    def allowed(self, path: str, body: Any, token: str = "") -> bool:
        """Write. A refusal must name the permission."""
        response = self.cluster["client1"].ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": token or self.token})
        self.assertTrue(response.status == 200 or b"mesh:write" in response.body, response.body)
        return bool(response.status == 200)

    def register(self, token: str = "", **fields: Any) -> list[bool]:
        """Register a proxy in each possible way."""
        service = {**proxy(**fields), "Service": "p"}
        return [
            self.allowed("agent/service/register", {**proxy(**fields), "Name": "p"}, token),
            self.allowed(
                "agent/service/register",
                {"Name": "web", "Port": 2, "Connect": {"SidecarService": {"Proxy": fields}}},
                token,
            ),
            self.allowed("catalog/register", {"Node": "n", "Address": "10.0.0.1", "Service": service}, token),
            self.allowed("txn", [{"Service": {"Verb": "set", "Node": "n", "Service": {**service, "ID": "t"}}}], token),
        ]

    def in_catalog(self) -> Any:
        """The C{Proxy} of the agent's service C{p}, after anti-entropy."""
        self.cluster.advance(5)
        return self.ask("GET", "catalog/node/client1").json()["Services"]["p"]["Proxy"]

    def test_registrations(self) -> None:
        """
        Registering a proxy with new or changed Envoy JSON or extensions needs C{mesh:write}. Keeping or removing
        existing Envoy JSON does not.
        """
        self.assertEqual(self.register(Config={"envoy_stats_tags": ["a=b"], KEYS[0]: ""}), [True] * 4)
        for fields in (*({"Config": {key: "{}"}} for key in KEYS), {"Upstreams": upstream(envoy_cluster_json="{}")}):
            self.assertEqual(self.register(**fields), [False] * 4, fields)
            self.assertEqual(self.register(SECRET, **fields), [True] * 4)
            self.assertEqual(self.register(**fields, LocalServicePort=5), [True] * 4)
        self.assertEqual(self.in_catalog()["Upstreams"][0]["Config"], {"envoy_cluster_json": "{}"})
        self.assertEqual(self.register(Upstreams=upstream(envoy_cluster_json="{ }")), [False] * 4)
        self.assertEqual(self.register(), [True] * 4)
        service = {**proxy(EnvoyExtensions=[LUA]), "Service": "p"}
        self.assertFalse(self.allowed("catalog/register", {"Node": "n", "Address": "10.0.0.1", "Service": service}))

    def test_environmentAndFiles(self) -> None:
        """New access logs and addresses need C{mesh:write} if they name a file or a variable of the environment."""
        harmless = {"AccessLogs": {"TextFormat": "%PROTOCOL%"}, "Config": {"envoy_statsd_url": "${HOST_IP}:8125"}}
        for fields in (
            {"AccessLogs": {"Path": "/a"}},
            {"AccessLogs": {"TextFormat": VARIABLE}},
            {"AccessLogs": {"JSONFormat": f'{{"a": "{VARIABLE}"}}'}},
            {"Config": {"Envoy_StatsD_URL": "$A"}},
            {"Config": {"envoy_\u017ftatsd_url": ["$A"]}},
        ):
            self.assertEqual(self.register(**fields), [False] * 4, fields)
            self.assertEqual(self.register(SECRET, **fields), [True] * 4)
            self.assertEqual(self.register(**fields, LocalServicePort=5), [True] * 4)
        self.assertEqual(self.register(**harmless), [True] * 4)

    def test_headers(self) -> None:
        """
        A router or splitter needs C{mesh:write} to put an environment variable into a header. Without it, a stored
        header can stay, but cannot move to another service or into the response.
        """
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        for kind, wrap in (
            ("service-router", lambda to: {"Routes": [{"Destination": to}]}),
            ("service-splitter", lambda to: {"Splits": [{"Weight": 100, **to}]}),
        ):
            entry, headers = {"Kind": kind, "Name": "web"}, {"Set": {"x-key": VARIABLE}}
            stored = {"Service": "db", "RequestHeaders": headers}
            self.assertFalse(self.allowed("config", entry | wrap(stored)))
            self.assertTrue(self.allowed("config", entry | wrap(stored), SECRET))
            self.assertTrue(self.allowed("config", entry | wrap({**stored, "ResponseHeaders": {"Add": {"a": "%%"}}})))
            for change in ({"Service": "web"}, {"ResponseHeaders": headers}):
                self.assertFalse(self.allowed("config", entry | wrap(stored | change)), change)
            self.assertTrue(self.allowed("config", entry | wrap({"RequestHeaders": {"Set": {"a": "%REQ(b)%"}}})))

    def test_entries(self) -> None:
        """
        New or changed Envoy settings in C{service-defaults} need C{mesh:write}. Reordering extensions is a change.
        """
        entry = {"Kind": "service-defaults", "Name": "web"}
        for fields in (
            {"UpstreamConfig": {"Defaults": {"EnvoyClusterJSON": "{}"}}},
            {"UpstreamConfig": {"Overrides": [{"Name": "db", "EnvoyListenerJSON": "{}"}]}},
            {"EnvoyExtensions": [LUA]},
            {"EnvoyExtensions": [LUA, OTHER]},
            {"EnvoyExtensions": [OTHER, LUA]},
        ):
            self.assertFalse(self.allowed("config", entry | fields), fields)
            self.assertTrue(self.allowed("config", entry | fields, SECRET))
            self.assertTrue(self.allowed("config", {**entry, **fields, "Protocol": "http"}))
        self.assertTrue(self.allowed("config", {**entry, "EnvoyExtensions": [LUA]}))

    def test_merged(self) -> None:
        """
        Envoy settings from config entries are merged into a proxy's catalog entry, although the service's token lacks
        C{mesh:write}.
        """
        self.register(Upstreams=upstream())
        logs = {"Enabled": True, "Type": "file", "Path": "/a", "TextFormat": VARIABLE}
        config = {KEYS[1]: "{}", "envoy_statsd_url": "$A"}
        self.write("proxy-defaults", "global", Config=config, EnvoyExtensions=[OTHER], AccessLogs=logs)
        defaults = {"Defaults": {"EnvoyClusterJSON": "{}"}}
        self.write("service-defaults", "web", EnvoyExtensions=[LUA], UpstreamConfig=defaults)
        merged = self.in_catalog()
        self.assertEqual((merged["AccessLogs"], merged["Config"]), (logs, config))
        self.assertEqual([one["Arguments"]["Script"] for one in merged["EnvoyExtensions"]], ["b", "a"])
        self.assertEqual(
            (merged["Config"][KEYS[1]], merged["Upstreams"][0]["Config"]["envoy_cluster_json"]), ("{}",) * 2
        )
        self.assertEqual(self.logged("mesh:write"), 0)

    @slow
    def test_lostFromCatalog(self) -> None:
        """
        If a proxy is removed from the catalog after its token has lost C{mesh:write}, the agent registers it again
        without its Envoy JSON, logs that, and keeps the JSON locally.
        """
        path, rules = f"acl/policy/{self.policy['ID']}", self.policy["Rules"]
        self.ask("PUT", path, {"Name": "own", "Rules": rules + ' mesh = "write"'})
        config = {KEYS[0]: "{}", "protocol": "http"}
        self.register(Config=config)
        self.assertEqual(self.in_catalog()["Config"], config)
        self.ask("PUT", path, {"Name": "own", "Rules": rules})
        self.ask("PUT", "catalog/deregister", {"Node": "client1", "ServiceID": "p"})
        self.cluster.advance(130)
        self.assertEqual(self.in_catalog()["Config"], {"protocol": "http"})
        self.assertEqual(self.ask("GET", "agent/service/p").json()["Proxy"]["Config"], config)
        self.assertGreater(self.logged("in the catalog without its Envoy JSON"), 0)
