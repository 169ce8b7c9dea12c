"""The files of the authorities that the system trusts."""

import os
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import CA, certificate_pem
from txconsul.system import authorities


class AuthoritiesTests(SynchronousTestCase):
    def test_userDecides(self) -> None:
        """
        C{extra_authorities_file} returns the system's bundle of CA certificates only if neither C{SSL_CERT_FILE} nor
        C{SSL_CERT_DIR} is set.
        """
        self.patch(authorities, "IS_LINUX", False)
        self.patch(authorities, "BUNDLE", __file__)
        for variables, expected in (({}, __file__), ({"SSL_CERT_FILE": "a"}, None), ({"SSL_CERT_DIR": "a"}, None)):
            with patch.dict(os.environ, variables, clear=True):
                self.assertEqual(authorities.extra_authorities_file(), expected)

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
