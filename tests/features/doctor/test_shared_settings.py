"""The log and the doctor name the agents that lack a setting which others have."""

from twisted.logger import formatEvent

from tests import slow
from tests.agent.auto_config.datacenter import DatacenterTestCase
from tests.features.doctor.faults import KEY, SecuredFaultTestCase
from tests.features.doctor.settings import (
    ACLS,
    GOSSIP_OFF,
    HOSTNAME,
    INCOMING,
    INTENTIONS,
    OUTGOING,
    POLICY,
    TOKENS,
    SettingsTestCase,
)
from txconsul.records.operator.shared_settings import SHARED_SETTINGS
from txconsul.serf.server_members import SETTINGS_TAG
from txconsul.serf.tags import TAGS_BYTES_MAX, write_tags

SERVER, REPLICA, CLIENT, SECONDARY = "server2", "replica1", "client1", "dc2-server1"
SERVERS = [REPLICA, SERVER]
DENY = {INTENTIONS: "deny"}
COPY = [{"prefix": "shared/", "source_datacenter": "dc2"}]
LISTS, GOSSIP_IN, GOSSIP_OUT = "acl.enable_key_list_policy", "encrypt_verify_incoming", "encrypt_verify_outgoing"

#: By key: what all agents have, the value at one server, the explicit other value, the agents that are reported if they
#: omit the setting and if they have that other value, and the severity while the server with the setting leads.
TABLE = {
    POLICY: (ACLS, "deny", "allow", [*SERVERS, CLIENT, SECONDARY], SERVERS, "critical"),
    INTENTIONS: ({}, "deny", "allow", [*SERVERS, SECONDARY], SERVERS, "critical"),
    LISTS: (ACLS, True, False, SERVERS, SERVERS, "warning"),
    TOKENS: (ACLS | {"primary_datacenter": "dc2"}, True, False, SERVERS, [], "warning"),
    INCOMING: ({OUTGOING: True}, True, False, SERVERS, SERVERS, "critical"),
    OUTGOING: ({}, True, False, SERVERS, SERVERS, "warning"),
    HOSTNAME: ({OUTGOING: True}, True, False, SERVERS, SERVERS, "warning"),
    GOSSIP_IN: ({"encrypt": KEY}, True, False, [], SERVERS, "critical"),
    GOSSIP_OUT: ({"encrypt": KEY, GOSSIP_IN: False}, True, False, [], SERVERS, "warning"),
    "audit.enabled": ({}, True, False, SERVERS, [], "warning"),
    "kv_replication": ({}, COPY, [], [SERVER], [], "warning"),
    "snapshot_agent": ({}, None, {"snapshot": {"interval": "0s"}}, [SERVER], [], "warning"),
}


class TableTests(SettingsTestCase):
    """One server has a setting. A server, a read replica, a client agent and a secondary start later without it."""

    def check(self, key, is_explicit):
        common, value, other, if_omitted, if_explicit, severity = TABLE[key]
        self.make(datacenters=("dc1", "dc2"), common=common)
        cluster = self.cluster
        for kind in ({}, {"read_replica": True}, {"server": False}):
            self.prepare(cluster.add(**kind))
        for agent in cluster.agents.values():
            self.write(agent, self.certificate(agent) if key.startswith("tls") else {})
            self.write(agent, {key: other} if is_explicit else {})
        self.write(self.first, {key: value or {"local_storage": {"path": str(self.folder)}}})
        for agent in cluster.agents.values():
            agent.start()
            cluster.advance(1)
        cluster.advance(10)
        expected = if_explicit if is_explicit else if_omitted
        found = self.differences()
        remote = self.lacking(cluster[SECONDARY]) if key in (POLICY, INTENTIONS) else {}
        self.assertEqual([*found.get(key, {}).get("Nodes", ()), *remote.get(key, ())], expected)
        self.assertEqual(
            [(one["Severity"], "at server1, but" in one["Cause"]) for one in found.values()],
            [(severity, True)] * bool(expected),
        )
        self.assertEqual([key in text and "server server1" in text for text in self.logged()], [True] * len(expected))

    def test_allSettings(self):
        """The table of these tests has every shared setting."""
        self.assertEqual([*TABLE], [*SHARED_SETTINGS])

    def test_letters(self):
        """Each setting keeps the letter by which other releases know it."""
        self.assertEqual("".join(SHARED_SETTINGS[key].letter for key in TABLE), "abcdefghijkl")


def _add_test(key, is_explicit):
    def test(self):
        self.check(key, is_explicit)

    test.__name__ = f"test_{key.rpartition('.')[2]}_{'explicit' if is_explicit else 'omitted'}"
    test.__doc__ = f"The log and the doctor name just the agents that must have {key}."
    setattr(TableTests, test.__name__, slow(test))


for _key in TABLE:
    _add_test(_key, False)
    _add_test(_key, True)


@slow
class RollingChangeTests(SettingsTestCase):
    """The first of three servers has just got a setting."""

    def setUp(self):
        self.make(3, 1, common=ACLS)
        self.cluster.start().advance(12)
        self.restart(self.first, {POLICY: "deny"})

    def test_note(self):
        """The doctor's command prints a note that names the other agents, and has the status 0."""
        printed = " ".join(self.command(self.cluster["client1"], "doctor").split())
        self.assertIn('policy = "deny" is in effect at server1, but not at server2, server3, client1', printed)

    def test_reloaded(self):
        """An agent that is reloaded without the setting gets a finding."""
        for name in ("server2", "client1"):
            self.reload(self.cluster[name])
        self.cluster.advance(3)
        self.assertEqual(self.lacking(), {POLICY: ["server2", "client1"]})

    def test_restarted(self):
        """A server that restarts without the setting keeps its finding when the server with the setting restarts."""
        self.restart(self.cluster["server2"])
        self.restart(self.first)
        self.assertEqual(self.lacking(), {POLICY: ["server2"]})

    def test_completed(self):
        """No note and no finding is left when all agents have the setting."""
        for name in ("server2", "server3", "client1"):
            self.restart(self.cluster[name], {POLICY: "deny"})
        diagnosis = self.diagnosis()
        self.assertEqual((diagnosis["Findings"] or [], diagnosis.get("Notes")), ([], None))

    def test_undone(self):
        """No note is left when the only server with the setting drops it."""
        self.restart(self.first, {POLICY: None})
        self.assertIsNone(self.diagnosis().get("Notes"))

    def test_hour(self):
        """The note becomes a finding an hour after the first server got the setting, even if a second one follows."""
        seen = []
        for seconds in (3500, 100):
            for agent in self.cluster.agents.values():
                agent.wall_offset += seconds
            self.restart(self.cluster["server2"], {POLICY: "deny"})
            seen.append(self.lacking())
        self.assertEqual(seen, [{}, {POLICY: ["server3", "client1"]}])


@slow
class StagedProcedureTests(SettingsTestCase):
    def assertNoFinding(self):
        self.assertEqual(self.differences(), {})

    def test_tls(self):
        """The manual's steps for TLS cause no finding after any reload."""
        self.make(3)
        self.cluster.start().advance(3)
        for step in (None, {OUTGOING: True, HOSTNAME: True}, {INCOMING: True}):
            for server in self.cluster.servers:
                self.reload(server, step or self.certificate(server))
                self.assertNoFinding()

    def test_gossip(self):
        """The manual's three rounds for a gossip key cause no finding after any restart."""
        self.make(2)
        self.cluster.start().advance(3)
        for step in (GOSSIP_OFF, {GOSSIP_OUT: True}, {GOSSIP_IN: True}):
            for server in self.cluster.servers:
                self.restart(server, step)
                self.assertNoFinding()

    def test_promotion(self):
        """A server that drops the settings of replication as it is promoted gets no warning."""
        self.make(2, common=ACLS | {"primary_datacenter": "dc2", TOKENS: True, "kv_replication": COPY})
        self.cluster.start().advance(3)
        for server in self.cluster.servers:
            self.restart(server, {"primary_datacenter": "dc1", TOKENS: None, "kv_replication": None})
        self.assertEqual(self.logged(), [])

    def test_removalAfterPromotion(self):
        """Removing C{kv_replication} from the old primary at one server after another causes no finding."""
        self.make(3, datacenters=("dc1", "dc2"), common={"primary_datacenter": "dc2"})
        promoted = [self.cluster[f"server{number}"] for number in (1, 2, 3)]
        for server in promoted:
            self.write(server, {"kv_replication": COPY})
        self.cluster.start().advance(15)
        for server in set(self.cluster.servers) - set(promoted):
            server.kill()
        for server in promoted:
            self.restart(server, {"primary_datacenter": "dc1"})
        self.cluster.advance(30)
        self.restart(self.first, {"kv_replication": None})
        self.assertNoFinding()


@slow
class OtherDifferenceTests(SettingsTestCase):
    def start_first(self, settings, **common):
        self.make(common=common)
        self.write(self.first, settings)
        self.cluster.start().advance(1)

    def test_leaderLacksJob(self):
        """A missing job is critical while the server without it leads."""
        self.start_first({"kv_replication": COPY})
        added = self.add()
        self.cluster.advance(25)
        self.do(self.first, "POST", "operator/raft/transfer-leader")
        self.cluster.until(lambda: added.leads)
        self.assertEqual(self.differences()["kv_replication"]["Severity"], "critical")

    def test_removedFirst(self):
        """The server that removes a setting first gets a warning with the same advice as for adding it."""
        self.make(2, common={"audit.enabled": True})
        self.cluster.start().advance(3)
        self.reload(self.first, {"audit.enabled": None})
        finding = self.differences()["audit.enabled"]
        self.assertEqual((finding["Severity"], finding["Action"][:23]), ("warning", "Decide whether you want"))

    def test_explicitByReload(self):
        """A reload that writes out the present value ends a client agent's finding."""
        self.start_first({POLICY: "deny"}, **ACLS)
        client = self.add(server=False)
        self.cluster.advance(8)
        before = self.lacking()
        self.reload(client, {POLICY: "allow"})
        self.cluster.advance(3)
        self.assertEqual((before, self.lacking()), ({POLICY: ["client1"]}, {}))

    def test_needsRestart(self):
        """A reload does not end the finding for a setting that needs a restart."""
        self.start_first(DENY)
        self.reload(self.add(), DENY)
        self.assertEqual(self.lacking(), {INTENTIONS: ["server2"]})

    def test_newServerHasSetting(self):
        """A new server with a setting begins a rolling change."""
        self.start_first({})
        self.add(DENY)
        self.cluster.advance(3)
        self.assertEqual((self.lacking(), len(self.diagnosis()["Notes"])), ({}, 1))

    def test_serverLeft(self):
        """The finding ends when the last server with the setting leaves."""
        self.start_first({})
        added = self.add(DENY)
        self.cluster.advance(3)
        self.reload(self.first)
        before = self.lacking()
        self.do(added, "PUT", "agent/leave")
        self.assertEqual((before, self.lacking()), ({INTENTIONS: ["server1"]}, {}))

    def test_harmless(self):
        """Token replication in the primary, and a job at a read replica, need not be at other servers."""
        self.start_first({TOKENS: True}, **ACLS)
        self.add({"kv_replication": COPY}, read_replica=True)
        self.add()
        self.cluster.advance(10)
        self.assertEqual(self.logged(), [])

    def test_unknownTags(self):
        """A server without the tag, with a damaged one or with newer letters causes no warning."""
        self.start_first({})
        self.add()
        for value in ("z.1", "b", "b.x", "b." + "f" * 40, ""):
            self.first.agent.pools.announce_settings(value)
            self.cluster.advance(2)
        self.assertEqual(self.logged(), [])

    def test_fullTags(self):
        """The tag makes room for other tags, and returns when it fits again."""
        self.start_first(DENY)
        pools, present = self.first.agent.pools, []
        for size in (TAGS_BYTES_MAX - len(write_tags(pools.lan.tags)), 1):
            pools.set_lan_tag("filler", "x" * size)
            present.append(SETTINGS_TAG in pools.lan.tags)
        self.assertEqual(present, [False, True])


@slow
class SecuredTests(SecuredFaultTestCase):
    def test_noWarning(self):
        """A secured cluster with a secondary and client agents has no difference."""
        self.start(servers=1, datacenters=("dc1", "dc2"))
        lacking = [agent.agent._cluster.shared_settings.lacking() for agent in self.cluster.agents.values()]
        self.assertEqual(lacking, [()] * 4)


@slow
class AutoConfigTests(DatacenterTestCase):
    def test_noWarning(self):
        """A client agent that gets its settings from the servers lacks none."""
        self.create()
        self.start_servers()
        self.client.start()
        self.cluster.advance(15)
        self.assertEqual(len(self.client.agent.pools.lan.core.members), 2)
        self.assertNotIn("but not here", " ".join(map(formatEvent, self.events)))
