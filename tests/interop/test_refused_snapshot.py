"""The recipe of docs/migrating.md that writes a snapshot's objects through the HTTP API."""

import re

from tests.real.pages import PageTestCase
from tests.real.process import ROOT


class RecipeTests(PageTestCase):
    page, programs = ROOT / "docs" / "migrating.md", ("jq",)

    def test_configEntries(self):
        """The recipe brings back an entry without a name, an intention with an ID, and entries that need an order."""
        self.host, self.port = self.own_address()
        self.places = {}
        self.started(addresses={"http": f"{self.host} unix://{self.socket_path}"}, ports={"http": self.port})
        entries = {
            "mesh/mesh": 'Kind = "mesh"',
            "service-defaults/api": 'Kind = "service-defaults", Name = "api", Protocol = "http"',
            "service-router/api": 'Kind = "service-router", Name = "api"',
            "api-gateway/in": 'Kind = "api-gateway", Name = "in", Listeners = [{Name="a", Port=80, Protocol="tcp"}]',
        }
        for text in entries.values():
            self.shell(f"echo '{text}' | txconsul config write -")
        self.shell("txconsul kv put a b; txconsul intention create -meta team=shop web db")
        self.comes(lambda: self.ask("GET", "/v1/config/bound-api-gateway/in").status, 200)
        self.shell("txconsul snapshot save consul.snap")
        paths = [f"/v1/config/{name}" for name in ("service-intentions/db", *reversed(entries))]
        for path in paths:
            self.ask("DELETE", path)
        self.assertEqual({self.ask("GET", path).status for path in paths}, {404})

        section = self.page.read_text().partition("### If the snapshot is refused")[2]
        script = re.search(r"```bash\n(.*?)```", section, re.DOTALL)[1]
        output = [line for command in re.split(r"\n(?=\S)", script) for line in self.shell(command)]
        self.assertEqual({self.ask("GET", path).status for path in paths}, {200}, output)
        self.assertNotIn("Error", "".join(output))
