"""Each condition under which an agent finds that it has less protection than its data directory has recorded."""

import dataclasses
import os
from contextlib import chdir
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from msgspec.structs import replace

from tests.agent.configuring import ConfigurationTestCase, host_info
from tests.leader.secure.founded import member, server_member
from tests.net.tls.issued import authority, certificate_pem
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.protection import comparison
from txconsul.agent.protection.comparison import EarlierStarts, ProtectionComparison
from txconsul.agent.protection.raft_data import RaftDataRecorder
from txconsul.agent.protection.secured_raft_data import refuse_secured_raft_data
from txconsul.agent.protection.settings import protections
from txconsul.configuration.own_files import LISTENERS_FILE, PROTECTION_FILE, SECURED_AGENT_FILE
from txconsul.configuration.protection_file import ALONE, IN_GROUP, ProtectionRecord
from txconsul.configuration.secured import is_set_up
from txconsul.errors import ConfigurationError
from txconsul.records.operator.client_problems import NEW_AUTHORITY, WEAKER_ACLS, WEAKER_GOSSIP
from txconsul.records.raft.log import Configuration, Server
from txconsul.records.secure.cluster import encode
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.storage.disk_thread import Inline
from txconsul.storage.named_files import FilesInMemory


class ProtectionTests(ConfigurationTestCase):
    """An agent whose files are in memory."""

    def setUp(self):
        self.files = {}
        self.stores = SimpleNamespace(files=Inline(), named_files=FilesInMemory(self.files))
        self.stores.log, self.stores.snapshots = SimpleNamespace(last=0), SimpleNamespace(list=list)

    def warnings_at_start(self, hcl):
        configuration, warnings = self.load(hcl=hcl), AgentWarnings()
        earlier = EarlierStarts(configuration, self.stores, None)
        pools = SimpleNamespace(lan=SimpleNamespace(is_encrypted=False), wan=None)
        ProtectionComparison(earlier, configuration, warnings, pools, None).compare()
        return warnings.codes

    def test_settings(self):
        """Only a protection that was on, and is off now, gives a warning."""
        protected = 'acl { enabled = true default_policy = "deny" } default_intention_policy = "deny"'
        weaker = protected.replace('"deny" }', '"allow" }')
        found = [self.warnings_at_start(hcl) for hcl in (weaker, weaker, protected, protected, weaker, weaker)]
        self.assertEqual(found, [(), (), (), (), (WEAKER_ACLS,), (WEAKER_ACLS,)])

    def test_authorities(self):
        """A warning lasts while none of the recorded CAs is trusted."""
        old, new = (certificate_pem(authority(name, ca=True)[0]).decode() for name in ("old", "new"))
        for trusted, codes in ((old, ()), (new, (NEW_AUTHORITY,)), (new, (NEW_AUTHORITY,)), (old + new, ()), (new, ())):
            hcl = f'tls {{ internal_rpc {{ verify_outgoing = true ca_file = "{self.write("ca", trusted)}" }} }}'
            self.assertEqual(self.warnings_at_start(hcl), codes)

    def test_lostRaftData(self):
        """
        Raft data counts as lost if a server had some and now has neither a log nor a snapshot. Such a server may
        bootstrap only if it was alone before.
        """
        server = self.load("-server", "-bootstrap")
        for configuration, raft, last, snapshots, is_lost, bootstraps in (
            (server, IN_GROUP, 0, [], True, False),
            (server, ALONE, 0, [], True, True),
            (server, "", 0, [], False, True),
            (server, IN_GROUP, 1, [], False, True),
            (server, IN_GROUP, 0, [1], False, True),
            (replace(server, server=False), IN_GROUP, 0, [], False, True),
        ):
            self.files[PROTECTION_FILE] = encode(ProtectionRecord(raft=raft))
            self.stores.log.last, self.stores.snapshots.list = last, snapshots.copy
            earlier = EarlierStarts(configuration, self.stores, None)
            self.assertEqual(
                (earlier.has_lost_raft_data, earlier.restrict(configuration).bootstrap), (is_lost, bootstraps)
            )

    def test_copiedFromGroup(self):
        """A server whose directory was copied from one of several servers does not found a second cluster."""
        server = self.load("-server", "-bootstrap")
        self.files[PROTECTION_FILE] = encode(ProtectionRecord(copied_from_group=True))
        self.stores.log.last, self.stores.snapshots.list = 0, list
        self.assertFalse(EarlierStarts(server, self.stores, None).restrict(server).bootstrap)

    def test_earlierRelease(self):
        """
        Without a protection record, Raft data counts as lost if there is C{server_metadata.json}, or a secured server's
        stored copy while it is not founding a cluster.
        """
        server = replace(self.load("-server"), data_dir=self.directory())
        for copy, founding, is_lost in ((1, None, True), (1, 1, False), (None, None, False)):
            secured = SimpleNamespace(server_copy=copy, founding=founding)
            self.assertEqual(EarlierStarts(server, self.stores, secured).has_lost_raft_data, is_lost)
        self.assertFalse(EarlierStarts(server, self.stores, None).has_lost_raft_data)
        Path(server.data_dir, "server_metadata.json").touch()
        self.assertTrue(EarlierStarts(server, self.stores, None).has_lost_raft_data)

    def test_group(self):
        """A server counts as one of a group while another server is in its LAN pool, and has not left."""
        file, lan, members = EarlierStarts(self.load(), self.stores, None).file, Mock(), [server_member("s1")]
        lan.name, lan.node.members.servers = "s1", lambda: members
        consensus = Mock(configuration=Configuration(servers=(Server(id="s1"),)))
        recorder = RaftDataRecorder(file, AgentWarnings(), consensus, None, lan, is_lost=False, is_secured=False)
        joined = MemberEvent(EventKind.JOIN, server_member("s2"))
        recorder.update()
        members.append(joined.member)
        recorder.on_event(SimpleNamespace(name="s1.dc1"), joined)
        for event in (object(), joined._replace(member=member("c1"))):
            recorder.on_event(lan, event)
        self.assertEqual((file.record.raft, file.is_deleted()), (ALONE, False))
        for status, raft in (MemberStatus.ALIVE, IN_GROUP), (MemberStatus.FAILED, IN_GROUP), (MemberStatus.LEFT, ALONE):
            members[1] = server_member("s2", status=status)
            recorder.on_event(lan, joined)
            self.assertEqual(file.record.raft, raft)
        self.files.clear()
        self.assertTrue(file.is_deleted())

    def test_implied(self):
        """ACLs deny only while they are on, and gossip is verified only where it has a key."""
        for hcl, denies in (("enabled = true", True), ("enabled = false", False)):
            found = protections(self.load(hcl=f'acl {{ {hcl} default_policy = "deny" }}'), {"LAN": denies})
            implied = found[WEAKER_ACLS]["acl.default_policy = deny"], *found[WEAKER_GOSSIP].values()
            self.assertEqual(set(implied), {denies})

    def test_intentions(self):
        """Intentions follow C{acl.default_policy} also while ACLs are off, unless they have their own default."""
        for hcl, denies in (
            ("", False),
            ('acl { enabled = true default_policy = "deny" }', True),
            ('acl { enabled = false default_policy = "deny" }', True),
            ('acl { enabled = true default_policy = "deny" } default_intention_policy = "allow"', False),
            ('default_intention_policy = "deny"', True),
        ):
            found = protections(self.load(hcl=hcl), {})
            self.assertEqual(found[WEAKER_ACLS]["intentions that deny by default"], denies, hcl)

    def test_lostDefaultWithoutACLs(self):
        """An agent without ACLs that loses C{acl.default_policy = "deny"} warns with C{WEAKER_ACLS}."""
        self.assertEqual(self.warnings_at_start('acl { enabled = false default_policy = "deny" }'), ())
        self.assertEqual(self.warnings_at_start("acl { enabled = false }"), (WEAKER_ACLS,))

    def test_lostKey(self):
        """An agent that had a key for LAN gossip and starts without one warns with C{WEAKER_GOSSIP}."""
        self.files[PROTECTION_FILE] = encode(ProtectionRecord(settings=("a key for LAN gossip (encrypt)",)))
        self.assertEqual(self.warnings_at_start(""), (WEAKER_GOSSIP,))

    def test_noBootstrap(self):
        """A server without C{bootstrap} keeps its settings."""
        self.files[PROTECTION_FILE], server = encode(ProtectionRecord(raft=IN_GROUP)), self.load("-server")
        self.assertIs(EarlierStarts(server, self.stores, None).restrict(server), server)

    def test_securedRaftData(self):
        """
        A server without C{secure} and without a protection record is refused if its Raft log has its own record as a
        secured server. If any of these conditions is missing, it is accepted.
        """
        directory = Path(self.directory()).absolute()
        server = replace(self.load("-server"), data_dir=str(directory), node_id="own")
        (log := directory / "raft" / "folder" / "log").parent.mkdir(parents=True)
        log.write_bytes(b'"NodeID":"own","Role":"server" "NodeID":"None","Role":"server"')
        self.assertRaises(ConfigurationError, refuse_secured_raft_data, server)
        with chdir(directory):
            for fields in (
                {"is_secured": True},
                {"server": False},
                {"data_dir": ""},
                {"node_id": "other"},
                {"node_id": ""},
            ):
                refuse_secured_raft_data(replace(server, **fields))
        (directory / PROTECTION_FILE).touch()
        refuse_secured_raft_data(server)

    def test_lostAgentFile(self):
        """
        The configuration is refused if a secured agent's listeners file exists without its agent file, or if a new
        agent has an empty C{invitation_file}.
        """
        for files, hcl, cause in (
            ({LISTENERS_FILE}, "", "is missing"),
            (set(), 'invitation_file = ""', "is empty"),
            ({"node-id"}, 'invitation_file = ""', ""),
            ({SECURED_AGENT_FILE, LISTENERS_FILE}, 'invitation_file = ""', ""),
        ):
            contents = {os.path.join("data", name): b"{}" for name in files}
            host = dataclasses.replace(host_info(), read_file=contents.get)
            if cause:
                self.assertIn(cause, self.refused(hcl=hcl, host=host))
            else:
                self.assertEqual(self.load(hcl=hcl, host=host).is_secured, SECURED_AGENT_FILE in files)
        self.assertFalse(is_set_up("", dataclasses.replace(host, read_file=lambda path: b"{}")))

    def test_protectedListeners(self):
        """A secured agent may serve HTTP to other machines through an endpoint with TLS."""
        self.load("-server", "-secure", hcl='addresses { http = "ssl:8501" }')

    def test_systemAuthorities(self):
        """A TLS section that has no CAs of its own gives no warning about a new authority."""
        self.patch(comparison, "trusted_authorities", lambda configuration: {"tls.https": ()})
        self.assertEqual(self.warnings_at_start(""), ())
