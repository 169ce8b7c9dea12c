"""The certificates of agents lead to earlier roots, which their clients may have in a file."""

from twisted.internet.defer import Deferred

from simulation.years.proxies import verification_error
from tests.connect.making import NOW, TRUST, request
from tests.leader.mesh.two_authorities import TwoAuthoritiesTestCase
from txconsul.connect.ca.root_records import EARLIER_ROOTS_MAX
from txconsul.connect.ca.signing import CROSS_SIGNED_SECONDS
from txconsul.connect.ca.spiffe import AgentID, ServerID, ServiceID
from txconsul.language.pem import certificates_in
from txconsul.leader.mesh.leaf_signing import CHAIN_MAX
from txconsul.records.codec.json import to_json
from txconsul.records.mesh.ca import CAConfiguration, CARequest, CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest


class EarlierRootsTests(TwoAuthoritiesTestCase):
    """@ivar history: the primary's roots, the oldest first."""

    def setUp(self):
        super().setUp()
        self.history = [self.first._state.active_root()]

    def replace_key(self, times=1):
        for _ in range(times):
            self.successResultOf(self.first.replace_key())
            self.history.append(self.first._state.active_root())

    def change_key_size(self, bits, **fields):
        configuration = CAConfiguration(provider="consul", config={"PrivateKeyBits": bits}, **fields)
        self.successResultOf(self.primary.call("ConnectCA.ConfigurationSet", CARequest(config=configuration)))
        self.history.append(self.first._state.active_root())

    def chain(self, kind=AgentID, datacenter="dc1"):
        self.pass_time(1)
        served = self.primary if datacenter == "dc1" else self.served
        signed = served.call("ConnectCA.Sign", CASignRequest(csr=request(kind(TRUST, datacenter, "a"))))
        return self.successResultOf(signed).cert_pem

    def accepted(self, chain):
        """Return for each root of the history whether a client that trusts only it accepts a chain."""
        now = NOW + self.primary.clock.seconds() + self.ahead["dc1"]
        return [not verification_error(chain, [root.root_cert], now) for root in self.history]

    def test_agent(self):
        """A client with any earlier root accepts the certificate of an agent."""
        self.replace_key(2)
        self.change_key_size(384)
        self.assertEqual(self.accepted(self.chain()), [True] * 4)

    def test_server(self):
        """A client with any earlier root accepts the certificate that a server makes for itself."""
        self.replace_key(2)
        chain, _ = self.successResultOf(Deferred.fromCoroutine(self.first.vouch(ServerID(TRUST, "dc1"), "server")))
        self.assertEqual(self.accepted(chain), [True] * 3)

    def test_secondary(self):
        """An agent of a secondary datacenter gets the same way to earlier roots."""
        self.authority.startService()
        self.replace_key(2)
        self.assertEqual(self.accepted(self.chain(datacenter="dc2")), [True] * 3)

    def test_service(self):
        """The certificate of a service leads only to the active root and its predecessor."""
        self.replace_key(2)
        self.assertEqual(self.accepted(self.chain(ServiceID)), [False, True, True])

    def test_lockout(self):
        """After a lockout the first root still verifies an agent, but proxies get no certificate of an earlier key."""
        self.replace_key(2)
        self.successResultOf(self.first.distrust(self.history[-1].id, 1))
        self.assertEqual(self.accepted(self.chain()), [True] * 3)
        (root,) = self.roots(self.primary).roots
        self.assertEqual(len(root.intermediate_certs), 1)
        self.assertNotIn("EarlierCerts", to_json(CARoot)(root))

    def test_limits(self):
        """The oldest roots are left out of a long history, so that no chain is too long, also in a secondary."""
        self.replace_key(EARLIER_ROOTS_MAX + 2)
        self.authority.startService()
        self.assertEqual(self.accepted(self.chain())[:2], [False, True])
        self.assertEqual(len(self.history[-1].earlier_certs), EARLIER_ROOTS_MAX)
        self.assertEqual(len(certificates_in(self.chain(datacenter="dc2"))), CHAIN_MAX)

    def test_inactiveRoots(self):
        """Only the active root keeps the certificates of earlier ones, since all agents get the whole list."""
        self.replace_key(3)
        self.assertEqual([root.active for root in self.roots(self.primary).roots if root.earlier_certs], [True])

    def test_expired(self):
        """A chain ends before a cross-signed certificate that has expired."""
        self.replace_key()
        self.change_key_size(384)
        self.replace_key()
        self.assertEqual(len(certificates_in(self.chain())), 4)
        self.ahead["dc1"] = CROSS_SIGNED_SECONDS + 60
        self.assertEqual(len(certificates_in(self.chain())), 2)

    def test_withoutCrossSigning(self):
        """A root that was not cross-signed leads to no root before it."""
        self.replace_key(2)
        self.change_key_size(384, force_without_cross_signing=True)
        self.replace_key()
        self.assertEqual(len(certificates_in(self.chain())), 2)
