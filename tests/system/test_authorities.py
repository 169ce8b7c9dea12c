"""The files of the authorities that the system trusts."""

import os
import re
import ssl
from pathlib import Path
from unittest.mock import Mock, patch

from OpenSSL import crypto
from twisted.internet.ssl import CertificateOptions
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.net.tls.issued import CA, STRANGER, certificate_pem
from tests.sources import modules
from txconsul.net.tls.system_trust import SystemTrustRoot
from txconsul.system import authorities


class AuthoritiesTests(SynchronousTestCase):
    def distribution(self, content):
        """Give the system this file and no variables, and Python's OpenSSL a list of its own, as conda does."""
        (file := Path(self.mktemp())).write_bytes(content)
        (own := Path(self.mktemp())).write_bytes(certificate_pem(STRANGER[0]))
        self.patch(authorities, "_FILES", ("none", str(file)))
        self.patch(authorities, "_DIRECTORY", "none")
        self.patch(ssl, "get_default_verify_paths", lambda: Mock(openssl_cafile=str(own), openssl_capath="none"))
        self.enterContext(patch.dict(os.environ, SSL_CERT_FILE="", SSL_CERT_DIR=""))

    def test_distribution(self):
        """Only the distribution's authorities count, as one file and in a context."""
        self.distribution(pem := certificate_pem(CA[0]))
        authorities.trust_system(context := ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self.assertEqual(context.get_ca_certs(binary_form=True), [ssl.PEM_cert_to_DER_cert(pem.decode())])
        self.assertEqual(authorities.system_authorities().strip(), pem.strip())

    def test_withoutDistribution(self):
        """Python's authorities count if the system has no file."""
        self.distribution(b"")
        self.patch(authorities, "_FILES", ("none",))
        self.assertEqual(authorities.system_authorities().strip(), certificate_pem(STRANGER[0]).strip())

    def test_variables(self):
        """The variables of OpenSSL replace the distribution's paths."""
        with patch.dict(os.environ, SSL_CERT_FILE="a", SSL_CERT_DIR="b:c"):
            self.assertEqual(authorities.authority_paths(), ("a", ["b", "c"]))

    def directory(self, **files):
        """Return a new directory with these files, a damaged certificate, a folder and a broken link."""
        (directory := Path(self.mktemp()).absolute() / "certs" / "folder").mkdir(parents=True)
        files["damaged"] = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
        for name, content in files.items():
            (directory.parent / name).write_bytes(content)
        (directory.parent / "broken").symlink_to("none")
        return directory.parent

    def test_anyName(self):
        """A file of a directory counts under any name and as people save it, for both libraries."""
        self.distribution(b"")
        pem = certificate_pem(CA[0])
        for name, content in ("company.crt", pem), ("00000000.0", pem), ("windows", pem.decode().encode("utf-16")):
            os.environ["SSL_CERT_DIR"] = f"none{os.pathsep}{self.directory(**{name: content})}"
            authorities.trust_system(context := ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
            self.assertEqual(context.get_ca_certs(binary_form=True), [ssl.PEM_cert_to_DER_cert(pem.decode())])
            other = CertificateOptions(trustRoot=SystemTrustRoot()).getContext()
            store = other.get_cert_store()
            crypto.X509StoreContext(store, crypto.load_certificate(crypto.FILETYPE_PEM, pem)).verify_certificate()

    def test_distributionsDirectory(self):
        """Of the distribution's directory, only a file that its tools do not know is read."""
        known, added = certificate_pem(STRANGER[0]), certificate_pem(CA[0])
        directory = self.directory(known=known, bundle=known, added=added)
        (directory / "damaged").unlink()
        (directory / "0123abcd.0").symlink_to("known")
        self.patch(authorities, "_FILES", (str(directory / "bundle"),))
        self.patch(authorities, "_DIRECTORY", str(directory))
        self.assertEqual(authorities.AuthorityPaths("none", [str(directory)]).other_certificates(), [added])

    @slow
    def test_onePlace(self):
        """No other module asks a library for its own idea of the system's authorities."""
        defaults = re.compile(r"load_default_certs|create_default_context|default_verify|platformTrust|ForHTTPS\(\)")
        found = [name for name, path in modules().items() if defaults.search(path.read_text())]
        self.assertEqual(found, ["txconsul.system.authorities"])

    def test_damaged(self) -> None:
        """A damaged certificate in the system's directory is left out, and the others stay."""
        (directory := Path(self.mktemp())).mkdir(parents=True)
        (directory / "good").write_bytes(certificate_pem(CA[0]))
        (directory / "damaged").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
        with patch.dict(os.environ, SSL_CERT_FILE="none", SSL_CERT_DIR=str(directory)):
            self.assertEqual(authorities.system_authorities().strip(), certificate_pem(CA[0]).strip())

    def test_noneNamed(self) -> None:
        """
        C{system_authorities} returns no certificates if C{SSL_CERT_FILE} and C{SSL_CERT_DIR} name paths that do not
        exist.
        """
        with patch.dict(os.environ, SSL_CERT_FILE="none", SSL_CERT_DIR="none"):
            self.assertEqual(authorities.system_authorities(), b"")
