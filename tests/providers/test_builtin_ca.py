"""The servers' own authority."""

from collections.abc import Coroutine
from random import Random
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests import vectors
from tests.connect.making import CLUSTER, NOW, TRUST, authority, key, request
from tests.state.driving import Driven
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.leaf_signing_requests import read_leaf_subject
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import InvalidRequest
from txconsul.interfaces import ICAProvider
from txconsul.providers.builtin_ca import BuiltinCA
from txconsul.records.codec.gomsgpack import decode
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARequest
from txconsul.storage.disk_thread import Inline


class BuiltinTests(SynchronousTestCase):
    """L{BuiltinCA}, with a state that it changes."""

    def setUp(self) -> None:
        """A state without a CA."""
        self.driven = Driven()
        self.changes: list[str] = []

    def make(self, **config: Any) -> BuiltinCA:
        """Return a CA with this configuration."""
        return BuiltinCA(
            CAConfiguration(cluster_id=CLUSTER, provider="consul", config=config),
            lambda: self.driven.store.tables.ca_builtin.rows,
            self.change,
            Inline(),
            Random(1).randbytes,
            lambda: NOW,
        )

    def change(self, request: CARequest) -> Deferred[Any]:
        """Commit the change immediately."""
        self.changes.append(request.op)
        return succeed(self.driven.apply(Command.CONNECT_CA, request))

    def got(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Return the immediate result."""
        return self.successResultOf(Deferred.fromCoroutine(work))

    def leaf(self, provider: BuiltinCA) -> x509.Certificate:
        """A certificate of its making."""
        wanted = read_leaf_subject(request(ServiceID(TRUST, "dc1", "web")), "dc1", "consul", TRUST)
        return read_certificate(self.got(provider.sign(wanted.request, wanted.names)))

    def test_provides(self) -> None:
        """The class provides ICAProvider."""
        self.assertTrue(verifyObject(ICAProvider, self.make()))

    def test_begins(self) -> None:
        """The root is created once, with the same commands as Consul's. Another instance uses it."""
        pem = self.got(self.make().root())
        self.assertEqual(self.changes, ["set-provider-state", "increment-provider-serial", "set-provider-state"])
        again = self.make(LeafCertTTL="2h")
        self.assertEqual((self.got(again.root()), len(self.changes)), (pem, 3))
        made = self.leaf(again)
        made.verify_directly_issued_by(read_certificate(pem))
        self.assertEqual((made.not_valid_after_utc - made.not_valid_before_utc).seconds, 7200)

    def test_serials(self) -> None:
        """All certificates have different serial numbers."""
        provider = self.make()
        numbers = [read_certificate(self.got(provider.root())).serial_number]
        numbers += [self.leaf(provider).serial_number for _ in range(3)]
        self.assertEqual(len(set(numbers)), 4)

    def test_vouches(self) -> None:
        """
        C{vouch} issues certificates for a given key under the root, with different serial numbers and without changing
        the state.
        """
        provider = self.make()
        root = read_certificate(self.got(provider.root()))
        before = list(self.changes)
        names = x509.SubjectAlternativeName([x509.DNSName("server")])
        made = [read_certificate(self.got(provider.vouch(key(5).public_key(), names))) for _ in range(2)]
        self.assertEqual((self.changes, made[0].public_key()), (before, key(5).public_key()))
        self.assertNotEqual(made[0].serial_number, made[1].serial_number)
        for one in made:
            one.verify_directly_issued_by(root)

    def test_otherKeys(self) -> None:
        """
        A CA with another key size has another root, which the old CA can cross-sign. After C{forget}, the old CA's
        state is deleted and it can no longer cross-sign.
        """
        old, new = self.make(), self.make(PrivateKeyBits=384)
        before, after = (read_certificate(self.got(one.root())) for one in (old, new))
        self.assertNotEqual(before, after)
        read_certificate(self.got(old.cross_sign(after))).verify_directly_issued_by(before)
        self.got(old.forget())
        self.assertEqual(len(self.driven.store.tables.ca_builtin.rows), 1)
        self.failureResultOf(Deferred.fromCoroutine(old.cross_sign(after)), InvalidRequest)

    def test_givenKey(self) -> None:
        """
        The CA uses a configured private key and root certificate, and refuses a key that is malformed or does not match
        the certificate.
        """
        signer, certificate = authority(3)
        pem = signer.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        own = self.make(PrivateKey=pem)
        self.assertEqual(read_certificate(self.got(own.root())).public_key(), signer.public_key())
        given = certificate.public_bytes(Encoding.PEM).decode()
        self.assertEqual(self.got(self.make(PrivateKey=pem, RootCert=given).root()), given)
        other = key(4).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        for wrong in (self.make(PrivateKey=other, RootCert=given), self.make(PrivateKey="soon")):
            self.failureResultOf(Deferred.fromCoroutine(wrong.root()), InvalidRequest)

    def test_capturedState(self) -> None:
        """The built-in CA finds the CA state of a real server by its ID, and signs with its key."""
        for vector in vectors.load("snapshot_records_captured"):
            data = vectors.data(vector)
            if data[0] == Command.CONNECT_CA_PROVIDER_STATE:
                state = decode(CAConsulProviderState, data[1:])
                self.change(CARequest(op="set-provider-state", provider_state=state))
        provider = self.make(LeafCertTTL="72h", IntermediateCertTTL="8760h", RootCertTTL="87600h")
        self.assertEqual(self.got(provider.root()), state.root_cert)
        self.leaf(provider).verify_directly_issued_by(read_certificate(state.root_cert))
