"""The files of the authorities that the system trusts."""

import os
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import CA, certificate_pem
from txconsul.system import authorities


class AuthoritiesTests(SynchronousTestCase):
    def test_userDecides(self) -> None:
        """The system's file is not trusted if the user has named other authorities."""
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
        """If the user's places have no authority, none is trusted: a library must not use its own list instead."""
        with patch.dict(os.environ, SSL_CERT_FILE="none", SSL_CERT_DIR="none"):
            self.assertEqual(authorities.system_authorities(), b"")
