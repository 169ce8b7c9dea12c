"""A small service mesh for the tests of the web UI."""

import json
from typing import Any

from tests.browser.browser import MANAGER, BrowserTestCase, WindowTestCase
from tests.browser.scripts import AXE, FAULTS

#: The kinds of the lines that are drawn.
EDGES = "return [...document.querySelectorAll('.graph .edge')].map((edge) => edge.classList[1]).sort()"
WRITE_FIRST = """
const [body, original] = [arguments[0], window.fetch];
window.fetch = async (path, options) => {
  if (String(path).includes("&cas=")) {
    window.fetch = original;
    await original("/v1/config", {method: "PUT", body, headers: options.headers});
  }
  return original(path, options);
};
"""


class MeshWindowTestCase(WindowTestCase):
    """A window with what tests of the mesh's pages look for."""

    def draws(self, *kinds: str) -> None:
        """Wait for exactly these edges."""
        self.until(lambda page: page.execute_script(EDGES) == sorted(kinds), f"edges {kinds}")

    def says(self, *texts: str) -> None:
        """Wait for texts, with any white space."""
        for text in texts:
            self.until(lambda _, text=text: text in " ".join(self.text().split()), repr(text))

    def is_accessible(self) -> None:
        """The page is not too wide, and axe-core finds nothing serious, if it is installed."""
        self.assertLessEqual(self.browser.execute_script("return document.documentElement.scrollWidth - innerWidth"), 0)
        if AXE.is_file():
            self.browser.execute_script(AXE.read_text("utf-8"))
            self.assertEqual(self.browser.execute_async_script(FAULTS), [])


class MeshBrowserTestCase(MeshWindowTestCase, BrowserTestCase):
    """With access control, which denies by default. All services speak HTTP, and the user is logged in."""

    more = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}}

    def setUp(self) -> None:
        """Set the protocol, and log in."""
        super().setUp()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.open("dc1/intentions")
        self.log_in()

    def write(self, kind: str, name: str, **fields: Any) -> None:
        """Write a config entry."""
        self.api("PUT", "/v1/config", {"Kind": kind, "Name": name, **fields})

    def instance(
        self, name: str, *upstreams: str | dict[str, str], status: str = "passing", node: str = "n1", version: str = "1"
    ) -> None:
        """Register an instance and its sidecar, which has a check."""
        named = [{"DestinationName": other} if isinstance(other, str) else other for other in upstreams]
        rows = [{**other, "LocalBindPort": 9000 + at} for at, other in enumerate(named)]
        sidecar = {
            "Kind": "connect-proxy",
            "Service": f"{name}-sidecar-proxy",
            "Port": 21000,
            "Meta": {"version": version},
            "Proxy": {"DestinationServiceName": name, "DestinationServiceID": name, "Upstreams": rows},
        }
        check = {"CheckID": name, "Name": "listens", "ServiceID": sidecar["Service"], "Status": status}
        place = {"Node": node, "Address": "10.0.0.1"}
        self.api("PUT", "/v1/catalog/register", {**place, "Service": {"Service": name}})
        self.api("PUT", "/v1/catalog/register", {**place, "Service": sidecar, "Check": check})

    def gateway(self, name: str, kind: str, status: str = "passing") -> None:
        """Register a gateway, which has a check."""
        check = {"CheckID": name, "Name": "listens", "ServiceID": name, "Status": status}
        service = {"Service": name, "Kind": kind, "Port": 8443}
        self.api(
            "PUT", "/v1/catalog/register", {"Node": "n1", "Address": "10.0.0.1", "Service": service, "Check": check}
        )

    def shop(self) -> None:
        """The service C{api}, with all kinds of neighbours and of routing."""
        self.instance("web", "api")
        self.instance("batch", "api")
        self.instance("api", "db", "cache", "payments", "search")
        self.instance("api", node="n2", version="2", status="critical")
        for name, status in (("db", "passing"), ("cache", "critical"), ("payments", "passing"), ("admin", "passing")):
            self.instance(name, status=status)
        staff = {"Name": "x-staff", "Exact": "yes"}
        permissions = [
            {
                "Action": "deny",
                "HTTP": {"PathPrefix": "/refunds", "Header": [{**staff, "Invert": True, "IgnoreCase": True}]},
            },
            {"Action": "allow", "HTTP": {"Methods": ["GET", "POST"]}},
        ]
        self.write("service-intentions", "payments", Sources=[{"Name": "api", "Permissions": permissions}])
        self.write(
            "service-intentions",
            "api",
            Sources=[{"Name": "web", "Action": "allow"}, {"Name": "batch", "Action": "deny"}],
        )
        for name in ("db", "cache"):
            self.write("service-intentions", name, Sources=[{"Name": "api", "Action": "allow"}])
        subsets = {f"v{number}": {"Filter": f"Service.Meta.version == {number}"} for number in (1, 2)}
        failover = {"v2": {"Targets": [{"ServiceSubset": "v1"}, {"Datacenter": "dc2"}]}}
        self.write("service-resolver", "api", Subsets=subsets, Failover=failover)
        self.write("service-resolver", "cache", ConnectTimeout="3s")  # which leads nowhere else
        self.write("service-resolver", "backoffice", Redirect={"Service": "admin"})
        self.write(
            "service-splitter",
            "api",
            Splits=[{"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "ServiceSubset": "v2"}],
        )
        query = [{"Name": "debug", "Present": True}]
        routes = [
            (
                {"PathPrefix": "/admin", "CaseInsensitive": True, "Header": [staff]},
                {"Service": "backoffice", "PrefixRewrite": "/"},
            ),
            (
                {"Header": [{**staff, "Invert": True}], "Methods": ["PUT", "POST"]},
                {"Service": "cache", "NumRetries": 2},
            ),
            (
                {"Header": [{"Name": "x-beta", "Present": True, "Invert": True}], "QueryParam": query},
                {"ServiceSubset": "v1"},
            ),
        ]
        self.write(
            "service-router", "api", Routes=[{"Match": {"HTTP": http}, "Destination": to} for http, to in routes]
        )

    def entry(self, kind: str, name: str) -> Any:
        """A stored config entry, or None."""
        return self.api("GET", f"/v1/config/{kind}/{name}")

    def write_before_the_page(self, kind: str, name: str, **fields: Any) -> None:
        """Write an entry just before the page's next write, after it has compared what is stored."""
        self.browser.execute_script(WRITE_FIRST, json.dumps({"Kind": kind, "Name": name, **fields}))

    def become_reader(self, more: str = "") -> None:
        """Log in with a token that may only read services and intentions, and has these further rules."""
        self.api("PUT", "/v1/acl/policy", {"Name": "reader", "Rules": 'service_prefix "" { policy = "read" } ' + more})
        token = self.api("PUT", "/v1/acl/token", {"Policies": [{"Name": "reader"}]})
        self.click("Log out")
        self.log_in(token["SecretID"])
