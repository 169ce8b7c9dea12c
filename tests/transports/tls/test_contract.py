"""The transport C{tls} passes the contract of all transports."""

from twisted.trial.unittest import TestCase

from tests import slow
from txconsul.testing import contracts
from txconsul.transports.tls.provider import TLSProvider


@slow
class TLSTransportTests(contracts.TransportContract, TestCase):
    links = ("lan", "rpc", "wan")
    bad_options = ({"max_connections": "0"}, {"send_plaintext": "true"})

    def make_provider(self) -> TLSProvider:
        return TLSProvider()
