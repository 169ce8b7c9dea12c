"""What operators do in a secured cluster with sites that only dial out."""

from random import Random

from twisted.internet.ssl import CertificateOptions, PrivateCertificate

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, use_cluster_time
from tests.agent.secure.leak_commands import LeakCommandTestCase
from tests.agent.secure.operated import secured
from tests.closed_sites import ClosedSitesTestCase
from tests.net.protocols import Side
from txconsul.agent.dial_out import control_core
from txconsul.agent.dial_out.messages import Hello, MessageReader, Welcome, encode_message
from txconsul.cli.commands.operator import rotate_gossip_key
from txconsul.configuration.own_files import DIAL_OUT_FILE
from txconsul.connect.ca.agents_authority import new_private_key, public_key_of, sign_agent
from txconsul.records.secure.cluster import SERVER
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte

ALL = ("dc1", "dc2", "dc3")
REHEARSAL = ("intention", "create", "-deny", "-dry-run", "web", "db")


@slow
class RememberingTests(ClosedSitesTestCase):
    def test_restartWithoutFlags(self):
        """A server that restarts without both settings still dials out, and finds the office at a new address."""
        shop = self.start_sites()["dc2-server1"]
        del shop.configuration["dial_out"], shop.configuration["retry_join_wan"]
        self.restart("dc1", "10.11")
        self.restart("dc2")
        self.wait_for_links("dc1", "dc2", seconds=120)

    def test_openSiteStoresNothing(self):
        """A server that has never dialed out gets no file for the setting."""
        self.assertNotIn(DIAL_OUT_FILE, self.federate(1)["server1"].files)


@slow
class ClosedPrimaryTests(ClosedSitesTestCase):
    def test_promotion(self):
        """A closed site is not ready for a promotion. If it is promoted all the same, it invites no datacenter."""
        cluster = self.start_sites()
        check = self.do("dc2", "GET", "txconsul/promotion").json()
        self.assertEqual((check["Ready"], check["Findings"][0]["Problem"]), (False, "dials-out"))
        self.kill("dc1")
        self.restart("dc2", primary_datacenter="dc2")
        cluster.advance(30)
        response = self.ask("dc2", "PUT", "invitation", {"Role": "datacenter", "Datacenter": "dc9"})
        self.assertIn("dc2 only dials out, so dc9 could not join it", response.text)


class OperatedSitesTestCase(LeakCommandTestCase):
    """The office dc1, and the closed sites dc2 and dc3. The operator is at the office."""

    def setUp(self):
        self.begin(datacenters=ALL, dial_out=ALL[1:])
        use_cluster_time(self, self.cluster)
        self.patch(rotate_gossip_key, "sleep", self.cluster.advance)
        self.wait(self.are_linked, 60)

    def are_linked(self):
        return all(
            self.ask(one, "PUT", f"/v1/kv/a?dc={dc}").status == 200 for one in self.cluster.servers for dc in ALL
        )

    def printed(self, *words, status=0):
        outcome = self.run_command(*words, status=status)
        return outcome.out.decode() + outcome.err

    def assertRootsAreKnown(self):
        """Each datacenter trusts just the present roots of the others, well before their hourly exchange."""
        trusts = {name: secured(self.leader(name)).trust for name in ALL}
        pairs = [(one, other) for one in ALL for other in ALL if one != other]
        self.wait(lambda: all(trusts[one].other_roots[other] == trusts[other].roots for one, other in pairs))
        self.wait(self.are_linked)

    def mesh_roots(self, datacenter):
        return {root["ID"] for root in self.get(self.leader(datacenter), "/v1/connect/ca/roots")["Roots"]}


@slow
class ConnectedSiteTests(OperatedSitesTestCase):
    def test_rotations(self):
        """New roots and gossip keys reach all sites, also from one closed site to the other."""
        keys = self.state("dc3").cluster.wan_keys
        self.assertIn("dc3 has the new root", self.printed("operator", "rotate-authority", "-distrust"))
        self.assertRootsAreKnown()
        self.printed("operator", "rotate-gossip-key")
        self.assertTrue({*keys}.isdisjoint(self.state("dc3").cluster.wan_keys))
        self.wait(self.are_linked)

    def test_replaceSecrets(self):
        """C{replace-secrets} replaces the tokens and the roots of closed sites."""
        before = self.secrets()
        self.replace_secrets()
        self.assertRootsAreKnown()
        self.wait(lambda: not before & self.secrets(), 60)

    def test_lockout(self):
        """The lockout drops the mesh's old root in closed sites."""
        self.wait(lambda: self.mesh_roots("dc3"))
        before = self.mesh_roots("dc3")
        self.printed("connect", "ca", *LOCK_OUT)
        self.assertEqual([before & self.mesh_roots(name) for name in ALL], [set()] * 3)

    def test_rehearsal(self):
        """A rehearsal in one closed site reads the record of calls at the office and in the other closed site."""
        self.agent = self.leader("dc2")
        printed = self.printed(*REHEARSAL, status=3)
        for name in ALL:
            self.assertIn(f"db in {name} are not known: the record does not reach back", printed)


@slow
class LeakedRootTests(LeakCommandTestCase):
    """A stranger has signed a certificate with the root key of the closed site dc2, and has a control connection."""

    def setUp(self):
        self.begin(datacenters=ALL[:2], dial_out=["dc2"])
        self.patch(control_core, "MISSED_HEARTBEATS_MAX", 1000)  # the stranger sends none
        cluster, office, entropy = self.cluster, self.leader(), Random(1).randbytes
        key, now = new_private_key(entropy), office.date
        certificate = sign_agent(self.state("dc2").cluster, SERVER, "stranger", public_key_of(key), (), now, entropy)
        pair = PrivateCertificate.loadPEM(certificate + key)
        tls = CertificateOptions(pair.privateKey.original, pair.original)
        self.stranger, peer = Side(), Peer(office.name, f"{office.address}:8300", "dc1")
        cluster.result(Dialer(cluster.client, lambda datacenter: tls).dial(peer, FirstByte.CONTROL, self.stranger))
        self.stranger.transport.write(encode_message(Hello("dc2", "stranger")))
        cluster.advance(10)
        self.assertEqual((next(MessageReader().read(self.stranger.data)), self.stranger.reason), (Welcome(), None))

    def assertOnlyStrangerIsCutOff(self):
        self.wait(lambda: self.stranger.reason is not None)
        self.assertEqual(self.ask(self.leader(), "PUT", "/v1/kv/a?dc=dc2").status, 200)

    def test_droppedRoot(self):
        """The connection ends when the site drops that root."""
        self.put("operator/authority/rotate?distrust", agent=self.leader("dc2"))
        self.assertOnlyStrangerIsCutOff()

    def test_replaceSecrets(self):
        """C{replace-secrets} at the office ends the connection."""
        self.replace_secrets()
        self.assertOnlyStrangerIsCutOff()


@slow
class DisconnectedSiteTests(OperatedSitesTestCase):
    """The site dc3 is cut off. Each command names it, and it catches up when it returns."""

    def setUp(self):
        super().setUp()
        self.wait(lambda: self.mesh_roots("dc3"))
        self.cluster.part(["server1", "dc2-server1"], ["dc3-server1"])
        self.cluster.advance(15)

    def test_rotateAuthority(self):
        """C{rotate-authority} names the site. The link returns even if the site has also got a new root meanwhile."""
        self.assertIn("-datacenter for: dc3", self.printed("operator", "rotate-authority", "-distrust", status=1))
        self.put("operator/authority/rotate?distrust", agent=self.leader("dc3"))
        self.cluster.advance(15)
        self.cluster.mend()
        self.wait(self.are_linked, 120)
        self.assertRootsAreKnown()

    def test_rotateGossipKey(self):
        """C{rotate-gossip-key} names the site, which later gets the WAN's new key."""
        printed = self.printed("operator", "rotate-gossip-key")
        self.assertIn("rotated, except in:\n  dc3: ", printed)
        self.cluster.mend()
        self.wait(lambda: self.state("dc3").cluster.wan_keys == self.state().cluster.wan_keys, 120)
        self.wait(self.are_linked, 120)

    def test_replaceSecrets(self):
        """C{replace-secrets} names the site, which later replaces its secrets too."""
        before = self.secrets()
        self.assertIn("may still work here:\n  dc3: ", self.replace_secrets("-timeout=30s", status=2))
        self.cluster.mend()
        self.wait(lambda: not before & self.secrets(), 180)
        self.assertRootsAreKnown()

    def test_lockout(self):
        """The lockout names the site, and drops nothing."""
        before = self.mesh_roots("dc1")
        self.assertIn("or add -force:\n  dc3: ", self.printed("connect", "ca", *LOCK_OUT, "-timeout=30s", status=1))
        self.assertLessEqual(before, self.mesh_roots("dc1"))

    def test_rehearsal(self):
        """A rehearsal names the site as a gap."""
        self.assertIn("Calls in dc3 are not known", self.printed(*REHEARSAL, status=3))
