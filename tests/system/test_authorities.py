"""The file of authorities outside Linux."""

import os
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import authorities


class AuthoritiesTests(SynchronousTestCase):
    def test_userDecides(self) -> None:
        """The system's file is not trusted if the user has named other authorities."""
        self.patch(authorities, "IS_LINUX", False)
        self.patch(authorities, "BUNDLE", __file__)
        for variables, expected in (({}, __file__), ({"SSL_CERT_FILE": "a"}, None), ({"SSL_CERT_DIR": "a"}, None)):
            with patch.dict(os.environ, variables, clear=True):
                self.assertEqual(authorities.extra_authorities_file(), expected)
