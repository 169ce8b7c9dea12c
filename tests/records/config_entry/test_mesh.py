"""The validation of the C{mesh} entry."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import InvalidRequest
from txconsul.records.config_entry.mesh import MeshConfigEntry, MeshDirectionalTLSConfig, MeshTLSConfig
from txconsul.records.newer_settings import newer_settings


def entry(**outgoing):
    """An entry with these TLS settings for outgoing connections."""
    return MeshConfigEntry(tls=MeshTLSConfig(outgoing=MeshDirectionalTLSConfig(**outgoing)))


class CurveTests(SynchronousTestCase):
    """C{ECDHCurves}."""

    def test_refused(self):
        """Unknown curves are refused, and those that do not fit the versions."""
        for settings, error in (
            ({"ecdh_curves": ("X25519", "P-123")}, "no matching ECDH curve found for 'P-123'"),
            ({"ecdh_curves": ("X25519",), "tls_min_version": "TLSv1_1"}, "ECDHCurves need TLS 1.2 or later"),
            ({"ecdh_curves": ("X25519MLKEM768",), "tls_max_version": "TLSv1_2"}, "X25519MLKEM768 needs TLS 1.3"),
        ):
            refusal = self.assertRaises(InvalidRequest, entry(**settings).validate)
            self.assertIn(f"error in outgoing TLS configuration: {error}", str(refusal))

    def test_olderServers(self):
        """
        L{newer_settings} reports C{ECDHCurves} as a setting that needs upgraded servers only if the list is not empty.
        """
        self.assertEqual([*newer_settings(entry(ecdh_curves=("P-256",)))], ["TLS.Outgoing.ECDHCurves"])
        self.assertEqual([*newer_settings(entry(ecdh_curves=()))], [])
