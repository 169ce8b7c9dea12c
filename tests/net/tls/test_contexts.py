"""TLS for listeners: its files, its errors, and a conversation."""

import os
import warnings
from typing import Any

from cryptography.hazmat.primitives import serialization
from OpenSSL import SSL
from twisted.internet import reactor
from twisted.internet.protocol import Factory
from twisted.internet.ssl import Certificate, CertificateOptions, PrivateCertificate, trustRootFromCertificates
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import TestCase

from tests.net.tls.issued import (
    CA,
    CLIENT,
    SERVER,
    STRANGER,
    Files,
    as_older_java,
    certificate_pem,
    is_readable,
    key_pem,
)
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory
from txconsul.net.tls.certificates import TLSUnusable, certificates, pair
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import CIPHER_SUITES, server_options, wrap
from txconsul.testing.contracts.streams import Collector


class OptionTests(Files):
    """TLS options from the configuration, and the errors for invalid ones."""

    def refused(self, **options: Any) -> str:
        with self.assertRaises(TLSUnusable) as raised:
            self.made(**options)
        return str(raised.exception)

    def test_usable(self) -> None:
        """
        Options are built from PEM files for several spellings of the minimum TLS version and for all known cipher
        suites.
        """
        for version in ("", "TLSv1_2", "TLSv1_3", "tls12"):
            self.made(min_version=version)
        self.made(cipher_suites=list(CIPHER_SUITES))

    def test_nothingDeprecated(self) -> None:
        """pyOpenSSL gets no objects that it deprecates, for a server or a client."""
        chain = certificate_pem(SERVER[0]) + certificate_pem(CA[0])
        with warnings.catch_warnings(action="error", category=DeprecationWarning):
            own = pair(chain, key_pem(SERVER[1]))._replace(trusted=certificates(certificate_pem(CA[0])))
            server_options(own, verify_incoming=True)
            ClientTLS(own)

    def test_files(self) -> None:
        """A file that is missing or not what it should be is named, with the reason."""
        self.assertIn("both cert_file and key_file", self.refused(key_file=""))
        self.assertEqual(self.refused(cert_file="none.pem"), "cert_file none.pem: No such file or directory")
        self.assertEqual(self.refused(key_file="none.pem"), "key_file none.pem: No such file or directory")
        text = self.write(b"text")
        self.assertEqual(self.refused(cert_file=text), f"cert_file {text}: no PEM certificate in it")
        self.assertIn(f"key_file {text}: no usable PEM private key in it", self.refused(key_file=text))
        damaged = self.write(b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
        self.assertIn(f"cert_file {damaged}: a certificate is damaged", self.refused(cert_file=damaged))

    def test_olderJava(self) -> None:
        """The error for an own certificate that only OpenSSL can parse names the library that refuses it."""
        if is_readable(pem := as_older_java(SERVER[0])):
            self.skipTest("this release of cryptography reads the certificates of older Java")
        self.assertRegex(self.refused(cert_file=self.write(pem)), "the package cryptography .* refuses the encoding")

    def test_encryptedKey(self) -> None:
        """An encrypted key is refused, without a prompt for its passphrase."""
        encrypted = self.write(
            SERVER[1].private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.BestAvailableEncryption(b"secret"),
            )
        )
        self.assertIn(f"key_file {encrypted}: no usable PEM private key", self.refused(key_file=encrypted))

    def test_keyOfAnother(self) -> None:
        """A key that is not the certificate's is refused."""
        self.assertIn("do not go together", self.refused(key_file=self.write(key_pem(CLIENT[1]))))

    def test_names(self) -> None:
        """
        An unknown TLS version or cipher suite is refused by name, and the error for a version lists the known ones.
        """
        self.assertIn("'TLSv9' is unknown; known are TLS_AUTO, TLSv1_0", self.refused(min_version="TLSv9"))
        self.assertIn("unknown RC4", self.refused(cipher_suites=["RC4"]))

    def test_authorities(self) -> None:
        """C{verify_incoming} needs an authority, from a file or a directory."""
        self.assertIn("verify_incoming is set", self.refused(verify_incoming=True))
        self.assertEqual(self.refused(verify_incoming=True, ca_path="none"), "ca_path none: No such file or directory")
        directory = self.mktemp()
        os.makedirs(directory)
        with open(os.path.join(directory, "ca.pem"), "wb") as file:
            file.write(certificate_pem(CA[0]))
        self.made(verify_incoming=True, ca_path=directory)

    def test_subdirectory(self) -> None:
        """A directory within C{ca_path} is skipped, such as the one that Kubernetes puts into a mounted secret."""
        directory = self.mktemp()
        os.makedirs(os.path.join(directory, "..data"))
        with open(os.path.join(directory, "ca.pem"), "wb") as file:
            file.write(certificate_pem(CA[0]))
        self.made(verify_incoming=True, ca_path=directory)


class ConversationTests(Files, TestCase):
    """HTTPS over the default network."""

    async def ask(self, client: Any, **options: Any) -> Any:
        """Send one request for a large answer, and return the received data."""
        network = DirectNetwork(reactor)
        factory = HTTPFactory(lambda request: HTTPResponse(200, b"", b"a" * 1_000_000), network.clock)
        wrapped = wrap(self.made(**options), factory, network.clock)
        port = await network.listen("tcp:0:interface=127.0.0.1", wrapped)
        self.addCleanup(port.stopListening)
        protocol = await network.connect(
            f"tcp:127.0.0.1:{port.getHost().port}",
            TLSMemoryBIOFactory(client, True, Factory.forProtocol(Collector), network.clock),
        )
        inner = protocol.wrappedProtocol
        inner.transport.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        data = await inner.ended
        await factory.stop(5.0)
        return data

    def client(self, certificate: Any = None, **options: Any) -> CertificateOptions:
        if certificate is not None:
            loaded = PrivateCertificate.loadPEM(key_pem(certificate[1]) + certificate_pem(certificate[0]))
            options["privateKey"] = loaded.privateKey.original
            options["certificate"] = loaded.original
        return CertificateOptions(
            trustRoot=trustRootFromCertificates([Certificate.loadPEM(certificate_pem(CA[0]))]), **options
        )

    async def test_answer(self) -> None:
        """A client gets its answer whole."""
        data = await self.ask(self.client())
        self.assertTrue(data.startswith(b"HTTP/1.1 200 OK\r\n"))
        self.assertEqual(len(data.partition(b"\r\n\r\n")[2]), 1_000_000)

    async def test_verifyIncoming(self) -> None:
        """With C{verify_incoming}, only clients with a certificate of the authority are served."""
        options = {"verify_incoming": True, "ca_file": self.write(certificate_pem(CA[0]))}
        data = await self.ask(self.client(CLIENT), **options)
        self.assertTrue(data.startswith(b"HTTP/1.1 200 OK\r\n"))
        for other in (None, STRANGER):
            data = await self.ask(self.client(other), **options)
            self.assertEqual(data, b"")
        self.flushLoggedErrors(SSL.Error)

    def test_handshakeTimeout(self) -> None:
        """A client that sends nothing is disconnected after C{handshake_seconds_max}, and not before."""
        clock = Clock()
        factory = HTTPFactory(lambda request: HTTPResponse(200), clock, handshake_seconds_max=5.0)
        wrapped = wrap(self.made(), factory, clock)
        protocol: Any = wrapped.buildProtocol(None)
        transport = StringTransport()
        protocol.makeConnection(transport)
        clock.pump([1] * 4)
        self.assertFalse(transport.disconnected)
        clock.pump([1] * 2)
        self.assertTrue(transport.disconnected)
