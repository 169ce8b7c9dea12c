"""Rules for the metadata of nodes and services."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import InvalidRequest
from txconsul.records.catalog.metadata_validation import check_service_metadata, node_metadata_problem
from txconsul.testing import MemoryCluster


class MetadataTests(SynchronousTestCase):
    """The number and length of entries is limited, and Consul's keys are reserved."""

    def refusal(self, metadata: dict[str, str], kind: str = "") -> str:
        return str(self.assertRaises(InvalidRequest, check_service_metadata, kind, metadata))

    def test_good(self) -> None:
        """No metadata, normal entries, and entries at the limits are accepted."""
        for good in (None, {}, {"a-b_C9": ""}, {"k" * 128: "v" * 512}, {f"k{n}": "" for n in range(64)}):
            check_service_metadata("", good)
        check_service_metadata("mesh-gateway", {"consul-wan-federation": "1"})

    def test_bad(self) -> None:
        """The error names the violated rule."""
        self.assertIn("more than 64 key/value pairs", self.refusal({f"k{n}": "" for n in range(65)}))
        self.assertIn("Key cannot be blank", self.refusal({"": "x"}))
        self.assertIn("invalid characters", self.refusal({"a b": "x"}))
        self.assertIn("Key is too long (limit: 128", self.refusal({"k" * 129: ""}))
        self.assertIn("reserved for internal use", self.refusal({"consul-wan-federation": "1"}))
        self.assertIn("Value is too long (limit: 512", self.refusal({"k": "v" * 513}))

    def test_bytesOfService(self):
        """
        Both the agent and the catalog accept a service's metadata value of 512 bytes in UTF-8, and refuse one of 513.
        """
        with MemoryCluster() as cluster:
            for value, is_valid in (("é" * 256, True), ("é" * 256 + "e", False)):
                for path, body in (
                    ("agent/service", {"Name": "web", "Meta": {"k": value}}),
                    ("catalog", {"Node": "n", "Address": "a", "Service": {"Service": "web", "Meta": {"k": value}}}),
                ):
                    response = cluster["server1"].ask("PUT", f"/v1/{path}/register", body)
                    self.assertEqual(response.status == 200, is_valid, path)
                    self.assertEqual(b"Value is too long" in response.body, not is_valid, path)

    def test_charactersOfNode(self):
        """The limit of 512 for a node's metadata value counts characters, not bytes."""
        self.assertEqual(node_metadata_problem({"k": "é" * 512}), "")
        self.assertIn("Value is too long", node_metadata_problem({"k": "é" * 513}))
