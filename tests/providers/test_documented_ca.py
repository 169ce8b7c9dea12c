"""The CA provider of docs/extending/ca.md."""

import os
from pathlib import Path
from typing import Any

from cryptography import x509
from twisted.trial.unittest import TestCase

from tests.extending_page import examples
from txconsul.connect.ca import signing
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.testing import MemoryCluster
from txconsul.testing.contracts import CAProviderContract


class FileCATests(CAProviderContract, TestCase):
    """It passes the contract, and signs for a secondary datacenter."""

    invalid_config = {}

    def setUp(self) -> None:
        self.config, self.other_config = self._write_root("one"), self._write_root("two")

    def _write_root(self, name: str) -> dict[str, str]:
        key, pem = signing.new_key("ec", 256, os.urandom)
        path = Path(self.mktemp())
        path.write_text(pem + signing.root(key, 1, name, AuthorityID("example.consul"), 0, 2**33))
        return {"Path": str(path)}

    def make_factory(self) -> Any:
        names: dict[str, Any] = {"__name__": __name__}
        exec(examples("ca")[0], names)
        return names["file_ca"]

    def test_secondaryInCluster(self) -> None:
        """
        The manual's file CA refuses to run in a secondary datacenter. A secondary's built-in CA issues certificates
        under the root that the primary reads from the file.
        """
        self.assertRaises(ValueError, self.make_factory().validate, self.config, False)
        cluster = MemoryCluster(
            datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"}, plugins=[self.make_factory()]
        )
        cluster["server1"].configuration |= {"connect": {"ca_provider": "file", "ca_config": self.config}}
        cluster.start()
        self.addCleanup(cluster.stop)
        server, route = cluster["dc2-server1"], "/v1/agent/connect/ca/leaf/web"
        cluster.until(lambda: server.ask("GET", route).status == 200, 60)
        leaf, intermediate = x509.load_pem_x509_certificates(server.ask("GET", route).json()["CertPEM"].encode())
        root = x509.load_pem_x509_certificate(Path(str(self.config["Path"])).read_bytes())
        leaf.verify_directly_issued_by(intermediate)
        intermediate.verify_directly_issued_by(root)
