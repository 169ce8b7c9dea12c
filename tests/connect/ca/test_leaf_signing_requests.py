"""The permitted certificate signing requests."""

import contextlib
from base64 import encodebytes
from random import Random

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.connect.making import TRUST, key, request
from txconsul.connect.ca.leaf_signing_requests import LeafSubject, read_leaf_subject
from txconsul.connect.ca.spiffe import AgentID, AuthorityID, GatewayID, ServerID, ServiceID, SpiffeID
from txconsul.errors import InvalidRequest

WEB = ServiceID(TRUST, "dc1", "web")


def wanted(csr: str) -> LeafSubject:
    """Return the request as the CA of dc1 reads it."""
    return read_leaf_subject(csr, "dc1", "consul.", TRUST)


def with_names(*names: x509.GeneralName) -> str:
    """Return a request for any names."""
    builder = x509.CertificateSigningRequestBuilder(x509.Name([]))
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(key(1), SHA256()).public_bytes(Encoding.PEM).decode()  # type: ignore[arg-type]


class WantedTests(SynchronousTestCase):
    """L{read_leaf_subject}."""

    def test_admitted(self) -> None:
        """Services, agents, gateways and servers of this datacenter are permitted."""
        for id in (WEB, AgentID(TRUST, "dc1", "n"), GatewayID(TRUST, "dc1"), ServerID(TRUST, "dc1")):
            self.assertEqual(wanted(request(id)).id, id)

    def test_upperCase(self) -> None:
        """The certificate has the trust domain in lower case, since intentions match no other spelling."""
        names = wanted(request(ServiceID(TRUST.upper(), "dc1", "web"))).names
        self.assertEqual(names.get_values_for_type(x509.UniformResourceIdentifier), [str(WEB)])

    def test_newAgent(self) -> None:
        """An agent that does not know the trust domain yet gets a certificate with the right one."""
        found = wanted(request(AgentID("unknown", "dc1", "n"), "localhost"))
        self.assertEqual(found.id, AgentID(TRUST, "dc1", "n"))
        self.assertEqual(found.names.get_values_for_type(x509.UniformResourceIdentifier), [str(found.id)])
        self.assertEqual(found.names.get_values_for_type(x509.DNSName), ["localhost"])

    def test_strangers(self) -> None:
        """A signing request for another datacenter, another trust domain or a CA is refused with the reason."""
        ids: tuple[tuple[SpiffeID, str], ...] = (
            (ServiceID(TRUST, "dc2", "web"), "from a different datacenter: dc2, we are dc1"),
            (AgentID(TRUST, "dc2", "n"), "from a different datacenter"),
            (ServiceID("x.consul", "dc1", "web"), f"from a different trust domain: x.consul, we are {TRUST}"),
            (AuthorityID(TRUST), "must be a service, mesh-gateway, or agent ID"),
        )
        for id, words in ids:
            self.assertIn(words, str(self.assertRaises(InvalidRequest, wanted, request(id))))

    def test_names(self) -> None:
        """
        A signing request needs exactly one URI, and is refused with an email address or an invalid DNS name. A server
        may ask for a server's DNS name, but a service may not.
        """
        uri, other = x509.UniformResourceIdentifier(str(WEB)), x509.UniformResourceIdentifier("spiffe://x.consul")
        for names, words in (
            ((), "invalid number of URIs: 0"),
            ((uri, other), "invalid number of URIs: 2"),
            ((uri, x509.RFC822Name("a@b.c")), "email addresses"),
            ((uri, x509.DNSName(f"a;URI={WEB}")), "invalid DNS name"),
            ((uri, x509.DNSName(str(ServiceID(TRUST, "dc1", "admin")))), "invalid DNS name"),
            ((uri, x509.DNSName("server.dc1.consul")), "the name of a server"),
            ((uri, x509.DNSName("n1.Server.dc2.CONSUL")), "the name of a server"),
            ((uri, x509.DNSName(f"server.dc1.peering.{TRUST}")), "the name of a server"),
        ):
            self.assertIn(words, str(self.assertRaises(InvalidRequest, wanted, with_names(*names))))
        server = ServerID(TRUST, "dc1")
        self.assertEqual(wanted(request(server, f"server.dc1.peering.{TRUST}")).id, server)
        self.assertEqual(wanted(with_names(uri, x509.DNSName("server.example"))).id, WEB)

    def test_wildcards(self) -> None:
        """
        A signing request is refused if a DNS name or wildcard in it could match a server's name in any datacenter.
        Other wildcards are accepted.
        """

        def sign(name: str, datacenter: str = "dc1") -> LeafSubject:
            csr = request(AgentID(TRUST, datacenter, "n"), name)
            return read_leaf_subject(csr, datacenter, "Corp.example.", TRUST)

        for domain in ("consul", "corp.example", "CORP.example.", f"peering.{TRUST}"):
            for start in ("*.dc1", "*.dc9", "s*r.dc1", "server.*", "*.*", "*.server.dc1", "n.*.dc1", "server.ingress"):
                self.assertIn("name of a server", str(self.assertRaises(InvalidRequest, sign, f"{start}.{domain}")))
        for name in ("server.dc1.*", "server.dc1.consul..", " server.dc1.consul", "server.dc1.consul\0.a"):
            self.assertRaises(InvalidRequest, sign, name)
        self.assertRaises(InvalidRequest, sign, "*.ingress.consul", "ingress")
        for name in ("*.ingress.consul", "*.ingress.dc1.consul", "*.corp.example", "*.a.example", "client.dc1.consul"):
            self.assertEqual(sign(name).names.get_values_for_type(x509.DNSName), [name])

    def test_commonName(self) -> None:
        """A signing request is refused if its common name matches a server's name, since a CA plugin might copy it."""

        def with_subject(name: str) -> str:
            subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
            names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(WEB))])
            builder = x509.CertificateSigningRequestBuilder(subject).add_extension(names, critical=False)
            return builder.sign(key(1), SHA256()).public_bytes(Encoding.PEM).decode()

        for name in ("server.dc1.consul", "*.dc1.consul"):
            self.assertIn("name of a server", str(self.assertRaises(InvalidRequest, wanted, with_subject(name))))
        self.assertEqual(wanted(with_subject("server.svc.default.11111111.consul")).id, WEB)

    def test_possession(self) -> None:
        """A signing request with a wrong signature is refused."""
        csr = x509.load_pem_x509_csr(request(WEB).encode())
        der = bytearray(csr.public_bytes(Encoding.DER))
        place = der.index(csr.signature) + len(csr.signature) - 1
        der[place] ^= 1
        forged = x509.load_der_x509_csr(bytes(der)).public_bytes(Encoding.PEM).decode()
        self.assertIn("not signed", str(self.assertRaises(InvalidRequest, wanted, forged)))

    @slow
    def test_damaged(self) -> None:
        """Damaged requests raise only the declared exception, and almost none is accepted."""
        csr = x509.load_pem_x509_csr(request(WEB, "a").encode())
        good, rng, granted = csr.public_bytes(Encoding.DER), Random(5), 0
        for _ in range(3000):
            data = bytearray(good)
            for _ in range(rng.randrange(1, 4)):
                data[rng.randrange(len(data))] = rng.randrange(256)
            text = encodebytes(data).decode()
            with contextlib.suppress(InvalidRequest):
                wanted(f"-----BEGIN CERTIFICATE REQUEST-----\n{text}-----END CERTIFICATE REQUEST-----\n")
                granted += 1
        self.assertLess(granted, 100)
