"""Secured datacenters: their invitations, their exchange, and the loss of one."""

from random import Random

from msgspec.structs import replace
from twisted.logger import LogLevel, formatEvent, globalLogPublisher

from tests import slow
from tests.agent.secure.federation import SecuredDatacentersTestCase
from tests.leader.secure.applicants import Applicant
from txconsul.agent.secure import exchange
from txconsul.connect.ca.agents_authority import new_founding, public_key_of, setup_chain, sign_agent
from txconsul.connect.ca.known_datacenters import report_of, with_report
from txconsul.errors import TxconsulError
from txconsul.records.secure.cluster import CLIENT, SERVER, ServerAddresses
from txconsul.records.secure.invitation import parse_invitation
from txconsul.records.secure.setup import EXCHANGE, SetupRefused
from txconsul.rpc.setup.client import SetupIdentity

DENY = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}


def new_datacenter(name, **body):
    return {"Role": "datacenter", "Datacenter": name, **body}


@slow
class NewDatacenterTests(SecuredDatacentersTestCase):
    @slow
    def test_threeDatacenters(self):
        """
        A third datacenter joins without warnings, gets its own CA key and LAN gossip key, and shares the WAN key and
        replication token. All three reach each other, config entries are replicated, and an idle exchange writes
        nothing.
        """
        cluster = self.federate(3, started=2)
        self.do("dc1", "PUT", "config", DENY)
        third = cluster["dc3-server1"]
        third.invitation = self.do("dc2", "PUT", "invitation", new_datacenter("dc3")).json()["Invitation"]
        self.assertEqual(parse_invitation(third.invitation).datacenter, "dc1")
        cluster.advance(1)
        events = []
        globalLogPublisher.addObserver(events.append)
        self.addCleanup(globalLogPublisher.removeObserver, events.append)
        third.start()
        cluster.advance(2)
        self.assertEqual([formatEvent(event) for event in events if event["log_level"] >= LogLevel.warn], [])
        self.assertEqual(self.statuses("dc1", "dc2", "dc3"), {200})
        records = [self.stored(name) for name in ("dc1", "dc2", "dc3")]
        self.assertEqual([len({getattr(one, name) for one in records}) for name in ("private_key", "lan_keys")], [3, 3])
        self.assertEqual(len({(one.wan_keys, one.replication_token) for one in records}), 1)
        self.assertNotIn("management.token", third.files)
        cluster.advance(15)
        for path in ("config/service-intentions/db", "agent/connect/ca/leaf/web"):
            self.do("dc3", "GET", path)
        self.assertEqual(self.ask("dc3", "GET", "kv/a", token="").status, 403)
        self.assertNotEqual(self.ask("dc3", "PUT", "acl/bootstrap", token="").status, 200)
        self.assertEqual(self.do("dc3", "GET", "txconsul/promotion").json()["Ready"], True)
        self.assertEqual([self.findings(name) for name in ("dc1", "dc3")], [[], []])
        before = self.stored("dc2")
        cluster.advance(65)
        self.assertIs(self.stored("dc2"), before)  # an idle exchange writes nothing

    def idle_reports(self):
        """Return the reports that three datacenters receive in an idle minute."""
        self.cluster.advance(130)
        reports = []

        def note(cluster, report, primary):
            reports.append(report)
            return with_report(cluster, report, primary)

        self.patch(exchange, "with_report", note)
        self.cluster.advance(61)
        return reports

    @slow
    def test_idleExchange(self):
        """Datacenters that know the same others do not send each other their roots."""
        self.federate(3)
        self.assertEqual({len(report.datacenters) for report in self.idle_reports()}, {1})

    @slow
    def test_withoutPrimary(self):
        """A secondary invites its own agents while the primary is down. The doctor names the failing exchange."""
        cluster = self.federate()
        self.kill("dc1")
        first = cluster["dc2-server1"]
        for agent in (cluster.add(datacenter="dc2"), cluster.add(server=False, datacenter="dc2")):
            agent.invitation = cluster.invite("server" if agent.is_server else "client", first)
            agent.start()
        cluster.advance(80)
        dns_token = agent.agent.secured.credentials.dns_token
        self.assertEqual(len(self.ask("dc2", "GET", "catalog/nodes", token=dns_token).json()), 3)
        self.assertEqual(len(self.do("dc2", "GET", "status/peers").json()), 2)
        self.assertEqual(self.ask("dc2", "PUT", "invitation", new_datacenter("dc3")).status, 500)
        (finding,) = [one for one in self.findings("dc2")[0]["Consequences"] if one.get("Job") == "datacenter_exchange"]
        self.assertIn("(dc1) is failing", finding["Title"])
        self.restart("dc1")
        self.wait_for_links("dc1", "dc2")

    def test_primaryLostAtOnce(self):
        """
        A new datacenter's first server registers itself and has a working DNS token, even if it is cut off from the
        primary right after its admission.
        """
        cluster = self.federate(started=1)
        far = cluster["dc2-server1"]
        far.invitation = cluster.invite("datacenter", Datacenter="dc2")
        far.disk.sync_seconds = lambda: 0.05
        far.start()
        cluster.until(lambda: far.agent is not None)
        cluster.part(["server1"], [far.name])
        cluster.advance(20)
        dns_token = far.agent.secured.credentials.dns_token
        (node,) = self.ask("dc2", "GET", "catalog/nodes", token=dns_token).json()
        self.assertEqual(node["TaggedAddresses"]["lan"], far.address)
        cluster.mend()
        self.wait_for_links("dc1", "dc2")

    def test_crashes(self):
        """
        A new datacenter's first server that crashes repeatedly during its setup still links up with the primary,
        although its invitation has expired meanwhile.
        """
        cluster = self.federate(started=1)
        far = cluster["dc2-server1"]
        far.invitation = cluster.invite("datacenter", Datacenter="dc2", TTL="5s")
        far.disk.sync_seconds = lambda: 0.01
        far.start()
        cluster.until(lambda: self.known("dc1"))
        far.kill()
        cluster.advance(10)
        steps = 0
        while not far.leads or far.agent.secured.founding is not None:
            far.kill()
            far.start()
            steps += 1
            cluster.advance(0.002 * 2**steps)
        self.assertGreater(steps, 3)
        self.wait_for_links("dc1", "dc2")
        self.assertEqual(self.known("dc1")["dc2"].authority.roots, self.stored("dc2").authority.roots)

    def test_refusedSettings(self):
        """Settings that do not fit a new datacenter's invitation are refused before the invitation is used."""
        cluster = self.federate(started=1)
        far = cluster["dc2-server1"]
        far.invitation, usual = cluster.invite("datacenter", Datacenter="dc2"), far.configuration

        def start():
            far.start()
            cluster.until(lambda: not far.is_up, 5)
            far.failure.raiseException()

        for settings, cause in (
            ({"datacenter": "dc3"}, "for the datacenter dc2"),
            ({"primary_datacenter": "dc2"}, "from the primary datacenter dc1"),
            ({"ports": {"serf_wan": -1}}, "ports.serf_wan"),
            ({"server": False}, "for the role server"),
            ({"connect": {"enable_mesh_gateway_wan_federation": True}}, "enable_mesh_gateway_wan_federation"),
        ):
            far.configuration = usual | settings
            self.assertIn(cause, str(self.assertRaises(TxconsulError, start)))
        self.assertEqual(self.known("dc1"), {})


class AdmissionTests(SecuredDatacentersTestCase):
    def applicant(self, name="dc2", **body):
        """One with a root of its own."""
        applicant = Applicant(self.cluster, "far", self.cluster.invite("datacenter", Datacenter=name, **body))
        now, entropy = self.cluster.leader().agent.context.secure.now(), Random(applicant.key).randbytes
        applicant.own = new_founding(name, "consul", "far", applicant.node_id, applicant.key, now, entropy).cluster
        return applicant

    def refusal(self, applicant, **fields):
        fields = {"datacenter": applicant.own.authority.datacenter, "authority": applicant.own.authority, **fields}
        return str(self.assertRaises(SetupRefused, applicant.redeem, **fields))

    def exchange(self, applicant, signer, role=SERVER, **changes):
        """Send the report of the applicant's datacenter, with a certificate from an authority."""
        now = self.cluster.leader().agent.context.secure.now()
        certificate = sign_agent(signer, role, "far", public_key_of(applicant.key), (), now, Random(1).randbytes)
        applicant.identity = SetupIdentity(setup_chain(certificate, signer.authority), applicant.key)
        applicant.redeem(kind=EXCHANGE, report=replace(report_of(applicant.own, (), is_primary=False), **changes))

    def test_oneUse(self):
        """
        A datacenter's invitation is refused with a wrong role or CA, and a datacenter's name can be taken only once.
        The same applicant may repeat its request until its first exchange with the primary.
        """
        self.federate(started=1)
        first, second, thief = self.applicant(), self.applicant(), self.applicant("dc3")
        own = self.stored("dc1").authority
        self.assertIn("not for a server", self.refusal(first, role=SERVER))
        self.assertIn("no CA for it", self.refusal(first, authority=thief.own.authority))
        self.assertIn("malformed", self.refusal(first, authority=replace(first.own.authority, roots=("x",))))
        self.assertIn("of datacenter dc1", self.refusal(first, authority=replace(first.own.authority, roots=own.roots)))
        for _ in range(2):
            first.redeem(authority=first.own.authority)
        self.assertIn("another CA", self.refusal(first, authority=second.own.authority))
        self.assertIn("exists already", self.refusal(second))
        self.assertIn("exists already", self.ask("dc1", "PUT", "invitation", new_datacenter("DC2")).text)
        second.invitation = first.invitation
        self.assertIn("used up", self.refusal(second))
        self.exchange(first, first.own)
        self.assertIn("used up", self.refusal(first))

    def test_exchangeNeedsServerOfThatDatacenter(self):
        """
        The primary accepts a datacenter's report only from a server with a certificate of that datacenter's CA. A
        secondary that claims to be the primary changes none of the shared secrets.
        """
        self.federate(started=1)
        second, third, unknown = (self.applicant(name) for name in ("dc2", "dc3", "dc4"))
        for applicant in (second, third):
            applicant.redeem(authority=applicant.own.authority)
        posing = replace(third.own, authority=replace(third.own.authority, datacenter="dc2"))
        for applicant, signer, role, cause in (
            (second, second.own, CLIENT, "not valid for server.dc2.consul"),
            (second, posing, SERVER, "not from the expected CA"),
            (unknown, unknown.own, SERVER, "does not know a datacenter 'dc4'"),
        ):
            self.assertIn(cause, str(self.assertRaises(SetupRefused, self.exchange, applicant, signer, role)))
        many = tuple(ServerAddresses(name=f"server{number}") for number in range(1000))
        self.assertIn("longer than", str(self.assertRaises(TxconsulError, self.exchange, second, posing, servers=many)))
        self.exchange(second, second.own, servers=many)
        before = self.stored("dc1")
        self.exchange(second, second.own, is_primary=True, wan_keys=second.own.wan_keys, replication_token="other")
        self.assertEqual(replace(self.stored("dc1"), datacenters=()), replace(before, datacenters=()))

    def test_withoutWAN(self):
        """A primary without the WAN pool refuses the invitation."""
        self.federate(1)
        self.assertIn("ports.serf_wan", self.ask("dc1", "PUT", "invitation", new_datacenter("dc2")).text)


@slow
class ExchangeTests(SecuredDatacentersTestCase):
    def test_rotations(self):
        """No request fails while roots are replaced and distrusted. A removed server's replication token ends."""
        cluster = self.federate(2, servers=2)
        self.wait_for_links("dc1", "dc2")
        for name, query in (("dc1", ""), ("dc2", "?distrust"), ("dc1", "?distrust")):
            self.do(name, "PUT", f"operator/authority/rotate{query}")
            for _ in range(8):
                self.assertEqual(self.statuses("dc1", "dc2"), {200})
                cluster.advance(0.5)
        for name, other in (("dc1", "dc2"), ("dc2", "dc1")):
            authority = self.stored(name).authority
            self.assertEqual((len(authority.roots), self.known(other)[name].authority.roots), (1, authority.roots))
            self.assertEqual(self.known(name)[other].confirmed, authority.version)
        token = self.stored("dc2").replication_token
        self.do("dc2", "DELETE", "operator/agent/dc2-server1")
        cluster.advance(10)
        self.assertEqual(self.ask("dc1", "GET", "acl/tokens", token=token).status, 403)
        self.assertEqual(self.stored("dc2").replication_token, self.stored("dc1").replication_token)

    def test_monthsApart(self):
        """
        Three datacenters link up and replicate again after 120 days in which one was off and one cut off, while two of
        them rotated their roots and the WAN key and replication token changed.
        """
        cluster = self.federate(3)
        self.kill("dc2")
        cluster.part(["server1"], ["dc3-server1"])
        token = self.ask("dc1", "GET", "acl/token/self", token=self.stored("dc1").replication_token).json()
        self.do("dc1", "DELETE", f"acl/token/{token['AccessorID']}")
        self.do("dc1", "PUT", "operator/keyring/rotation")
        for _ in range(2):
            for name in ("dc1", "dc3"):
                self.do(name, "PUT", "operator/authority/rotate")
            self.skip_days(60)
        cluster.mend()
        self.restart("dc2")
        self.wait_for_links("dc1", "dc2", "dc3")
        self.do("dc1", "PUT", "config", DENY)
        cluster.advance(20)
        for name in ("dc2", "dc3"):
            self.do(name, "GET", "config/service-intentions/db")
        self.assertEqual(self.failing_jobs("dc1", "dc2", "dc3"), {})

    def test_newAddresses(self):
        """
        Datacenters link up again if one has moved to new addresses. If both have moved, one entry in C{retry_join_wan}
        is enough.
        """
        cluster = self.federate()
        self.kill("dc2")
        self.restart("dc1", "10.11")
        cluster.until(lambda: cluster.leader() is not None, 30)
        self.do("dc1", "PUT", "operator/keyring/rotation")
        cluster.advance(90)
        self.restart("dc2")
        self.wait_for_links("dc1", "dc2")
        self.kill("dc2")
        self.do("dc1", "PUT", "operator/keyring/rotation")
        cluster.advance(90)
        self.restart("dc1", "10.21")
        self.restart("dc2", "10.22", retry_join_wan=["10.21.0.1"])
        self.wait_for_links("dc1", "dc2")


@slow
class LossTests(SecuredDatacentersTestCase):
    def test_promotion(self):
        """The new primary admits datacenters, and the old one returns as a secondary."""
        cluster = self.federate(3, started=2)
        cluster.advance(5)
        self.kill("dc1")
        check = self.do("dc2", "GET", "txconsul/promotion").json()
        self.assertTrue(check["Ready"])
        self.assertIn("If it will not return, run txconsul operator datacenter forget dc1.", check["Steps"])
        self.restart("dc2", primary_datacenter="dc2")
        cluster.advance(15)
        self.do("dc2", "PUT", "config", DENY)
        third = cluster["dc3-server1"]
        third.invitation = cluster.invite("datacenter", cluster.leader("dc2"), Datacenter="dc3")
        third.start()
        self.do("dc2", "PUT", "operator/keyring/rotation")
        cluster.advance(90)
        self.restart("dc1", primary_datacenter="dc2")
        self.wait_for_links("dc1", "dc2", "dc3")
        cluster.advance(30)
        for name in ("dc1", "dc3"):
            self.do(name, "GET", "config/service-intentions/db")
            self.do(name, "GET", "agent/connect/ca/leaf/web")
            self.assertEqual(self.stored(name).wan_keys, self.stored("dc2").wan_keys)
        self.assertEqual([self.findings(name) for name in ("dc1", "dc2", "dc3")], [[], [], []])

    def test_forget(self):
        """
        After the primary forgets a datacenter, the others refuse it, including one that was off at the time, and its
        replication token stops working. The primary itself and an unknown name cannot be forgotten.
        """
        cluster = self.federate(3)
        self.wait_for_links("dc1", "dc2", "dc3")
        token = self.stored("dc3").replication_token
        rules = self.do("dc1", "PUT", "acl/policy", {"Name": "o", "Rules": 'operator = "write"\nacl = "read"'}).json()
        operator = self.do("dc1", "PUT", "acl/token", {"Policies": [{"ID": rules["ID"]}]}).json()["SecretID"]
        self.assertEqual(self.ask("dc2", "DELETE", "operator/datacenter/dc3", token=operator).status, 403)
        causes = {"dc1": "dc1 is the primary", "dc9": "The others are: dc2, dc3", "dc3?unsecured": "is secured"}
        for name, cause in causes.items():
            response = self.ask("dc2", "DELETE", f"operator/datacenter/{name}")
            self.assertEqual(response.status, 400)
            self.assertIn(cause, response.text)
        self.kill("dc2")
        self.do("dc1", "DELETE", "operator/datacenter/dc3")
        self.restart("dc2")
        self.wait_for_links("dc1", "dc2")
        cluster.advance(80)
        self.assertEqual(self.statuses("dc1", "dc3") | self.statuses("dc2", "dc3"), {500})
        self.assertEqual(self.ask("dc1", "GET", "acl/tokens", token=token).status, 403)
        self.assertIn("forget datacenter dc3", self.failing_jobs("dc3")["datacenter_exchange", "dc1"])
        self.kill("dc3")
        cluster.until(lambda: self.do("dc2", "GET", "catalog/datacenters").json() == ["dc2", "dc1"], 120)
        cluster.until(lambda: self.do("dc1", "GET", "catalog/datacenters").json() == ["dc1", "dc2"], 120)
        self.assertEqual([self.findings(name) for name in ("dc1", "dc2")], [[], []])

    def test_replaceSecondary(self):
        """A lost secondary gets a new first server, and its snapshot. Then its client agents return."""
        cluster = self.federate(3)
        client = cluster.add(server=False, datacenter="dc2")
        cluster.start()
        self.do("dc2", "PUT", "kv/kept", b"x")
        snapshot = self.do("dc2", "GET", "snapshot").body
        far = cluster["dc2-server1"]
        far.kill()
        far.rebuild("00000000-0000-4000-8000-000000000002")
        far.invitation = cluster.invite("datacenter", Datacenter="dc2", Replace=True)
        far.start()
        del cluster.agents[client.name]
        self.addCleanup(client.kill)
        self.wait_for_links("dc1", "dc2", "dc3")
        self.do("dc2", "PUT", "snapshot", snapshot)
        cluster.agents[client.name] = client
        self.wait_for_links("dc1", "dc2", "dc3", seconds=400)
        self.do("dc2", "GET", "kv/kept")

    def test_restorePrimary(self):
        """A primary that is restored on a new machine takes its place, but only when the old one is gone."""
        cluster = self.federate()
        self.do("dc1", "PUT", "config", DENY)
        cluster.advance(5)
        snapshot = self.do("dc1", "GET", "snapshot").body
        old, new = cluster["server1"], cluster.add()
        new.configuration["secure"] = True
        new.start()
        cluster.until(lambda: "management.token" in new.files)
        headers = {"X-Consul-Token": new.files["management.token"].decode().strip()}
        self.assertEqual(new.ask("PUT", "/v1/snapshot", snapshot, headers).status, 200)
        before = self.known("dc2")["dc1"]
        cluster.advance(30)
        self.assertEqual(self.known("dc2")["dc1"], before)
        old.kill()
        self.wait_for_links("dc1", "dc2", seconds=120)
        self.do("dc1", "DELETE", "config/service-intentions/db")
        cluster.until(lambda: self.ask("dc2", "GET", "config/service-intentions/db").status == 404, 60)
        cluster.advance(120)
        self.assertEqual([self.findings(name) for name in ("dc1", "dc2")], [[], []])
