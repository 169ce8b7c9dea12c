"""When the system's authorities are read, and by which thread."""

import os
from pathlib import Path
from queue import SimpleQueue
from threading import current_thread
from unittest.mock import Mock, patch

from OpenSSL import crypto
from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import CA, STRANGER, certificate_pem
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial, factory_for
from txconsul.net.endpoints import http_agent
from txconsul.net.tls import system_trust
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.system_trust import SYSTEM_AUTHORITIES


class ClockWithThreads(Clock):
    """A clock that keeps the calls of other threads until the test runs them."""

    def __init__(self):
        super().__init__()
        self._from_threads = SimpleQueue()

    def callFromThread(self, function, *arguments):
        self._from_threads.put((function, arguments))

    def run_call_from_thread(self):
        """Wait for a call of another thread, and run it."""
        function, arguments = self._from_threads.get(timeout=60)
        function(*arguments)


def trusts(tls, authority):
    """Return whether a client trusts an authority."""
    store = tls.creator(None).clientConnectionForTLS(None).get_context().get_cert_store()
    try:
        crypto.X509StoreContext(store, crypto.X509.from_cryptography(authority[0])).verify_certificate()
    except crypto.X509StoreContextError:
        return False
    return True


class SystemAuthoritiesTests(SynchronousTestCase):
    def setUp(self):
        self.directory = Path(self.mktemp())
        self.directory.mkdir(parents=True)
        (self.directory / "company").write_bytes(certificate_pem(CA[0]))
        self.enterContext(patch.dict(os.environ, SSL_CERT_FILE="none", SSL_CERT_DIR=str(self.directory)))
        self.patch(SYSTEM_AUTHORITIES, "_kept", None)
        self.readers = []
        load = system_trust._load
        self.patch(system_trust, "_load", lambda context: self.readers.append(current_thread()) or load(context))
        self.network = Mock(clock=ClockWithThreads())
        self.network.connect.side_effect = lambda *_: Deferred()

    def dial(self, verify=True):
        """Open a connection with TLS settings of its own."""
        target = DialTarget("localhost", 443, TLSOptions(OutgoingTLS(), verify=verify))
        return dial(self.network, target, factory_for(Protocol), 10)

    def test_thread(self):
        """One other thread reads the authorities for all connections."""
        self.dial()
        http_agent(self.network).request(b"GET", b"https://localhost/")
        self.network.clock.run_call_from_thread()
        self.dial()
        self.assertEqual(self.network.connect.call_count, 3)
        self.assertEqual(len(self.readers), 1)
        self.assertIsNot(self.readers[0], current_thread())

    def test_cancelled(self):
        """A connection that is cancelled during the reading is not opened, but the others are."""
        cancelled = self.dial()
        self.dial()
        cancelled.cancel()
        self.failureResultOf(cancelled, CancelledError)
        self.network.clock.run_call_from_thread()
        self.assertEqual(self.network.connect.call_count, 1)

    def test_simulation(self):
        """A clock without threads does not wait."""
        self.assertEqual(self.successResultOf(SYSTEM_AUTHORITIES.after_reading(Clock(), lambda: succeed(1))), 1)

    def test_unused(self):
        """Neither a connection without verification nor a reload reads authorities that were never needed."""
        self.dial(verify=False)
        SYSTEM_AUTHORITIES.reload()
        self.assertEqual((self.network.connect.call_count, self.readers), (1, []))

    def test_newFile(self):
        """A new context trusts an authority that was added to the directory."""
        self.assertFalse(trusts(ClientTLS(), STRANGER))
        (self.directory / "new").write_bytes(certificate_pem(STRANGER[0]))
        os.utime(self.directory, (1, 1))  # the file system's clock may be coarse
        self.assertTrue(trusts(ClientTLS(), STRANGER))

    def test_reload(self):
        """After a reload, new contexts have the new content of a file, and old contexts still work."""
        old = ClientTLS()
        (self.directory / "company").write_bytes(certificate_pem(STRANGER[0]))
        SYSTEM_AUTHORITIES.reload()
        new = ClientTLS()
        self.assertEqual([trusts(old, CA), trusts(new, CA), trusts(new, STRANGER)], [True, False, True])

    def test_fixedTime(self):
        """The fixed time of one client does not apply to others."""
        self.assertFalse(trusts(ClientTLS(now=1), CA))
        self.assertTrue(trusts(ClientTLS(), CA))

    def test_withoutSharing(self):
        """A context reads the authorities itself if pyOpenSSL cannot share a store."""
        self.patch(system_trust, "_share_store", lambda source, context: False)
        self.assertTrue(trusts(ClientTLS(), CA))
