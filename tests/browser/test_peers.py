"""Two clusters that become peers in a browser."""

import json
import re
from typing import Any

from tests.browser.browser import MANAGER, BrowserTestCase, task
from tests.real.process import fetch


class PeerTests(BrowserTestCase):
    """With access control. The other cluster, C{west}, is one server without it, with a web UI of its own."""

    @property
    def more(self) -> dict[str, Any]:  # type: ignore[override]
        """Peers talk at the gRPC port of the address that a server advertises, so ours listens there."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGER}}
        return {"addresses": {"http": f"unix://{self.socket_path}", "grpc_tls": self.bind_host}, "acl": acl}

    def setUp(self) -> None:
        """Start the other cluster too."""
        super().setUp()
        self.other = self.own_address()
        host, port = self.other
        path = self.configuration(
            datacenter="west",
            node_name="three",
            data_dir=str(self.directory / "west"),
            bind_addr=host,
            client_addr=host,
            addresses={},
            ports={"http": port},
            ui_config={"enabled": True},
        )
        self.west = self.run_agent("-config-file", path)
        self.wait_until_it_serves(self.west)
        self.open("dc1/peers")
        self.log_in()

    def in_west(self, method: str, path: str, value: object = None) -> Any:
        """The answer to a request in the other cluster."""
        answer = fetch(*self.other, method, f"/v1/{path}", json.dumps(value))
        self.assertEqual(answer.status, 200, answer.body)
        return answer.json()

    def make_token(self, name: str) -> str:
        """Make a peering token on the page."""
        self.click("Make a token")
        self.fill("Name of the other cluster", name)
        self.click("Make the token")
        return self.made_token()

    def made_token(self) -> str:
        """The token in the dialog, which also says where it leads."""
        token = self.named("Token for the other cluster").get_attribute("value") or ""
        self.sees(f"will connect to {self.bind_host}:8503", "addresses.grpc_tls")
        self.click("Done")
        return token

    def enter_token(self, name: str, token: str) -> None:
        """Establish a peering on the page."""
        self.click("Enter a token")
        self.fill("Name of the other cluster", name)
        self.establish(token)

    def establish(self, token: str) -> None:
        """Submit a token in the open dialog. It is pasted: typing it would take long."""
        self.browser.execute_script("arguments[0].value = arguments[1]", self.named("Token"), token)
        self.click("Establish the peering")

    def end_peering(self) -> None:
        """End the peering whose page is shown."""
        self.click("End the peering")
        self.click_at("dialog .danger")
        self.sees("The peering ends", "No peers")
        self.assertEqual(self.api("GET", "/v1/peerings"), [])

    def follow_lists(self) -> None:
        """The lists have the imported service and node beside local ones of their names, and lead to their pages."""
        self.register("billing", node="w1")
        self.click_at("aside nav a[href$='/services']")
        self.comes(lambda: self.rows().count("billing"), 2)
        self.sees("from west", "1 of 4 services needs attention")
        self.click_at("aside nav a[href$='/nodes']")
        self.comes(lambda: self.rows().count("w1"), 2)
        self.click_at("main a[href$='/:west/dc1/nodes/w1']")
        self.sees("Imported from", "critical")
        self.assertNotIn("Deregister", self.text())
        self.click_at("main .tabs a[href$='/service-instances']")
        self.click_at("main a[href*='/:west/dc1/services/billing/instances/w1/']")
        self.sees("on w1", "critical")

    def second_try(self) -> None:
        """A token can be entered for a peer that a failed command has left pending."""
        old, new = [self.in_west("POST", "peering/token", {"PeerName": "north"})["PeeringToken"] for _ in range(2)]
        request = json.dumps({"PeerName": "west", "PeeringToken": old})
        self.ask("POST", "/v1/peering/establish", request, headers={"X-Consul-Token": MANAGER})
        self.open("dc1/peers")
        self.sees("Enter a token again")
        self.enter_token("west", new)

    def last_known_imports(self) -> None:
        """While the peering fails, no page shows what is imported as current."""
        for page in ("dc1/services", "dc1/nodes", ":west/dc1/services/billing"):
            self.open(page)
            self.sees("The peer west is not connected", "may be outdated")
            self.until(lambda _: re.search("was (passing|critical)", self.text()), "the last known status")
            self.assertNotIn("all healthy", self.text())

    @task("make a peering, end one")
    @task("see cluster peers")
    def test_peers(self) -> None:
        """
        A peering can be established in the UI with a token from either cluster, and be ended. The pages show imported
        and exported services, the errors of wrong tokens, and a broken stream.
        """
        replaced = self.make_token("west")
        self.sees("pending")
        self.click("Make a token")
        self.fill("Name of the other cluster", "west")
        self.click("Make the token")
        self.sees("There is a peer west already")
        self.open("dc1/peers/west")
        self.click("Make a new token")
        self.click("Make the token")
        token = self.made_token()
        self.browser.get(f"http://{self.other[0]}:{self.other[1]}/ui/west/peers")
        self.enter_token("east", token[:100])
        self.sees("This is not a peering token")
        self.establish(replaced)
        self.sees("a newer one was made")
        self.establish(token)
        self.sees("The peering with east is established", "active")
        self.open("dc1/peers/west")
        self.sees("active", "from west to here")
        self.end_peering()

        closed = {"PeerName": "north", "ServerExternalAddresses": ["{}:{}".format(*self.own_address())]}
        self.enter_token("west", self.in_west("POST", "peering/token", closed)["PeeringToken"])
        self.sees("failed to exchange peering secret", "addresses.grpc_tls")
        self.assertEqual(self.api("GET", "/v1/peerings"), [])
        self.second_try()
        check = {"CheckID": "c", "Name": "http", "ServiceID": "billing", "Status": "critical"}
        node = {"Node": "w1", "Address": "10.0.0.1", "Service": {"Service": "billing"}, "Check": check}
        self.in_west("PUT", "catalog/register", node)
        self.in_west("PUT", "config", exported("billing", "north"))
        self.register("shop")
        self.api("PUT", "/v1/config", exported("shop", "west"))
        self.sees("1 imported service", "1 exported service")
        self.click("west")
        self.click("billing")
        self.sees("critical", "west shares the state of its services")
        self.follow_lists()
        self.open("dc1/peers/west/exported-services")
        self.sees("shop")
        self.click("Server addresses")
        self.sees(f"{self.other[0]}:8503")
        self.click("Enter a new token")
        self.establish(token)
        self.sees("This token is not from west")
        self.establish(self.in_west("POST", "peering/token", {"PeerName": "north"})["PeeringToken"])
        self.sees("The peering with west is established")

        self.west.kill()
        self.sees("The stream with this peer is broken", "Failing for", "The last error", "Last heartbeat")
        self.until(lambda page: "refused" in page.find_element("css selector", ".peer-problem pre").text)
        self.click("Imported services")
        self.sees("was critical")
        self.last_known_imports()
        self.open("dc1/peers/west")
        self.end_peering()
        self.open("west/peers")
        self.sees("The peers of west are not known here")


class WithoutPortTests(BrowserTestCase):
    """The server has no port for peers."""

    more = {"ports": {"grpc_tls": -1}}

    def test_setting(self) -> None:
        """If the servers have no gRPC TLS port, making a peering token shows the hint to set C{ports.grpc_tls}."""
        self.open("dc1/peers")
        self.click("Make a token")
        self.fill("Name of the other cluster", "west")
        self.click("Make the token")
        self.sees("Set ports.grpc_tls on the servers")


class WithoutPeeringTests(BrowserTestCase):
    """Peering is off at the server, and not at the client agent."""

    more = {"peering": {"enabled": False}}

    def test_setting(self) -> None:
        """
        If peering is disabled, the page of peers names C{peering.enabled}, and the button for a token is disabled.
        """
        self.open("dc1/peers")
        self.sees("Peering is off", "Set peering.enabled")
        self.assertEqual(self.named("Make a token").get_dom_attribute("aria-disabled"), "true")


def exported(service: str, peer: str) -> dict[str, object]:
    """The config entry that exports a service to a peer."""
    services = [{"Name": service, "Consumers": [{"Peer": peer}]}]
    return {"Kind": "exported-services", "Name": "default", "Services": services}
