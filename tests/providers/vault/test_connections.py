"""Which connections to Vault are used again."""

from typing import Any
from unittest.mock import Mock
from urllib.parse import urlsplit

from twisted.internet.defer import Deferred, DeferredList
from twisted.trial.unittest import SynchronousTestCase

from tests.providers.vault.mock_vault import ROOT_TOKEN, MockVault, refusing
from txconsul.providers.vault.client import PAUSE_SECONDS, REQUEST_SECONDS, VaultClient
from txconsul.providers.vault.settings import read_settings
from txconsul.testing import MemoryCluster

VAULT = {"Address": "http://vault:8200", "Token": ROOT_TOKEN, "RootPKIPath": "root", "IntermediatePKIPath": "dc1"}


class ConnectionTests(SynchronousTestCase):
    """A client that has three unused connections."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(0)
        self.vault = MockVault(self.cluster.wire.host("vault", "10.200.0.1"), self.cluster.clock.seconds)
        context = Mock(network=self.cluster.client, environment={})
        self.client = VaultClient(read_settings(VAULT, True, {}).connection, context)
        self.enterContext(self.client.keeping_connections())
        self.cluster.result(DeferredList([self.request() for _ in range(3)]))

    def request(self, path: str = "auth/token/lookup-self") -> Deferred[Any]:
        """Send a request. Its result is the body or the text of its error."""
        sent = Deferred.fromCoroutine(self.client.request("GET", path, namespace="", token=ROOT_TOKEN))
        return sent.addErrback(lambda reason: reason.getErrorMessage())

    def has_new_connection(self) -> bool:
        """Return whether the next request opens a connection."""
        before = self.vault.connections
        self.assertIsInstance(self.cluster.result(self.request()), bytes)
        return self.vault.connections > before

    def test_serverError(self) -> None:
        """After a server error, no earlier connection is used."""
        for status in (500, 502, 503):
            self.vault.before = refusing("fails", status, "no")
            self.cluster.result(self.request("fails"))
            self.assertTrue(self.has_new_connection(), status)

    def test_overlapping(self) -> None:
        """A connection that was in use while another request got a server error is not used again."""
        self.vault.before = refusing("fails", 503, "Vault is sealed")
        self.vault.delay = lambda request: 0 if request.path == "fails" else 1
        self.cluster.result(DeferredList([self.request(), self.request("fails")]))
        self.assertTrue(self.has_new_connection())

    def test_noResponse(self) -> None:
        """After a request without a response, no earlier connection is used."""
        self.vault.delay = lambda request: 2 * REQUEST_SECONDS * (request.path == "hangs")
        self.cluster.result(self.request("hangs"))
        self.cluster.advance(PAUSE_SECONDS)
        self.assertTrue(self.has_new_connection())

    def test_refusal(self) -> None:
        """A refused request says nothing about the node, so the connections stay."""
        for status in (400, 403, 404, 429):
            self.vault.before = refusing("fails", status, "no")
            self.cluster.result(self.request("fails"))
            self.assertFalse(self.has_new_connection(), status)


class RedirectTests(SynchronousTestCase):
    def test_mayFollow(self) -> None:
        """The token follows a redirect only with the same scheme, and never from a Unix socket into the network."""
        for address, before, after, follows in (
            ("https://vault", "https://vault", "https://active", True),
            ("https://vault", "https://vault", "http://active", False),
            ("unix:///run/vault", "http://localhost", "http://active", False),
        ):
            client = VaultClient(read_settings({**VAULT, "Address": address}, True, {}).connection, Mock())
            self.assertIs(client._may_follow(urlsplit(before), urlsplit(after)), follows, after)
