"""Beside odd but accepted objects, a change of an ordinary service still reaches each kind of proxy."""

from base64 import b64encode
from typing import Any

from tests.mesh.harness import Address, MeshTestCase, Service, new_address
from tests.mesh.jwt_issuer import Issuer, requiring


def router(match: dict[str, Any] | None = None, **destination: Any) -> dict[str, Any]:
    """Return the fields of a router with one route."""
    return {"Kind": "service-router", "Routes": [{"Match": {"HTTP": match}, "Destination": destination}]}


def setting(value: str, direction: str = "Request") -> dict[str, Any]:
    """Return the field that sets the header C{x-id}."""
    return {f"{direction}Headers": {"Set": {"x-id": value}}}


def hashing(**policy: Any) -> dict[str, Any]:
    """Return the fields of a resolver with a hash policy."""
    return {"Kind": "service-resolver", "LoadBalancer": {"Policy": "maglev", "HashPolicies": [policy]}}


def adding_many(prefix: str) -> dict[str, Any]:
    """Return the fields of a splitter to C{inner}. Two of them add more headers than Envoy accepts."""
    headers = {"Add": {f"{prefix}-{at}": "x" for at in range(501)}}
    return {"Kind": "service-splitter", "Splits": [{"Weight": 100, "Service": "inner", "RequestHeaders": headers}]}


LONGEST = "2562047h47m16s"
#: Services that have only an instance.
ODD_NAMES = ("*", "a*b", "Twin", "twin", "a b", "a:80", "é", "x" * 300, "xdstp:a")
#: A config entry of each of these services.
ODD_ENTRIES = {
    "unknown-variable": router(**setting("%REQUEST_ID%")),
    "line-break": router(**setting("%START_TIME(%n)%", "Response")),
    "many-arguments": router(**setting("%REQ(a?b?c)%")),
    "split": {"Kind": "service-splitter", "Splits": [{"Weight": 100, **setting("%PROTOCOL(x)%")}]},
    "inner": adding_many("inner"),
    "outer": adding_many("outer"),
    "empty-value": router(**setting("")),
    "header-name": router(RequestHeaders={"Set": {"a b": "c", "A B": "é"}, "Remove": ["é", "é"]}),
    "longest": router(RequestTimeout=LONGEST, IdleTimeout=LONGEST, NumRetries=2**32 - 1, RetryOnStatusCodes=[0, 0]),
    "negative": router(RequestTimeout="-1s", IdleTimeout="-1s"),
    "rewrite": router({"PathPrefix": "/%?#"}, PrefixRewrite="%A% \\1"),
    "long-cookie": hashing(Field="cookie", FieldValue="a;b", CookieConfig={"TTL": LONGEST, "Path": "\n"}),
    "past-cookie": hashing(Field="cookie", FieldValue="a", CookieConfig={"TTL": "-1s"}),
    "slow": {"Kind": "service-resolver", "ConnectTimeout": LONGEST, "RequestTimeout": LONGEST},
}


def start(*proxies: Service) -> None:
    """Start Envoys. They may reject a listener only for its keys, or if the unused outbound port is taken."""
    for proxy in proxies:
        proxy.start_envoy(
            may_reject=["(Cluster|RouteConfiguration) rejected|jwt_authn|/missing|cannot bind"], wait=False
        )


class NeighbourTests(MeshTestCase):
    """All services use HTTP, and are behind one terminating gateway for C{*}."""

    def setUp(self) -> None:
        self.cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        self.cluster.write(Kind="service-intentions", Name="*", Sources=[{"Name": "*", "Action": "allow"}])
        absent = {"Name": "no-ca", "CAFile": str(self.directory / "absent")}
        self.cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "*"}, absent])
        self.application = self.cluster.application("all")
        start(self.cluster.gateway("terminating-gateway", "out", envoy=False))

    def register(self, *names: str) -> None:
        """Register the application under these names."""
        host, port = self.application.address
        for at, name in enumerate(names):
            node = {"Node": "outside", "Address": host, "Service": {"ID": f"{name}{at}", "Service": name, "Port": port}}
            self.cluster.agent.call("PUT", "/v1/catalog/register", node)

    def test_routes(self) -> None:
        """
        Beside services with odd names and config entries, each change of an ordinary service's router reaches the
        sidecars and the ingress and API gateways, and its new instance reaches the mesh gateway. An unknown variable in
        a header becomes C{-} and is logged.
        """
        cluster, names = self.cluster, ["shop", "no-ca", *ODD_ENTRIES]
        self.register(*names, *ODD_NAMES)
        for at, name in enumerate([*names, *ODD_NAMES]):  # the wildcard of an ingress gateway needs one in the mesh
            native = {"ID": str(at), "Service": name, "Port": 1, "Connect": {"Native": True}}
            node = {"Node": "down", "Address": self.application.address.host, "Check": {"Name": "down"}}
            cluster.agent.call("PUT", "/v1/catalog/register", {**node, "Service": native})
        for name, entry in ODD_ENTRIES.items():
            cluster.write(Name=name, **entry)
        ingress, api, mesh = (cluster.gateway(f"{kind}-gateway", envoy=False) for kind in ("ingress", "api", "mesh"))
        listener = {"Port": ingress.address.port, "Protocol": "http", "Services": [{"Name": "*"}]}
        cluster.write(Kind="ingress-gateway", Name=ingress.id, Listeners=[listener])
        listener = {"Name": "web", "Port": api.address.port, "Protocol": "http"}
        cluster.write(Kind="api-gateway", Name=api.id, Listeners=[listener])
        for name in names:
            fields = {"Hostnames": [f"{name}.ingress.consul"], "Rules": [{"Services": [{"Name": name}]}]}
            cluster.write(Kind="http-route", Name=name, Parents=[{"Name": api.id}], **fields)
        sidecar = cluster.service("web", upstreams=names, envoy=False)
        mode = {"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": new_address().port}}
        transparent = cluster.service("clear", upstreams=["shop"], proxy=mode, envoy=False)
        start(ingress, api, mesh, sidecar, transparent)
        addresses = [ingress.address, api.address, sidecar.upstreams["shop"], transparent.upstreams["shop"]]

        def header(address: Address, name: str = "shop") -> object:
            response = address.get("/", {"host": f"{name}.ingress.consul", "x-id": "forged"})
            return response.json()["headers"]["x-id"] if response.status == 200 else response.status

        for value in ("first", "second"):
            cluster.write(Name="shop", **router(**setting(f"{value} %REQ(:METHOD)%")))
            self.assertEventually(lambda: [*map(header, addresses)], [f"{value} GET"] * len(addresses))
        self.assertEventually(lambda: header(api.address, "unknown-variable"), "-")
        self.assertEventuallyIn('x-id, so its value is "-" for unknown-variable', lambda: cluster.agent.log)
        later = cluster.service("shop", envoy=False)
        self.assertEventuallyIn(later.address, lambda: mesh.envoy.instances("shop."))
        self.assertEventuallyIn(mesh.address, lambda: mesh.envoy.listeners().values())

    def test_keys(self) -> None:
        """
        A JWT provider whose keys Envoy cannot load causes only the requests that need it to be denied. Once its missing
        key file exists, the next change of intentions lets those requests pass.
        """
        cluster, issuer, directory = self.cluster, Issuer(), self.directory
        files = {"good": issuer.key_set, "empty": b"", "text": b"text", "no-keys": b'{"keys": []}'}
        for name, content in files.items():
            (directory / name).write_bytes(content)
        (directory / "folder").mkdir()
        keys: dict[str, Any] = {
            name: {"Local": {"Filename": str(directory / name)}} for name in (*files, "folder", "missing")
        }
        keys["inline"] = {"Local": {"JWKS": b64encode(b'{"keys": [{"kty": "RSA"}]}').decode()}}
        keys["no-set"] = {"Local": {"JWKS": "e30="}}
        trust = {"TLSCertificates": {"TrustedCA": {"Filename": str(directory / "absent")}}}
        keys["remote"] = {"Remote": {"URI": f"https://{new_address()}/", "JWKSCluster": trust}}
        self.register("shop", *keys)
        web = cluster.service("web", upstreams=["shop", *keys])
        self.assertEventually(lambda: web.upstreams["shop"].get().status, 200)
        for name, key_set in keys.items():
            cluster.write(Kind="jwt-provider", Name=name, JSONWebKeySet=key_set, Forwarding={"HeaderName": "x-claims"})
            permissions = [
                {"Action": "allow", "HTTP": {"PathExact": "/open"}},
                {"Action": "allow", "HTTP": {"PathPrefix": "/"}, **requiring(name)},
            ]
            cluster.write(Kind="service-intentions", Name=name, Sources=[{"Name": "web", "Permissions": permissions}])

        def not_denied(headers: dict[str, str]) -> dict[str, int]:
            statuses = {name: address.get("/", headers).status for name, address in web.upstreams.items()}
            return {name: status for name, status in statuses.items() if status != 403}

        self.assertEventually(lambda: not_denied({}), {"shop": 200})
        self.assertEventually(lambda: not_denied(issuer.bearer()), {"shop": 200, "good": 200})
        for name in keys.keys() - {"good", "remote", "empty", "folder"}:  # Envoy accepts a listener with these
            self.assertEventuallyIn(f"no token of it is accepted for {name}", lambda: cluster.agent.log)
        forged = {"x-claims": "forged", **issuer.bearer()}
        self.assertEventually(
            lambda: web.upstreams["missing"].get("/open", forged).json()["headers"].get("x-claims"), None
        )
        self.assertNotIn("x-claims", web.upstreams["no-set"].get("/open", forged).json()["headers"])
        (directory / "missing").write_bytes(issuer.key_set)
        cluster.deny("web", "shop")
        self.assertEventually(lambda: not_denied(issuer.bearer()), {"good": 200, "missing": 200})
