"""Which certificate a gateway presents for its hosts."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.envoy.proxies import service_queries
from txconsul.features.envoy.proxies.service_queries import KEPT_BY_ENVOY, host_certificate

FORMER, PRESENT = ("old.example",), ("new.example",)


class HostCertificateTests(SynchronousTestCase):
    """The gateway has a certificate for its former hosts."""

    def chosen(self, hosts, issued):
        """@param issued: what is known of the certificate for the present hosts."""
        by_hosts = {FORMER: "former", hosts: issued}
        self.patch(service_queries, "leaf_certificate", lambda queries, name, hosts, secret: by_hosts[hosts])
        queries = Mock()
        queries.sources.leaves.last_dns_names.return_value = FORMER
        return host_certificate(queries, "gateway", hosts, "secret", "mesh")

    def test_noHosts(self):
        """L{host_certificate} returns C{None} for a gateway without hosts."""
        self.assertIsNone(self.chosen((), "without hosts"))

    def test_signed(self):
        """L{host_certificate} returns the certificate for the gateway's current hosts once that is signed."""
        self.assertEqual(self.chosen(PRESENT, "present"), "present")

    def test_unsigned(self):
        """
        L{host_certificate} returns the certificate for the former hosts while none is signed for the current ones, also
        for an Envoy that has reconnected.
        """
        self.assertEqual([self.chosen(PRESENT, issued) for issued in (None, KEPT_BY_ENVOY)], ["former"] * 2)
