"""C{ECDHCurves} of the C{mesh} entry, with real Envoys."""

from tests import long_search
from tests.mesh.harness import MeshTestCase, examples


@long_search
class CurveTests(MeshTestCase):
    """C{web} calls C{db}."""

    def test_curves(self):
        """
        Two sidecars connect with an elliptic curve that the C{mesh} entry allows in both directions, and do not connect
        if there is none. The manual's example and the default of TLS 1.3 both give C{X25519MLKEM768}.
        """
        self.cluster.write(*examples("certificates.md", "Curves").entries())
        db = self.cluster.service("db")
        web = self.cluster.service("web", upstreams=["db"])
        self.cluster.allow("web", "db")

        def curves():
            """Those of one new connection."""
            before = db.envoy.stats(r"^listener\..*\.ssl\.curves\.")
            if not web.upstreams["db"].send():
                return None
            after = db.envoy.stats(r"^listener\..*\.ssl\.curves\.")
            return {name.rpartition(".")[2] for name in after if after[name] != before.get(name, 0)}

        self.assertEventually(curves, {"X25519MLKEM768"})
        for incoming, outgoing, used in (
            ({"ECDHCurves": ["P-384", "X25519"]}, {"ECDHCurves": ["P-521", "P-384", "P-384"]}, {"P-384"}),
            ({"ECDHCurves": ["X25519"]}, {"ECDHCurves": ["P-384"]}, None),
            ({"TLSMinVersion": "TLSv1_3"}, {"TLSMinVersion": "TLSv1_3"}, {"X25519MLKEM768"}),
            ({"ECDHCurves": ["P-256"]}, {}, {"P-256"}),
        ):
            self.cluster.write(Kind="mesh", TLS={"Incoming": incoming, "Outgoing": outgoing})
            self.assertEventually(curves, used)
