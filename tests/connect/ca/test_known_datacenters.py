"""Whose word counts in the exchange between secured datacenters."""

from random import Random

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca import known_datacenters
from txconsul.connect.ca.agents_authority import new_founding, new_private_key, with_new_root
from txconsul.connect.ca.known_datacenters import (
    as_secondary,
    known_datacenter,
    report_of,
    with_new_datacenter,
    with_report,
    without_datacenter,
)
from txconsul.errors import InvalidRequest
from txconsul.records.secure.cluster import KnownDatacenter, encode

NOW = 1_700_000_000


class KnownDatacenterTests(SynchronousTestCase):
    def setUp(self):
        self.entropy = Random(1).randbytes
        self.clusters = {"dc1": self.founding("dc1").cluster}
        for name in ("dc2", "dc3"):
            self.admit(name)
        self.send("dc1", "dc2")

    def founding(self, name):
        return new_founding(name, "consul", "one", "id", new_private_key(self.entropy), NOW, self.entropy)

    def admit(self, name):
        founding = self.founding(name)
        new = KnownDatacenter(authority=founding.cluster.authority)
        self.clusters["dc1"] = with_new_datacenter(self.clusters["dc1"], new, NOW)
        self.clusters[name] = as_secondary(founding, self.report("dc1")).cluster

    def report(self, name):
        return report_of(self.clusters[name], (), is_primary=name == "dc1")

    def send(self, source, target, report=None):
        self.clusters[target] = with_report(self.clusters[target], report or self.report(source), "dc1")

    def rotate(self, name):
        self.clusters[name] = with_new_root(self.clusters[name], NOW, self.entropy)

    def is_current(self, name, at):
        return known_datacenter(self.clusters[at], name).authority.roots == self.clusters[name].authority.roots

    def test_secrets(self):
        """
        A datacenter's report never has its CA key or LAN gossip key. Only the primary's has the WAN key and the
        replication token.
        """
        for name, cluster in self.clusters.items():
            text = encode(self.report(name)).decode()
            secrets = (cluster.private_key.split()[4], *cluster.lan_keys, *cluster.wan_keys, cluster.replication_token)
            self.assertEqual([secret in text for secret in secrets], [False, False, name == "dc1", name == "dc1"])

    def test_onlyOwnRoots(self):
        """
        A datacenter takes another's new roots only from that datacenter's own report, not from the primary's. An older
        report does not undo the change.
        """
        older = self.report("dc3")
        self.rotate("dc3")
        self.send("dc3", "dc1")
        self.send("dc1", "dc2")
        self.assertFalse(self.is_current("dc3", at="dc2"))
        self.send("dc3", "dc2")
        self.send("dc3", "dc2", older)
        self.assertTrue(self.is_current("dc3", at="dc2"))

    def test_onlyPrimaryForgetsAndReplaces(self):
        """
        Only the primary's report removes or replaces a datacenter at a secondary. A secondary that still knows a
        forgotten datacenter cannot bring it back to the others.
        """
        self.admit("dc4")
        self.send("dc1", "dc2")
        self.clusters["dc1"] = without_datacenter(self.clusters["dc1"], "dc3", NOW)
        self.send("dc1", "dc4")
        self.send("dc4", "dc2")
        self.assertTrue(self.is_current("dc3", at="dc2"))
        for name in ("dc1", "dc4"):
            self.send("dc2", name)
            self.assertIn("forget", str(self.assertRaises(InvalidRequest, self.send, "dc3", name)))
        self.admit("dc3")
        self.send("dc1", "dc4")
        self.send("dc4", "dc2")
        self.assertEqual([self.is_current("dc3", at=name) for name in ("dc2", "dc4")], [False, True])
        self.send("dc1", "dc2")
        self.assertTrue(self.is_current("dc3", at="dc2"))

    def test_lostWrites(self):
        """
        If a datacenter goes back to an earlier state, the primary accepts its roots again after one exchange of
        reports.
        """
        before = self.clusters["dc2"]
        for _ in range(3):
            self.rotate("dc2")
        self.send("dc2", "dc1")
        self.clusters["dc2"] = before
        self.send("dc1", "dc2")
        self.send("dc2", "dc1")
        self.assertTrue(self.is_current("dc2", at="dc1"))

    def test_rootOfAnother(self):
        """A report in which dc3 claims the roots of dc2 is refused, and the error names dc2."""
        report = self.report("dc3")
        report = replace(report, authority=replace(report.authority, roots=self.clusters["dc2"].authority.roots))
        self.assertIn("of datacenter dc2", str(self.assertRaises(InvalidRequest, self.send, "dc3", "dc1", report)))

    def test_lastForgotten(self):
        """The list of forgotten datacenters keeps only the latest C{DATACENTERS_MAX} names."""
        self.patch(known_datacenters, "DATACENTERS_MAX", 3)
        names = [f"gone{number}" for number in range(6)]
        for count, name in enumerate(names):
            self.assertEqual([one.name for one in self.clusters["dc1"].forgotten], names[:count][-3:])
            self.admit(name)
            self.clusters["dc1"] = without_datacenter(self.clusters["dc1"], name, NOW + 10 * count)

    def test_limit(self):
        """With C{DATACENTERS_MAX} datacenters known, a new one is refused, but a known one can be admitted again."""
        self.patch(known_datacenters, "DATACENTERS_MAX", 2)
        self.assertIn("at most 2", str(self.assertRaises(InvalidRequest, self.admit, "dc4")))
        self.admit("dc3")
