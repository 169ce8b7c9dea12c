"""Lookups with methods that some servers do not have."""

from ipaddress import ip_address
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.dns.catalog_lookups import Lookups, MissingMethods
from txconsul.errors import NoLeader


class MissingMethodTests(SynchronousTestCase):
    def test_otherError(self):
        """
        A reverse lookup that fails with L{NoLeader} makes no further reads, unlike one at servers that lack the method.
        """
        reader = Mock(missing=MissingMethods(lambda: 0.0), read=Mock(side_effect=NoLeader()))
        self.failureResultOf(Lookups(reader, "").name_of(ip_address("10.0.0.1")), NoLeader)
        reader.read.assert_called_once()
