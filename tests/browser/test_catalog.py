"""Services and nodes in a browser."""

from tests.browser.browser import BrowserTestCase, task
from tests.browser.scripts import refusing, responding

EVIL = "<img src=x onerror=document.title='bad'>"


class CatalogTests(BrowserTestCase):
    """Without access control."""

    @task("see services with their health")
    @task("search services by name")
    @task("filter by status, kind or source")
    @task("sort a list")
    def test_services(self) -> None:
        """What fails comes first, with its reason. The list can be searched, filtered and sorted."""
        self.register("api")
        self.register("shop", "critical", f"503 {EVIL}")
        self.register("mail", "warning", "slow", node="n2")
        self.open("dc1/services")
        self.sees(f"503 {EVIL}", "2 of 4 services need attention")
        self.assertEqual(self.names()[:3], ["shop", "mail", "api"])
        self.choose("Sort by", "Name, Z to A")
        self.until(lambda _: self.names() == ["shop", "mail", "consul", "api"])
        self.choose("Status", "Warning")
        self.until(lambda _: self.names() == ["mail"])
        self.choose("Status", "Any status")
        self.fill("Name, tag or node", "n2")
        self.until(lambda _: self.names() == ["mail"])
        self.assertIn("filter=n2", self.browser.current_url)
        self.assertNotEqual(self.browser.title, "bad")
        self.add("n3", "edge", Kind="mesh-gateway", Meta={"external-source": "nomad"})
        for query, names in {
            "status=critical,warning&sort=Status:desc": ["mail", "shop"],
            "status=empty": ["edge"],
            "kind=api-gateway,mesh-gateway": ["edge"],
            "source=nomad,kubernetes": ["edge"],
            "filter=a&searchproperty=Name": ["mail", "api"],
            "filter=n2&searchproperty=Name,Tags": [],
        }.items():
            self.open(f"dc1/services?{query}")
            self.sees("2 of 5 services need attention")
            self.assertEqual(self.names(), names, query)
        self.click_at(".find button")
        self.until(lambda _: self.names() == ["mail"])

    def test_longName(self) -> None:
        """A long node name uses the free width before it wraps."""
        name = "ip-10-120-33-207.eu-central-1.compute.internal"
        self.register("api", node=name)
        self.register("shop", "critical", "503 Service Unavailable", node="n2")
        self.resize(1280)
        self.open("dc1/nodes")
        self.sees(name)
        lines = "return [...document.querySelectorAll('.name strong')].map((one) => one.getClientRects().length)"
        self.assertEqual(set(self.browser.execute_script(lines)), {1})

    def add(self, node: str, name: str, status: str = "", **fields: object) -> None:
        """Register an instance; with a status, it has a check."""
        body = {"Node": node, "Address": "10.0.0.1", "Service": {"Service": name, "Port": 81, **fields}}
        check = {
            "CheckID": name,
            "Name": f"{name} listens",
            "ServiceID": name,
            "Status": status,
            "Output": f"{status}!",
        }
        self.api("PUT", "/v1/catalog/register", {**body, "Check": check} if status else body)

    def names(self) -> list[str]:
        """The names of the listed services."""
        return self.browser.execute_script(
            "return [...document.querySelectorAll('.row .name strong')].map((one) => one.textContent)"
        )

    @task("follow changes without reloading")
    def test_live(self) -> None:
        """
        A service's page shows changes without a reload. If a refresh fails, the data is marked as possibly outdated,
        and if the sidecars cannot be read, the page says that instances cannot be shown.
        """
        self.open("dc1/services/web/instances")
        self.sees("No instances")
        self.register("web", "critical", "refused")
        self.sees("refused")
        self.register("web")
        self.sees("all healthy")
        self.browser.execute_script(refusing("/health/service/", 500))
        self.register("web", output="ends the blocking query")
        self.sees("1 instance (may be outdated)")
        self.run_first(refusing("/health/connect/", 500))
        self.browser.refresh()
        self.sees("Instances cannot be shown")

    def test_keyboard(self) -> None:
        """A slash goes to the search, arrows move through the list, and Back returns to the chosen row."""
        self.register("api")
        self.register("shop")
        self.open("dc1/services")
        self.sees("shop")
        self.press("/", "shop")
        self.until(lambda _: self.names() == ["shop"])
        self.press("ARROW_DOWN", "ENTER")
        self.sees("1 instance, all healthy")
        self.assertTrue(self.browser.current_url.endswith("/ui/dc1/services/shop/instances"))
        self.browser.back()
        self.until(lambda _: self.names() == ["shop"])
        self.until(lambda page: page.switch_to.active_element.get_attribute("class") == "row service")

    @task("see a service's instances, addresses, tags")
    @task("see an instance's checks with their output")
    @task("see an instance's metadata, tagged addresses, exposed paths")
    def test_failingSidecar(self) -> None:
        """
        A failing sidecar is shown in the list of services, on the service's page and on the instance's page. The
        instance's tabs show its upstreams, exposed paths, addresses, tags and metadata.
        """
        wan = {"wan": {"Address": "192.0.2.1", "Port": 82}}
        proxy = {
            "DestinationServiceName": "web",
            "DestinationServiceID": "web",
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9191}],
            "Expose": {"Paths": [{"Path": "/metrics", "ListenerPort": 21500, "LocalPathPort": 81}]},
        }
        for node, status in (("a", "passing"), ("b", "critical"), ("c", "passing")):
            self.add(node, "web", "passing", Tags=["blue"], Meta={"version": "7.1"}, TaggedAddresses=wan)
            self.add(node, "web-proxy", status, Kind="connect-proxy", Port=21000, Proxy=proxy)
        disk = {"CheckID": "disk", "Name": "disk", "Status": "passing", "Output": "half full"}
        self.api("PUT", "/v1/catalog/register", {"Node": "b", "Address": "10.0.0.1", "Check": disk})
        self.open("dc1/services")
        self.sees("1 of 3 critical", "b · Sidecar · web-proxy listens")
        self.click("web")
        self.sees("1 of 3 instances needs attention", "Sidecar · web-proxy listens", "a · 10.0.0.1:81", "blue")
        self.click_at(".row.service")
        self.sees("on b", "of the sidecar web-proxy", "critical!", "web listens", "half full")
        self.until(lambda page: page.find_elements("css selector", ".row.check .since time"), "the time")
        for tab, *texts in (
            ("Upstreams", "db", "127.0.0.1:9191"),
            ("Exposed paths", "/metrics", "10.0.0.1:21500"),
            ("Addresses", "192.0.2.1:82", "10.0.0.1:21000"),
            ("Tags and metadata", "blue", "7.1"),
        ):
            self.click(tab)
            self.sees(*texts)
        for node in "ac":
            self.add(node, "web", "critical")
        self.click("Services")
        self.sees("all 3 critical")
        self.run_first(refusing("/health/failing", 404))  # the servers run Consul
        self.open("dc1/services")
        self.sees("web listens", "start not known")

    @task("see what a gateway leads to")
    def test_gateway(self) -> None:
        """A gateway has the services of its config entry, also those without instances."""
        self.add("a", "edge", Kind="terminating-gateway")
        self.add("a", "db", "warning")
        entry = {"Kind": "terminating-gateway", "Name": "edge", "Services": [{"Name": "db"}, {"Name": "billing"}]}
        self.api("PUT", "/v1/config", entry)
        self.open("dc1/services/edge")
        self.click("Linked services")
        self.sees("db listens", "billing", "no instances")
        self.choose("Registration", "Not registered")
        self.until(lambda _: self.names() == ["billing"])

    def test_namedPorts(self) -> None:
        """Several ports of a service are shown with their names, which can be searched."""
        named = [{"Name": "http", "Port": 81, "Default": True}, {"Name": "metrics", "Port": 9102}]
        for id, ports in (("web-1", {"Port": 80}), ("web-2", {"Ports": named})):
            service = {"Service": "web", "ID": id, **ports}
            self.api("PUT", "/v1/catalog/register", {"Node": "n", "Address": "10.0.0.1", "Service": service})
        self.open("dc1/services/web/instances")
        self.sees("n · 10.0.0.1:80", "n · 10.0.0.1 · http 81, metrics 9102")
        self.fill("Instance, node, address, tag or metadata", "metrics")
        self.until(lambda _: self.names() == ["web-2"])
        self.click("web-2")
        self.sees("10.0.0.1:81", "http 81, metrics 9102")

    def test_nodeVersions(self) -> None:
        """Nodes are sorted and filtered by the numbers of their releases, not by their text."""
        releases = {"n1": "0.10.0", "two": "0.9.0", "one": "0.1.0"}
        members = [{"Name": name, "Tags": {"build": f"1.21.4:txconsul-{one}+tx"}} for name, one in releases.items()]
        self.register("api")
        self.run_first(responding("/v1/agent/members", members))
        self.open("dc1/nodes?sort=Version:asc")
        self.until(lambda _: self.names() == ["one", "two", "n1"])
        self.choose("Version", "txconsul 0.1")
        self.until(lambda _: self.names() == ["one"])

    @task("see nodes with their health")
    @task("see a node's checks with their output")
    @task("see a node's services")
    @task("see round trip times")
    @task("see and end a node's lock sessions")
    def test_node(self) -> None:
        """A node's page shows its checks, services and round-trip times, and its sessions can be ended there."""
        self.register("api", "warning", "slow")
        self.open("dc1/nodes")
        self.sees("slow", "1 with failing services", "txconsul 0.")
        self.assertNotIn("Consul 1.", self.text())
        self.click("n1")
        self.sees("check of api", "slow", "an external node")
        self.click_at(".tabs a:nth-child(2)")
        self.until(lambda _: self.names() == ["api"])
        self.register("api", node="n2")
        for node, seconds in (("n1", 0), ("n2", 0.25)):
            position = {"Vec": [seconds] + [0] * 7, "Error": 1, "Adjustment": 0, "Height": 0}
            self.api("PUT", "/v1/coordinate/update", {"Node": node, "Coord": position})
        self.click("Round-trip times")
        self.sees("n2", "250.00 ms")
        session = self.api("PUT", "/v1/session/create", {"Node": "one", "Name": "deploy"})["ID"]
        self.open("dc1/nodes/one/lock-sessions")
        self.sees("deploy", session)
        self.click("End")
        self.click("End the session")
        self.sees("No sessions")
        self.assertEqual(self.api("GET", "/v1/session/list"), [])
