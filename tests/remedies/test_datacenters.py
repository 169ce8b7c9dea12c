"""The remedies for lost datacenters, the choice of the primary, and paused replication."""

import re
from uuid import UUID

from tests import slow
from tests.remedies import follows
from tests.remedies.federations import KEPT, FederationTestCase, command_in, primary_in
from txconsul.remedies import datacenters

UNTESTED = {
    datacenters.follow_primary: "it sets what name_the_primary sets, and needs a rotation during a split",
    datacenters.replicate_tokens: "it only adds copies; tests/agent/cluster/test_check_promotion checks the finding",
    datacenters.get_management_token: "it only adds a token",
}
CONFIRM = r"operator datacenter confirm-primary(?: -source=\w+)?"
COPIED = [{"prefix": "g/", "source_datacenter": "dc1"}]


class CommonTests:
    """The troubles that occur with and without C{-secure}."""

    def give_up(self, server, text, name):
        """Run the command of a text that gives up a datacenter."""
        if self.is_secured:
            self.command(server, *command_in(text, r"operator datacenter forget \w+"))
            return
        members = self.command(server, *command_in(text + " txconsul members -wan", "members -wan"))
        for member in re.findall(rf"^(\S+\.{name}) ", members, re.MULTILINE):
            self.command(server, *command_in(text, "force-leave -wan -prune"), member)
        if "out of retry_join_wan" in text:
            kept = [other for other in self.cluster.servers if other.configuration["datacenter"] != name]
            for other in kept:
                other.configuration["retry_join_wan"] = [one.name for one in kept if len(kept) > 1]

    def confirm(self, server, text):
        """Run C{confirm-primary} as a text says, and then as its own output says."""
        words = command_in(text, CONFIRM)
        self.command(server, *words, re.search(r"repeat this command with (-\w+)", self.attempt(server, *words).err)[1])

    @follows(datacenters.remove_failed_datacenter, datacenters.forget_failed_datacenter, datacenters.forget_datacenter)
    def test_lostSecondary(self):
        """The doctor's commands for a datacenter that is gone for good end all findings, also after a restart."""
        self.federate(clients=["dc1"])
        self.lose(self.two)
        self.give_up(self.one, self.advice(self.one, "failed-datacenter"), "dc2")
        self.assert_repaired()
        self.restart(self.one)
        self.cluster.advance(60)
        self.assert_repaired()
        self.assertEqual(self.do(self.one, "GET", "catalog/datacenters"), ["dc1"])

    def test_cutOffSecondary(self):
        """For a datacenter that is only cut off, the doctor first advises to check the link, and that is enough."""
        self.federate()
        self.cut_off("dc2")
        self.assertRegex(self.advice(self.one, "failed-datacenter"), "check the WAN link.*f it is gone for good")
        self.cluster.mend()
        self.assert_repaired()

    @follows(datacenters.name_the_primary)
    def test_disagreementWhilePrimaryIsCutOff(self):
        """
        If a server names its own datacenter while the primary is cut off, the advice promotes nothing, and so keeps
        what the primary has accepted meanwhile.
        """
        self.federate()
        added = self.cluster.add(datacenter="dc2")
        self.cluster.start().advance(15)
        self.cut_off("dc1")
        self.do(self.one, "PUT", "config", {"Kind": "service-defaults", "Name": "late"})
        self.advice(self.two, "failed-datacenter")
        self.restart(added, primary_datacenter="dc2" if self.is_secured else None)
        self.restart(added, primary_datacenter=primary_in(self.advice(self.two, "different-primaries")))
        self.cluster.mend()
        self.assert_repaired()
        self.cluster.until(lambda: self.ask(added, "GET", "config/service-defaults/late").status == 200, 120)
        self.assertEqual(self.active_root(added), self.old_root)

    @follows(datacenters.promote)
    def test_promotion(self):
        """The steps of C{check-promotion} give two remaining datacenters one primary and a new root."""
        self.federate(3)
        self.lose(self.one)
        steps = self.do(self.two, "GET", "txconsul/promotion")["Steps"]
        for step in steps:
            if named := re.match(r"Set .* at the servers of \w+ \(([\w-]+)\)", step):
                self.restart(self.cluster[named[1]], primary_datacenter=primary_in(step))
            elif step.startswith("If it will not return"):
                self.give_up(self.two, step, "dc1")
        self.trust.watch(30, 5)
        self.assert_repaired()
        self.assertNotEqual(self.active_root(self.three), self.old_root)

    def test_survivingMachine(self):
        """
        As C{check-promotion} notes, a surviving machine of the lost primary refuses the promoted datacenter's
        certificates within a minute, and accepts them when its servers are back as a secondary.
        """
        self.federate(clients=["dc1"])
        self.assertNotIn("surviving-machines", str(self.do(self.two, "GET", "txconsul/promotion")))
        self.lose(self.one)
        check = self.do(self.two, "GET", "txconsul/promotion")
        self.assertTrue(check["Ready"])
        self.assertIn("surviving-machines", [finding["Problem"] for finding in check["Findings"]])
        self.restart(self.two, primary_datacenter="dc2")
        self.assertIn("at client1 refuses", str(self.assertRaises(AssertionError, self.trust.watch, 50, 5)))
        self.restart(self.one, primary_datacenter="dc2")
        self.cluster.advance(60)
        self.trust.check(fresh=True)

    @follows(datacenters.choose_one_primary)
    def test_twoPrimaries(self):
        """When the old primary returns unchanged, naming the new one there keeps the writes since the promotion."""
        self.federate()
        self.lose(self.one)
        self.restart(self.two, primary_datacenter="dc2")
        self.do(self.two, "PUT", "config", {"Kind": "service-defaults", "Name": "late"})
        self.restart(self.one)
        self.assertIn("after a promotion, the new one", self.advice(self.one, "two-primaries"))
        self.restart(self.one, primary_datacenter="dc2")
        self.assert_repaired()
        self.do(self.one, "GET", "config/service-defaults/late")

    @follows(datacenters.stay_primary)
    def test_stayPrimary(self):
        """A primary that was told to follow a cut-off datacenter is the primary again after the advised change."""
        self.federate()
        self.cut_off("dc2")
        self.restart(self.one, primary_datacenter="dc2")
        text = self.attempt(self.one, "operator", "datacenter", "check-promotion").err
        self.restart(self.one, primary_datacenter=None if "remove primary_datacenter" in text else primary_in(text))
        self.cluster.mend()
        self.cluster.advance(60)
        self.assert_repaired()
        self.do(self.two, "PUT", "config", {"Kind": "service-defaults", "Name": "late"})

    def write_copied_key_after_promotion(self):
        self.federate()
        self.restart(self.two, kv_replication=COPIED)
        self.do(self.one, "PUT", "kv/g/a", b"old")
        self.cluster.advance(5)
        self.lose(self.one)
        self.restart(self.two, primary_datacenter="dc2")
        self.do(self.two, "PUT", "kv/g/a", b"new")

    def assert_key(self, value):
        self.assert_repaired()
        self.assertEqual(self.ask(self.two, "GET", "kv/g/a?raw").text, value)

    @follows(datacenters.stop_copying_from_old_primary)
    def test_stopCopying(self):
        """Without the C{kv_replication} that the doctor names, the old primary's return undoes no write."""
        self.write_copied_key_after_promotion()
        setting = re.search(r"remove that (\w+)", self.advice(self.two, "keys-from-old-primary"))[1]
        self.restart(self.two, **{setting: None})
        self.restart(self.one, primary_datacenter="dc2")
        self.assert_key("new")


@slow
class PlainTests(CommonTests, FederationTestCase):
    """The datacenters were joined by hand."""

    def test_removedWhileCutOff(self):
        """A datacenter that was removed from the WAN pool while it was only cut off returns with its data."""
        self.federate()
        self.cut_off("dc2")
        self.do(self.two, "PUT", "kv/own", b"x")
        self.give_up(self.one, self.advice(self.one, "failed-datacenter"), "dc2")
        self.cluster.mend()
        self.assert_repaired()
        self.cluster.until(lambda: self.ask(self.one, "GET", "kv/own?dc=dc2").status == 200, 120)

    @follows(datacenters.keep_writes_since_promotion)
    def test_keepWrites(self):
        """The first advice for a pause after the old primary's return keeps the writes since the promotion."""
        self.write_copied_key_after_promotion()
        self.restart(self.one, primary_datacenter="dc2")
        setting = re.search(r"keep these writes, remove the (\w+)", self.advice(self.two, "replication_source"))[1]
        self.restart(self.two, **{setting: None})
        self.assert_key("new")

    def test_giveUpWrites(self):
        """The second advice for a pause after the old primary's return copies its keys again."""
        self.write_copied_key_after_promotion()
        self.restart(self.one, primary_datacenter="dc2")
        self.confirm(self.two, self.advice(self.two, "replication_source"))
        self.assert_key("old")

    def rebuild_primary(self):
        """Start the primary with an empty disk. Return its earlier snapshot, and the advice in the secondary."""
        self.federate()
        snapshot = self.ask(self.one, "GET", "snapshot").body
        self.one.kill()
        self.one.rebuild(str(UUID(int=1)))
        self.restart(self.one)
        return snapshot, self.advice(self.two, "replication_source")

    @follows(datacenters.restore_or_accept_source)
    def test_restoreSource(self):
        """Replication from a rebuilt primary continues without a loss when its snapshot is restored."""
        snapshot, text = self.rebuild_primary()
        self.assertIn("If that datacenter has lost its data, restore its snapshot", text)
        self.do(self.one, "PUT", "snapshot", snapshot)
        self.assert_repaired()

    def test_acceptSource(self):
        """Confirming a rebuilt primary ends the pause, and deletes the copies."""
        _, text = self.rebuild_primary()
        self.confirm(self.two, text)
        self.cluster.advance(60)
        self.assert_repaired(keeps_entry=False)

    def follow_empty_primary(self):
        """Let dc2 name a new datacenter as its primary, and return the advice."""
        self.federate(3)
        self.three.kill()
        self.three.rebuild(str(UUID(int=1)))
        self.restart(self.three, primary_datacenter="dc3")
        self.restart(self.two, primary_datacenter="dc3")
        return self.advice(self.two, "replication_source")

    @follows(datacenters.return_to_primary)
    def test_returnToPrimary(self):
        """A secondary that was told to follow an empty primary loses nothing if it names the advised one again."""
        primary = primary_in(self.follow_empty_primary())
        for server in (self.three, self.two):
            self.restart(server, primary_datacenter=primary)
        self.assert_repaired()

    @follows(datacenters.accept_new_primary)
    def test_acceptNewPrimary(self):
        """A secondary that confirms an empty primary keeps what was copied there first, and follows it."""
        text = self.follow_empty_primary()
        self.do(self.three, "PUT", "config", {"Kind": "service-defaults", "Name": "kept"})
        self.do(self.three, "PUT", "config", {"Kind": "service-defaults", "Name": "late"})
        self.confirm(self.two, text)
        self.cluster.until(lambda: self.ask(self.two, "GET", "config/service-defaults/late").status == 200, 60)
        self.do(self.cluster["dc2-client1"], "GET", KEPT)

    @follows(datacenters.end_circular_copying)
    def test_circleOfCopies(self):
        """The datacenter that stops copying keeps its keys, and the other one's return from the advised export."""
        self.federate(clients=())
        self.restart(self.one, kv_replication=[{"prefix": "g/", "source_datacenter": "dc2"}])
        self.restart(self.two, kv_replication=COPIED)
        self.cluster.until(lambda: all("circle" in str(self.findings(one)) for one in (self.one, self.two)), 120)
        self.do(self.one, "PUT", "kv/g/one", "1")
        self.do(self.two, "PUT", "kv/g/two", "2")
        exported = self.command(self.two, *command_in(str(self.findings(self.two)), r"kv export \S+"))
        self.restart(self.one, kv_replication=None)
        self.cluster.until(lambda: self.ask(self.two, "GET", "kv/g/?keys").text == '["g/one"]', 120)
        self.command(self.one, "kv", "import", exported)
        self.cluster.until(lambda: self.ask(self.two, "GET", "kv/g/?keys").json() == ["g/one", "g/two"], 120)


@slow
class SecuredTests(CommonTests, FederationTestCase):
    """The datacenters were added by invitations."""

    is_secured = True
