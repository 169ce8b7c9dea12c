"""A client's TLS files change while it runs."""

import os
import tempfile
import threading
from pathlib import Path

from twisted.internet import reactor
from twisted.internet.ssl import PrivateCertificate
from twisted.trial.unittest import TestCase
from twisted.web.resource import Resource
from twisted.web.server import Site

from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.client import Client, Unreachable
from txconsul.net.http_client.tls_files import TLSFiles
from txconsul.net.reactor import ReactorNetwork


class _Caller(Resource):
    """Responds with the name in the client's certificate."""

    isLeaf = True

    def render_GET(self, request):
        return request.transport.getPeerCertificate().to_cryptography().subject.rfc4514_string().encode()


class ThreadTests(TestCase):
    """The client runs in its own thread, and makes a connection for each request."""

    network = None

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.ca_file, self.cert_file, self.key_file = (Path(folder.name, name) for name in ("ca", "cert", "key"))
        self.root = authority("root", ca=True)
        certificate, key = authority("agent.test", self.root)
        own = PrivateCertificate.loadPEM(certificate_pem(certificate) + key_pem(key))
        trusted = PrivateCertificate.loadPEM(certificate_pem(self.root[0]) + key_pem(self.root[1]))
        self.port = reactor.listenSSL(0, Site(_Caller(), timeout=None), own.options(trusted), interface="127.0.0.1")
        self.addCleanup(self.port.stopListening)
        self.ca_file.write_bytes(certificate_pem(self.root[0]))
        self.issue("first")

    def issue(self, name):
        """Write a new certificate and key for the client."""
        certificate, key = authority(name, self.root)
        self.cert_file.write_bytes(certificate_pem(certificate))
        self.key_file.write_bytes(key_pem(key))

    def client(self, **options):
        files = {"ca_file": self.ca_file, "client_cert": self.cert_file, "client_key": self.key_file} | options
        address, environment = f"https://127.0.0.1:{self.port.getHost().port}", {"CONSUL_TLS_SERVER_NAME": "agent.test"}
        client = Client(address, idle_max=0, network=self.network, environment=environment, **files)
        self.addCleanup(client.close)
        return client

    async def name(self, client):
        """Return the name that the server sees."""
        return (await client.request("GET", "/name")).text

    async def test_newAuthority(self):
        """A client works again when its CA file has the agent's new root."""
        self.ca_file.write_bytes(certificate_pem(authority("old root", ca=True)[0]))
        client = self.client()
        with self.assertRaises(Unreachable):
            await self.name(client)
        self.ca_file.write_bytes(certificate_pem(self.root[0]))
        self.assertEqual(await self.name(client), "CN=first")

    async def test_removedAuthority(self):
        """A root that was removed from the file is no longer trusted."""
        client = self.client()
        self.ca_file.write_bytes(certificate_pem(authority("another root", ca=True)[0]))
        with self.assertRaises(Unreachable):
            await self.name(client)

    async def test_newCertificate(self):
        """The client presents its renewed certificate, also after it has left the folder of a relative name."""
        self.addCleanup(os.chdir, before := os.getcwd())
        os.chdir(self.cert_file.parent)
        client = self.client(client_cert="cert", client_key="key")
        os.chdir(before)
        self.issue("second")
        self.assertEqual(await self.name(client), "CN=second")

    async def test_halfReplaced(self):
        """
        If the certificate file is replaced but the key file is not, the client keeps its old certificate and warns
        once.
        """
        client = self.client()
        self.cert_file.write_bytes(certificate_pem(authority("second", self.root)[0]))
        with self.assertLogs("txconsul.client", "WARNING") as logs:
            self.assertEqual([await self.name(client), await self.name(client)], ["CN=first"] * 2)
        self.assertEqual(len(logs.output), 1)

    async def test_notInReactor(self):
        """The files are not examined in the reactor's thread."""
        threads, refresh = [], TLSFiles.refresh
        self.patch(TLSFiles, "refresh", lambda files: threads.append(threading.current_thread()) or refresh(files))
        await self.name(self.client())
        self.assertEqual([thread is threading.current_thread() for thread in threads], [False])


class ReactorTests(ThreadTests):
    """The client runs in the reactor."""

    network = ReactorNetwork(reactor)
