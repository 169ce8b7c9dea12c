"""Config entries are checked without being written, through a client agent."""

from typing import Any

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.records.codec.entry_hashes import HASHES
from txconsul.api.http.mesh.config_validation import TEXT_BYTES_MAX
from txconsul.api.rpc.methods import SERVED

PATH = "txconsul/config/validate"
DEFAULTS = {"Kind": "service-defaults", "Name": "web", "Protocol": "HTTP"}
SPLITTER = {"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}


@slow
class ValidationTests(MeshTestCase):
    """With access control."""

    def setUp(self) -> None:
        """Start a server and a client agent."""
        self.start(acl=ACL)

    def problem(self, body: Any, query: str = "", token: str = SECRET) -> str:
        """Why an entry is refused."""
        response = self.cluster["client1"].ask("POST", f"/v1/{PATH}{query}", body, {"X-Consul-Token": token})
        self.assertNotEqual(response.status, 200)
        return str(response.body.decode())

    def test_valid(self) -> None:
        """JSON and HCL give the entry as it would be stored. Nothing is written."""
        for body in (DEFAULTS, b'kind = "service-defaults"\nname = "web"\nprotocol = "HTTP"'):
            result = self.ask("POST", PATH, body).json()
            self.assertEqual((result["Checked"], result["PrimaryDatacenter"]), (True, "dc1"))
            self.assertEqual((result["Entry"]["Name"], result["Entry"]["Protocol"]), ("web", "http"))
        self.assertEqual(self.ask("GET", "config/").json(), [])

    def test_lines(self) -> None:
        """Errors in the text name their lines."""
        self.assertRegex(self.problem(b'{"Kind": "mesh",\n\n"Colour": 1}'), r'(?s)^line 3: .*key "Colour"')
        self.assertRegex(self.problem(b'Kind = "mesh"\nColour = 1'), r'(?s)^line 2: .*key "Colour"')
        self.assertRegex(self.problem(b'Kind = "mesh"\nTLS = ='), "^At 2:")
        self.assertIn("Write longer ones in JSON", self.problem(b"#" * (TEXT_BYTES_MAX + 1)))

    def test_twoEntries(self) -> None:
        """HCL with two entries is refused, because the editor would write them as one."""
        text = b'Kind = "service-defaults"\nName = "a"\nKind = "service-defaults"\nName = "b"'
        self.assertIn('line 4: Name is both "a" and "b"', self.problem(text))

    def test_longText(self) -> None:
        """A thousand lines of HCL are read, and an error in the last one is found."""
        sources = "".join(f'Sources {{ Name = "web-{number}", Action = "allow" }}\n' for number in range(1000))
        text = f'Kind = "service-intentions"\nName = "db"\n{sources}'.encode()
        self.assertEqual(len(self.ask("POST", PATH, text).json()["Entry"]["Sources"]), 1000)
        self.assertRegex(self.problem(text + b"Colour = 1"), "^line 1003: ")

    def test_otherEntries(self) -> None:
        """
        Validating a write or deletion that conflicts with other config entries gives the same error as the real write
        or deletion.
        """
        self.assertEqual(self.problem(SPLITTER), self.ask("PUT", "config", SPLITTER, 500).body.decode())
        self.ask("PUT", "config", DEFAULTS)
        self.ask("POST", PATH, SPLITTER)
        self.ask("POST", f"{PATH}?delete", DEFAULTS)
        self.ask("PUT", "config", SPLITTER)
        refusal = self.ask("DELETE", "config/service-defaults/web", status=500).body.decode()
        self.assertEqual(self.problem(DEFAULTS, "?delete"), refusal)

    def test_permission(self) -> None:
        """Validating the write or deletion of a config entry needs the permission to write it."""
        self.ask("PUT", "acl/policy", {"Name": "reader", "Rules": 'service_prefix "" { policy = "read" }'})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "reader"}]}).json()["SecretID"]
        for query in ("", "?delete"):
            self.assertIn("service:write", self.problem(DEFAULTS, query, token))

    def test_roundTrip(self) -> None:
        """Validating the normalized config entry from a validation's response returns that entry unchanged."""
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        same = 0
        for entry, _ in HASHES:
            response = self.cluster["client1"].ask("POST", f"/v1/{PATH}", entry, {"X-Consul-Token": SECRET})
            if response.status == 200:  # some need other entries
                normalized = response.json()["Entry"]
                self.assertEqual(self.ask("POST", PATH, normalized).json()["Entry"], normalized)
                same += 1
        self.assertGreater(same, len(HASHES) // 2)


class OtherServersTests(MeshTestCase):
    """Other datacenters, and other programs."""

    def test_secondary(self) -> None:
        """The primary datacenter checks the entry, and the response names it."""
        self.start(("dc1", "dc2"), primary_datacenter="dc1")
        self.assertEqual(self.ask("POST", f"{PATH}?dc=dc2", DEFAULTS).json()["PrimaryDatacenter"], "dc1")

    def test_withoutMethod(self) -> None:
        """If the servers lack the method, the response says that only the agent has read the entry."""
        self.addCleanup(SERVED.__setitem__, "ConfigEntry.Validate", SERVED.pop("ConfigEntry.Validate"))
        self.start()
        result = self.ask("POST", PATH, SPLITTER).json()
        self.assertEqual((result["Checked"], result["Entry"]["Name"]), (False, "web"))
