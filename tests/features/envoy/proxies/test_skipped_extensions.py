"""The doctor's finding about a proxy that runs without an optional extension."""

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase

PATCH = {
    "ResourceFilter": {"ResourceType": "route", "TrafficDirection": "inbound"},
    "Op": "add",
    "Path": "/request_headers_to_remove",
    "Value": ["host"],
}
INVALID = {"Name": "builtin/property-override", "Arguments": {"Patches": [PATCH]}}


@slow
class SkippedExtensionTests(MeshTestCase):
    def findings(self, extension, rules='operator = "read" node_prefix "" { policy = "read" }'):
        """Run a proxy with an extension at the client agent. Return the findings for a token with these rules."""
        self.start(acl=ACL)
        self.write("service-defaults", "web", Protocol="http", EnvoyExtensions=[extension])
        self.sidecar()
        self.connect(token=SECRET)
        self.cluster.advance(10)
        self.ask("PUT", "acl/policy", {"Name": "doctor", "Rules": rules})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "doctor"}]}).json()["SecretID"]
        diagnosis = self.cluster["client1"].ask("GET", "/v1/txconsul/diagnosis", b"", {"X-Consul-Token": token}).json()
        return [finding for finding in diagnosis["Findings"] if finding["Problem"] == "failing-requests"]

    def test_named(self):
        """The doctor reports a warning that names an Envoy extension which a proxy has skipped."""
        rules = 'operator = "read" node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'
        (finding,) = self.findings(INVALID, rules)
        self.assertEqual((finding["Severity"], "builtin/property-override" in finding["Cause"]), ("warning", True))

    def test_hidden(self):
        """The finding about a skipped extension does not name the proxy if the caller's token may not read services."""
        (finding,) = self.findings(INVALID)
        self.assertNotIn("web-sidecar-proxy", str(finding))

    def test_unmetConstraint(self):
        """An extension for another version of Consul causes no finding."""
        self.assertEqual(self.findings(INVALID | {"ConsulVersion": "< 1.0.0"}), [])
