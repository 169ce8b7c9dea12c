"""Terminating gateways: refused entries. The texts are Consul's."""

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem


class TerminatingGatewayTests(SynchronousTestCase):
    """C{terminating-gateway}, and the kind that users cannot write."""

    def test_refused(self) -> None:
        """Services are unique, and a client certificate needs its key and a CA."""
        files = 'Service "a" must have a CertFile, CAFile, and KeyFile specified for TLS origination'
        for services, text in (
            ([{}], "Service name cannot be blank."),
            ([{"Name": "a"}, {"Name": "a"}], 'Service "a" was specified more than once within a namespace'),
            ([{"Name": "a", "CertFile": "c", "KeyFile": "k"}], files),
            ([{"Name": "a", "CAFile": "ca", "KeyFile": "k"}], files),
            ([{"Name": "a", "CAFile": "ca"}, {"Name": "*"}], ""),
            ([{"Name": "a", "CAFile": "ca", "CertFile": "c", "KeyFile": "k"}], ""),
        ):
            self.assertEqual(problem("terminating-gateway", Services=services), text)

    def test_samenessGroup(self) -> None:
        """Sameness groups are only in the Enterprise edition."""
        self.assertEqual(problem("sameness-group"), "sameness-groups are an enterprise-only feature")
