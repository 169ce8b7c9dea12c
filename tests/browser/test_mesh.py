"""Topology, routing, intentions and config entries in a browser."""

import json
from pathlib import Path
from typing import Any

from tests.browser.browser import task
from tests.browser.meshes import MeshBrowserTestCase
from tests.browser.scripts import refusing
from tests.mesh.harness.agent import certificate_files
from txconsul.records.config_entry.kinds import KINDS

#: Replaces the editor's text, as pasting does.
PASTE = "arguments[0].value = arguments[1]; arguments[0].dispatchEvent(new Event('input'))"
EXAMPLES = """
import("/ui/pages/mesh/entry_kinds.js").then(({KINDS}) => arguments[0](Object.fromEntries(KINDS)))
"""


class GraphTests(MeshBrowserTestCase):
    """The pictures."""

    @task("see a service's topology")
    @task("see how a service is routed")
    def test_graphs(self) -> None:
        """
        The topology and routing graphs show intentions and health on their edges, and spell out the conditions of
        routes. Health that the token may not read is shown as not known.
        """
        self.shop()
        self.open("dc1/services/api/topology")
        self.draws("denied", "open", "denied", "failing", "partial", "open")
        self.says("Leads to api: denied.", "Leads to cache: failing.", "Leads to payments: partly allowed.")
        self.says("1 of 2 healthy", "search Intentions No instances in the mesh")
        self.is_accessible()
        self.click("Intention from batch to api")
        self.sees("batch → api")

        self.open("dc1/routing-config/api")
        self.says(
            "path starts with /admin, in any letter case and header x-staff is yes",
            "method is PUT or POST and header x-staff is not yes",
            "header x-beta is absent and query parameter debug is present",
            "redirected from backoffice",
            "Leads to api subset v1: 90%.",
            "Leads to api subset v2: 10%, fails over.",
            "Leads to api subset v1: in use.",
            "in dc2 Health is not known.",
        )
        edges = (*["open"] * 5, "failing", "partial", "standby")
        self.draws(*edges)
        self.resize(390)
        self.until(lambda page: page.find_elements("css selector", ".graph.narrow"))
        self.draws(*edges)
        self.is_accessible()
        self.resize(1280)

        for number in range(9):
            self.instance(f"worker{number}", "db")
        self.open("dc1/services/db/topology")
        self.draws(*["denied"] * 8)
        self.click("Show 2 more of 2")
        self.draws(*["denied"] * 9, "open")
        self.fill("Name of a service", "api")
        self.draws("open")

        self.open("dc1/services/cache/routing")
        self.draws("failing")
        self.become_reader()  # who may read no nodes
        self.says("Health is not known. Your token may not read all instances.")
        self.draws("unknown")

    def test_agreesWithHeading(self) -> None:
        """An instance that fails behind a passing sidecar is not healthy, also with servers that run Consul."""
        for node in ("n1", "n2", "n3"):
            self.instance("api", node=node)
        self.open("dc1/services/api/topology")
        self.says("3 instances, all healthy", "3 of 3 healthy")
        check = {"CheckID": "own", "Name": "own", "ServiceID": "api", "Status": "critical"}
        self.api("PUT", "/v1/catalog/register", {"Node": "n2", "SkipNodeUpdate": True, "Check": check})
        texts = "1 of 3 instances needs attention", "2 of 3 healthy", "3 still get requests"
        self.says(*texts)
        self.run_first(refusing("/health/failing", 404))
        self.open("dc1/services/api/routing")
        self.says(*texts)

    def test_gatewaysAndOtherClusters(self) -> None:
        """Services behind gateways and in other clusters are drawn as such. Without an agent, their health is old."""
        self.gateway("out", "terminating-gateway")
        self.write("terminating-gateway", "out", Services=[{"Name": "billing"}, {"Name": "crm"}])
        self.register("billing", "critical", node="outside")
        self.register("crm", node="outside")
        self.open("dc1/services/out/topology")
        self.says("Leads to billing: failing.", "Leads to crm: linked.")

        self.instance("db")
        self.write("service-intentions", "*", Sources=[{"Name": "*", "Action": "allow"}])
        self.instance("shop", "alias", "billing", "crm", {"DestinationName": "db", "DestinationPeer": "east"})
        self.open("dc1/services/db/topology")
        self.says("uses db of east", "Leads to db: not used.")
        self.gateway("in", "ingress-gateway")
        listener = {"Port": 80, "Protocol": "http", "Services": [{"Name": "shop"}, {"Name": "gone"}]}
        self.write("ingress-gateway", "in", Listeners=[listener])
        self.open("dc1/services/in/topology")
        self.says("Leads to gone: failing.", "Leads to shop: allowed.")

        self.write("service-resolver", "alias", Redirect={"Service": "db"})
        self.open("dc1/services/shop/topology")
        self.says(
            "1 of 1 healthy called as alias", "0 of 1 healthy through out", "1 of 1 healthy through out", "db of east"
        )
        self.draws("open", "open", "failing", "open", "failing")
        self.process.kill()
        self.says("db of east Last known: No instances in the mesh.")
        self.until(lambda _: "of 1 healthy" not in self.text())


class IntentionTests(MeshBrowserTestCase):
    """The list and the form."""

    def sources(self) -> dict[str, Any]:
        """The sources of the destination db, by peer and name."""
        entry = self.entry("service-intentions", "db") or {"Sources": []}
        return {one.get("Peer", "") + one["Name"]: one for one in entry["Sources"]}

    def save(self) -> None:
        """Agree to the change of a stored intention, and wait for the list."""
        self.click("Save…")
        self.click_at("dialog button.main")
        self.named("New intention")

    def edit(self, source: str, destination: str = "db", peer: str = "") -> None:
        """Open the form of an intention."""
        start = f"peer:{peer}" if peer else "default"
        self.open(f"dc1/intentions/{start}:default:{source}:default:default:{destination}")

    @task("see intentions")
    @task("create, change, delete intentions")
    def test_changes(self) -> None:
        """
        Intentions can be listed, created, edited and deleted without overwriting concurrent changes or losing fields
        that the form does not show. A read-only token cannot save or delete.
        """
        self.write("jwt-provider", "login", JSONWebKeySet={"Local": {"Filename": "/keys"}})
        jwt = {"Providers": [{"Name": "login", "VerifyClaims": [{"Path": ["role"], "Value": "admin"}]}]}
        header = {"Name": "x-a", "Contains": "b", "Invert": True, "IgnoreCase": True}
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/a", "Header": [header]}, "JWT": jwt}
        imported = {"Name": "web", "Peer": "east", "Permissions": [permission]}
        rest = {"Meta": {"team": "data"}, "JWT": {"Providers": [{"Name": "login"}]}}
        self.write("service-intentions", "db", Sources=[imported, {"Name": "web", "Action": "deny"}], **rest)
        self.sees("web of east", "header x-a does not contain b, in any letter case", "login with role = admin")
        self.write("service-intentions", "a:b", Sources=[{"Name": "c:d", "Action": "allow"}])
        self.open("dc1/intentions?access=allow,deny")
        self.sees("c:d → a:b", "web → db")
        self.assertNotIn("web of east", self.text())
        self.click("c:d")
        self.sees("c:d → a:b", "its config entry")
        self.open("dc1/services/web/intentions")
        self.sees("web → db")
        self.assertNotIn("web of east", self.text())
        self.open("dc1/intentions")

        self.click("New intention")
        self.fill("Source", "web")
        self.fill("Destination", "db")
        self.fill("Description", "typed")
        self.click("Save")
        self.sees("This intention exists already")
        self.assertEqual(self.sources()["web"]["Action"], "deny")
        self.click("Replace it when I save")
        others = [imported, {"Name": "web", "Action": "deny"}, {"Name": "cron", "Action": "deny"}]
        self.write_before_the_page("service-intentions", "db", Sources=others, **rest)
        self.save()
        self.assertEqual([self.sources()["web"][name] for name in ("Action", "Description")], ["allow", "typed"])
        self.assertEqual(self.sources()["cron"]["Action"], "deny")

        self.edit("web", peer="east")
        self.fill("Path text", "/b")
        self.choose("Header condition", "does not end with")
        self.fill("Methods", "get, put")
        self.save()
        suffix = {"Name": "x-a", "Suffix": "b", "Invert": True, "IgnoreCase": True}
        changed = {**permission, "HTTP": {"PathPrefix": "/b", "Header": [suffix], "Methods": ["GET", "PUT"]}}
        self.assertEqual(self.sources()["eastweb"]["Permissions"], [changed])
        self.assertEqual({name: self.entry("service-intentions", "db")[name] for name in rest}, rest)

        self.edit("web")
        self.fill("Description", "mine")
        self.write_before_the_page("service-intentions", "db", Sources=[{"Name": "web", "Action": "deny"}])
        self.click("Save…")
        self.click_at("dialog button.main")
        self.sees("Somebody has changed this intention")
        self.click("Keep my changes")
        self.save()
        self.assertEqual([self.sources()["web"][name] for name in ("Action", "Description")], ["deny", "mine"])

        self.edit("web")
        self.click("Delete")
        self.click_at("dialog .danger")
        self.sees("The intention is deleted")
        self.assertIsNone(self.entry("service-intentions", "db"))

        legacy = {"SourceName": "web", "DestinationName": "old", "Action": "allow", "Meta": {"by": "tool"}}
        path = "/v1/connect/intentions/" + self.api("POST", "/v1/connect/intentions", legacy)["ID"]
        self.edit("web", "old")
        self.click("Deny")
        self.save()
        self.assertEqual([self.api("GET", path)[name] for name in ("Action", "Meta")], ["deny", {"by": "tool"}])

        self.become_reader()
        self.edit("web", "old")
        self.sees('Your token lacks the permission intention:write for "old".')
        self.assertFalse(self.named("Save…").is_enabled())
        self.until(lambda _: self.named("Delete").get_dom_attribute("aria-disabled") == "true")

    def test_peerBesideLegacy(self) -> None:
        """An intention for a peer's service keeps its peer, although the legacy API has none."""
        self.api("POST", "/v1/connect/intentions", {"SourceName": "api", "DestinationName": "db", "Action": "allow"})
        self.click("New intention")
        for field, text in (("Source", "web"), ("Destination", "db"), ("Peer of the source", "east")):
            self.fill(field, text)
        self.click("Save")
        self.click("Convert and save")
        self.sees("The intention is saved")
        self.assertEqual(sorted(self.sources()), ["api", "eastweb"])

    def test_questions(self) -> None:
        """A change is shown before it is saved, and only the last deletion asks about the JWT requirement."""
        self.write("jwt-provider", "login", JSONWebKeySet={"Local": {"Filename": "/keys"}})
        sources = [{"Name": name, "Action": "allow"} for name in ("web", "cron")]
        self.write("service-intentions", "db", Sources=sources, JWT={"Providers": [{"Name": "login"}]})
        self.click("web")
        self.click("Deny")
        self.click("Save…")
        self.sees('"Action": "allow"', '"Action": "deny"')
        self.click_at("dialog .actions button:first-child")
        self.assertEqual(self.sources()["web"]["Action"], "allow")
        self.click("Delete")
        self.click_at("dialog .danger")
        self.sees("The intention is deleted")

        self.click("cron")
        for answer, left in (("first", ["cron"]), ("last", [])):
            self.click("Delete")
            self.click_at("dialog .danger")
            self.sees("Also delete the JWT requirement?")
            self.assertEqual([*self.sources()], ["cron"])
            self.click_at(f"dialog .actions button:{answer}-child")
            self.comes(lambda: [*self.sources()], left)


class ConfigEntryTests(MeshBrowserTestCase):
    """The list and the editor."""

    def typed(self) -> str:
        """The editor's text."""
        return str(self.named("Entry").get_attribute("value"))

    def paste(self, text: str) -> None:
        """Replace the editor's text."""
        self.browser.execute_script(PASTE, self.named("Entry"), text)

    def save(self, *differences: str) -> None:
        """Review, see these texts, and agree."""
        self.click("Save…")
        self.sees("As it will be stored", *differences)
        self.click_at("dialog button.main")

    def test_editor(self) -> None:
        """
        A config entry can be validated, created, changed and deleted in the editor, which reports concurrent changes
        instead of overwriting them. A read-only token cannot delete it.
        """
        self.open("dc1/config/create")
        self.paste('{\n"Kind": "service-defaults"\n"Name": "web"}')
        self.sees("line 3: expected a comma or }")
        self.paste('{"Kind": "mesh",\n"Kind": "mesh"}')
        self.sees('line 2: "Kind" is set twice')
        self.paste('Kind = "service-defaults"\nName = "web"\nProtokol = "tcp"')
        self.sees('line 3: invalid config key "Protokol"')
        self.paste('Kind = "service-defaults"\nName = "web"\nProtocol = "tcp"')
        self.sees("Valid, also together with the other entries.")
        self.write_before_the_page("service-defaults", "web", Protocol="grpc")
        self.save('"Protocol": "tcp"')
        self.sees("This entry exists already", '"grpc"')
        self.assertEqual(self.entry("service-defaults", "web")["Protocol"], "grpc")
        self.click("Keep my changes")
        self.save()
        self.sees("The entry is saved", "protocol tcp")

        self.click("New entry")
        self.choose("Template", "service-router")
        self.sees("uses inconsistent protocols")

        config = {"protocol": "http", "Flags": 5, "large": 2**62, "unknown": {"empty": []}}
        self.write("proxy-defaults", "global", Config=config)
        stored = self.entry("proxy-defaults", "global")["Config"]
        self.open("dc1/config/proxy-defaults/global")
        self.paste(self.typed().replace('"http"', '"http2"'))
        self.save()
        self.sees("The entry is saved")
        self.assertEqual(self.entry("proxy-defaults", "global")["Config"], {**stored, "protocol": "http2"})

        self.click("web")
        self.click("Delete")
        self.write_before_the_page("service-defaults", "web", Protocol="http")
        self.click_at("dialog .danger")
        self.sees("Somebody has changed this entry")
        self.click("Discard my changes")
        self.until(lambda _: '"http"' in self.typed())
        self.click("Delete")
        self.click_at("dialog .danger")
        self.sees("The entry is deleted")
        self.assertIsNone(self.entry("service-defaults", "web"))

        self.become_reader()
        self.click("global")
        self.sees("Your token lacks the permission mesh:write.")
        self.until(lambda _: self.named("Delete").get_dom_attribute("aria-disabled") == "true")

    def test_secretAndTemplates(self) -> None:
        """A private key is neither shown, nor stored in the browser, nor lost. The templates are valid."""
        files = certificate_files("shop.example.com")
        certificate, key = (Path(files[name]).read_text() for name in ("cert_file", "key_file"))
        self.write("inline-certificate", "site", Certificate=certificate, PrivateKey=key)
        self.open("dc1/config/inline-certificate/site")
        self.paste(json.dumps({**json.loads(self.typed()), "Meta": {"a": "b"}}))
        self.click("Save…")
        self.sees("As it will be stored")
        everything = self.typed() + self.text() + self.browser.execute_script("return JSON.stringify(sessionStorage)")
        self.assertNotIn(key.splitlines()[1], everything)
        self.click_at("dialog button.main")
        self.sees("The entry is saved")
        stored = self.entry("inline-certificate", "site")
        self.assertEqual((stored["PrivateKey"], stored["Meta"]), (key, {"a": "b"}))

        kinds = self.browser.execute_async_script(EXAMPLES)
        self.assertEqual(kinds.keys(), KINDS.keys() - {"sameness-group"})  # which only Consul Enterprise accepts
        self.write("service-resolver", "web", **kinds["service-resolver"]["example"])
        self.write("service-defaults", "db", Protocol="tcp")
        for name in sorted(kinds.keys() - {"bound-api-gateway", "inline-certificate"}):
            self.assertEqual(kinds[name]["resource"], KINDS[name].WRITE)
            self.api("POST", "/v1/txconsul/config/validate", {"Kind": name, **kinds[name]["example"]})
