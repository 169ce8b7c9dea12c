"""An error that stays in OpenSSL's queue would fail the next connection that waits for the rest of a record."""

from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import crypto
from OpenSSL._util import lib
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.net.tls.chains import INTERMEDIATE, SERVER, identity, with_wrong_signature
from tests.sources import modules
from txconsul.net.tls.chains import current_store, verified_chain


@slow
class ErrorQueueTests(SynchronousTestCase):
    def test_wrongSignature(self):
        """The refusal of a certificate leaves no error behind."""
        der = with_wrong_signature(SERVER[0]).public_bytes(Encoding.DER)
        store = current_store(identity(SERVER, INTERMEDIATE).trusted)
        self.assertIn("signature", str(self.assertRaises(ValueError, verified_chain, [der], store)))
        self.assertEqual(lib.ERR_peek_error(), 0)

    def test_onePlace(self):
        """Only C{build_chain} verifies outside a handshake, apart from a command that has no connections."""
        call = f"{crypto.X509StoreContext.__name__}("
        users = {name for name, path in modules().items() if name.startswith("txconsul.") and call in path.read_text()}
        self.assertEqual(users, {"txconsul.net.tls.chains", "txconsul.cli.commands.tls.certificates"})
