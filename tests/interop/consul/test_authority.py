"""
Certificates of the mesh in two datacenters, of which a real Consul server leads one: as the primary, and as the other.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
from collections.abc import Callable
from typing import Any

from cryptography import x509

from tests.interop.consul.beside_consul import BesideConsul
from tests.real.process import Answer

_OTHER = {"server": True, "bootstrap": True, "datacenter": "dc2"}


class SecondaryConsulTests(BesideConsul):
    """Their server has its certificates from ours."""

    theirs = {**_OTHER, "primary_datacenter": "dc1"}

    def sides(self) -> tuple[Callable[..., Answer], Callable[..., Answer]]:
        """The request functions of the primary datacenter and of the other."""
        return self.ask, self.ask_them

    def test_leaves(self) -> None:
        """
        A service certificate from the secondary datacenter chains to the primary's active root, also after that root is
        replaced.
        """
        primary, secondary = self.sides()

        def roots(ask: Callable[..., Answer]) -> Any:
            answer = ask("GET", "/v1/connect/ca/roots")
            return answer.json() if answer.status == 200 else {}

        for bits in (256, 384):
            config = {"Provider": "consul", "Config": {"PrivateKeyBits": bits}}
            self.until(lambda config=config: self.configured(primary, config))
            known = roots(primary)
            self.until(lambda known=known: roots(secondary).get("ActiveRootID") == known["ActiveRootID"])
            (root,) = (one["RootCert"] for one in known["Roots"] if one["Active"])
            signer = x509.load_pem_x509_certificate(root.encode())
            self.until(lambda signer=signer: self.leads_to(signer, secondary("GET", "/v1/agent/connect/ca/leaf/web")))

    def configured(self, ask: Callable[..., Answer], config: dict[str, Any]) -> bool:
        """Whether an authority took this up."""
        return ask("PUT", "/v1/connect/ca/configuration", json.dumps(config)).status == 200

    def leads_to(self, root: x509.Certificate, leaf: Answer) -> bool:
        """Whether a certificate came, with one that this root signed."""
        if leaf.status != 200:
            return False
        first, *others = x509.load_pem_x509_certificates(leaf.json()["CertPEM"].encode())
        (signer,) = (one for one in others if one.subject == first.issuer)
        first.verify_directly_issued_by(signer)
        if signer.issuer != root.subject:
            return False  # it is renewed within half a minute
        signer.verify_directly_issued_by(root)
        return True


class PrimaryConsulTests(SecondaryConsulTests):
    """Our server has its certificates from theirs."""

    theirs = {**_OTHER, "primary_datacenter": "dc2"}
    ours = {"primary_datacenter": "dc2"}

    def sides(self) -> tuple[Callable[..., Answer], Callable[..., Answer]]:
        """See there."""
        return self.ask_them, self.ask
