"""What a secured agent refuses in its invitation, its file and its credentials."""

import os
from contextlib import chdir
from random import Random
from types import SimpleNamespace

from cryptography import x509
from msgspec.structs import replace

from tests import slow
from tests.agent.configuring import ConfigurationTestCase
from tests.agent.secure.authorities import INVITATION, first_file
from tests.leader.secure.founded import NOW, FoundedTestCase, founding, id_of, record
from txconsul.agent.secure.agent_file import CannotSetUp, read_agent_file
from txconsul.agent.secure.given_invitation import check_invitation, is_of_own_cluster, read_invitation
from txconsul.agent.secure.identity import admitted_node_id
from txconsul.agent.secure.secured_agent import RENEW_SECONDS, SecuredAgent
from txconsul.agent.secure.state_copy import StateCopy
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE, PROTECTION_FILE, SECURED_AGENT_FILE
from txconsul.configuration.protection_file import ProtectionRecord
from txconsul.connect.ca.agents_authority import credentials_for, fingerprint, with_new_root
from txconsul.leader.secure.removal import removed_key
from txconsul.records.secure.cluster import (
    DATACENTER,
    SERVER,
    KnownDatacenter,
    ServerAddresses,
    ServerCopy,
    encode,
)
from txconsul.records.secure.invitation import BadInvitation, Invitation, node_name_problem, parse_invitation
from txconsul.state.secure import SecureState
from txconsul.storage.disk_thread import Inline
from txconsul.storage.named_files import FilesInDirectory, FilesInMemory
from txconsul.system.process.child_processes import INVITATION_VARIABLE


class InvitationTests(ConfigurationTestCase):
    """The invitation that an agent is given."""

    def test_lines(self):
        """
        L{parse_invitation} reads an intact invitation, and raises L{BadInvitation} with the cause for one that is
        empty, foreign, doubled, cut off or incomplete.
        """
        line = INVITATION.line()
        self.assertEqual(parse_invitation(line), INVITATION)
        for cause, text in (
            ("is empty", " "),
            ("later release", "txconsul2.a"),
            ("not an invitation", "other"),
            ("several invitations", line + line),
            ("cut off", line[:-1]),
            ("cut off", line.replace(".client.", ".\udc80.")),
            ("cut off", replace(INVITATION, role="a.b").line()),
            ("incomplete", replace(INVITATION, role="root").line()),
            ("incomplete", replace(INVITATION, addresses=()).line()),
            ("incomplete", replace(INVITATION, fingerprint="").line()),
            ("incomplete", replace(INVITATION, secret="").line()),
        ):
            self.assertIn(cause, str(self.assertRaises(BadInvitation, parse_invitation, text)))

    def test_nodeNames(self):
        """
        A node name is refused if it is empty, longer than 128 characters, or contains a space or two dots in a row.
        """
        for name in ("a" * 129, "a..b", "a b", ""):
            self.assertNotEqual(node_name_problem(name), "", name)
        self.assertEqual(node_name_problem("a.b" + "c" * 125), "")

    def test_sources(self):
        """
        An invitation is read from the environment or a file, and from a device only with C{may_be_pipe}. Giving the
        invitation itself in place of a path raises an error that says so.
        """

        def read(path, variables=(), **options):
            return read_invitation(SimpleNamespace(invitation_file=path), dict(variables), **options)

        line = INVITATION.line()
        self.assertEqual(read("", {INVITATION_VARIABLE: line}), INVITATION)
        with chdir(self.directory()):
            self.assertEqual(read(self.write("txconsul1.a.eyJ", line, ".").removeprefix("./")), INVITATION)
        self.assertEqual((read(""), read(os.devnull)), (None, None))
        self.assertIn("is empty", str(self.assertRaises(CannotSetUp, read, os.devnull, may_be_pipe=True)))
        for path in (self.directory(), self.mktemp()):
            self.assertNotIn("invitation itself", str(self.assertRaises(CannotSetUp, read, path)))
        self.assertIn("invitation itself", str(self.assertRaises(CannotSetUp, read, line)))

    @slow
    def test_settings(self):
        """The settings must fit the role and the names in the invitation."""
        server, first = replace(INVITATION, role=SERVER), replace(INVITATION, role=DATACENTER, new_datacenter="dc2")
        for cause, invitation, hcl in (
            ("", INVITATION, ""),
            ("", replace(INVITATION, datacenter="dc2"), ""),
            ("", server, 'server = true read_replica = true primary_datacenter = "dc3" ports { serf_wan = -1 }'),
            ("", first, 'server = true datacenter = "dc2" primary_datacenter = "dc1"'),
            ("", first, 'server = true datacenter = "dc2"'),
            ("but this is a server", INVITATION, "server = true"),
            ("but this is a client agent", server, ""),
            ("cannot be a read_replica", first, "server = true read_replica = true"),
            ("disables the WAN", first, "server = true ports { serf_wan = -1 }"),
            ("primary_datacenter is set to dc3", first, 'server = true primary_datacenter = "dc3"'),
            ("datacenter is set to dc2", INVITATION, 'datacenter = "dc2"'),
            ("domain is set to other", INVITATION, 'domain = "other"'),
        ):
            configuration = self.load(hcl=hcl)
            if cause:
                self.assertIn(cause, str(self.assertRaises(CannotSetUp, check_invitation, invitation, configuration)))
            else:
                check_invitation(invitation, configuration)

    def test_ownCluster(self):
        """
        An invitation belongs to the agent's cluster if its fingerprint is that of a root the agent knows. An invitation
        for a new datacenter must also name the agent's datacenter.
        """
        plain, primary = first_file(), founding("dc0").cluster.authority
        copy = ServerCopy(cluster=replace(founding().cluster, datacenters=(KnownDatacenter(authority=primary),)))
        secondary, own = replace(plain, invitation_root="first", server_copy=copy), plain.credentials.authority
        for file, name, root, expected in (
            (plain, "", fingerprint(own.roots[0]), True),
            (plain, "", "other", False),
            (plain, "dc1", "other", True),
            (secondary, "dc1", "first", True),
            (secondary, "dc1", fingerprint(primary.roots[0]), True),
            (secondary, "dc1", "other", False),
            (secondary, "dc2", "first", False),
        ):
            invitation = Invitation(role=DATACENTER if name else SERVER, new_datacenter=name, fingerprint=root)
            self.assertEqual(is_of_own_cluster(invitation, file), expected, (name, root))


class IdentityTests(ConfigurationTestCase):
    """The agent's file must belong to its directory and its settings."""

    def test_identity(self):
        """
        An admitted agent's stored node ID is used, but the start is refused if its name, ID, role or datacenter has
        changed, or if its files come from different agents.
        """
        configuration, file = self.load("-server", "-node=s1"), first_file()
        configuration = replace(configuration, data_dir=self.directory())
        files = FilesInDirectory(configuration.data_dir)
        self.assertEqual(admitted_node_id(configuration), "")
        files.write(SECURED_AGENT_FILE, encode(replace(file, credentials=None)))
        self.assertEqual(admitted_node_id(configuration), "")
        files.write(SECURED_AGENT_FILE, encode(file))
        self.assertEqual(admitted_node_id(configuration), file.node_id)
        for cause, fields in (
            ("node name is now s2", {"node_name": "s2"}),
            ("node ID is now", {"node_id": id_of("s2")}),
            ("role is now client", {"server": False}),
            ("is set to dc2", {"datacenter": "dc2", "origins": {"datacenter": "a flag"}}),
        ):
            self.assertIn(
                cause, str(self.assertRaises(CannotSetUp, admitted_node_id, replace(configuration, **fields)))
            )
        files.write(PROTECTION_FILE, encode(ProtectionRecord(secured_key=file.key)))
        self.assertEqual(admitted_node_id(configuration), file.node_id)
        files.write(PROTECTION_FILE, encode(ProtectionRecord(secured_key="other")))
        self.assertIn("from different agents", str(self.assertRaises(CannotSetUp, admitted_node_id, configuration)))

    def test_noKey(self):
        """Reading a secured agent's file that has no private key raises L{CannotSetUp}."""
        self.assertRaises(CannotSetUp, read_agent_file, FilesInMemory({SECURED_AGENT_FILE: b"{}"}), "")


class CredentialsTests(FoundedTestCase):
    """The credentials of C{s1}, which is at C{10.0.0.1}."""

    def setUp(self):
        super().setUp()
        self.files = {}
        self.agent = self.new_agent(first_file())
        self.first, self.second = self.founding.cluster, with_new_root(self.founding.cluster, NOW, Random(2).randbytes)

    def new_agent(self, file, address="10.0.0.1"):
        configuration = SimpleNamespace(https_addresses=(), grpc_tls_addresses=(), data_dir="", primary_datacenter="")
        vars(configuration).update(advertise_address=address, advertise_address_wan="", bind_address="0.0.0.0")
        stores = SimpleNamespace(files=Inline(), named_files=FilesInMemory(self.files))
        environment = SimpleNamespace(now_utc=self.writer.now, random=Random(self.clock.seconds()))
        return SecuredAgent(file, configuration, stores, environment)

    def apply(self, cluster, token="", servers=()):
        certificate = self.agent.credentials.certificate
        self.agent.apply(credentials_for(cluster, SERVER, certificate, "other", token, token, servers))

    def copy(self, cluster, *servers):
        self.result(self.agent.copy_state(ServerCopy(cluster=cluster, servers=servers)))

    def test_olderResponse(self):
        """An older version of the authority is ignored, unless it is of a cluster that has replaced this one."""
        self.apply(self.second)
        self.apply(self.first, "old")
        self.assertEqual(self.agent.trust.roots, self.second.authority.roots)
        self.assertEqual((self.agent.credentials.agent_token, self.agent.can_sign), (self.founding.agent_token, False))
        self.apply(other := founding(seed="other").cluster, "new")
        self.assertEqual((self.agent.trust.roots, self.agent.credentials.agent_token), (other.authority.roots, "new"))

    def test_olderState(self):
        """An older state replaces neither newer credentials nor a newer copy."""
        self.apply(self.second)
        certificate = self.agent.certificate
        self.copy(self.first, record("s2"))
        self.assertEqual((self.agent.trust.version, self.agent.server_copy.servers), (2, (record("s2"),)))
        self.assertEqual(self.agent.certificate, certificate)
        self.copy(self.second)
        self.copy(self.first)
        self.assertEqual((self.agent.trust.version, self.agent.server_copy.cluster), (2, self.second))
        self.assertNotEqual(self.agent.certificate.issuer, certificate.issuer)

    def test_removedServers(self):
        """The addresses of removed servers are forgotten."""
        self.apply(self.first, servers=[ServerAddresses(name=name) for name in ("s2", "s3")])
        self.copy(self.first, record("s2"), record("s3"))
        self.copy(self.first, record("s3"))
        self.assertEqual([server.name for server in self.agent.credentials.servers], ["s3"])

    def test_ownCertificate(self):
        """A server signs a new certificate for another address and when the old one is due, and else keeps it."""
        file, certificate = self.agent.file, self.agent.certificate
        self.clock.advance(1)
        self.assertEqual((self.new_agent(file).certificate, self.agent.is_due), (certificate, False))
        self.assertNotEqual(self.new_agent(file, "10.0.0.2").certificate, certificate)
        self.clock.advance(RENEW_SECONDS)
        self.assertTrue(self.agent.is_due)
        self.assertNotEqual(self.new_agent(file).certificate, certificate)
        self.assertFalse(self.new_agent(replace(file, server_copy=None)).can_sign)

    def test_founded(self):
        """C{founded} writes the management token's file at its first call, and not again."""
        self.result(self.agent.founded())
        self.assertIn(self.founding.management_token.encode(), self.files.pop(MANAGEMENT_TOKEN_FILE))
        self.result(self.agent.founded())
        self.assertNotIn(MANAGEMENT_TOKEN_FILE, self.files)

    def test_catchingUp(self):
        """While the log is applied again, the removed keys of the file count, and its records are not replaced."""
        self.result(self.agent.copy_state(stored := ServerCopy(cluster=self.first, removed_keys=("stored",))))
        self.set_status(caught_up=False)
        self.put(removed_key(record("c1", key="state"), NOW))
        self.start(StateCopy(self.server, self.agent))
        self.assertEqual((self.agent.trust.removed_keys, self.agent.server_copy), ({"stored", "state"}, stored))
        self.put(self.second)
        self.clock.advance(0)
        self.assertEqual(self.agent.server_copy.cluster, self.second)
        self.set_status(caught_up=True)
        self.clock.advance(1)
        self.assertEqual((self.agent.trust.removed_keys, self.agent.server_copy.removed_keys), ({"state"}, ("state",)))

    def test_storedRemovals(self):
        """A server refuses the removed keys of its file from its start, also while it has no state."""
        copy = ServerCopy(cluster=self.first, removed_keys=("stored",))
        agent = self.new_agent(replace(self.agent.file, server_copy=copy))
        self.assertEqual(agent.trust.removed_keys, {"stored"})
        self.assertIsNone(SecureState().server_copy())
        self.set_status(caught_up=False)
        self.delete(self.first)
        self.start(StateCopy(self.server, agent))
        self.assertEqual(agent.server_copy, copy)

    def test_firstCopy(self):
        """An invited server takes its first copy from a state that is still catching up."""
        agent = self.new_agent(replace(self.agent.file, server_copy=None))
        self.set_status(caught_up=False)
        self.start(StateCopy(self.server, agent))
        self.assertEqual(agent.server_copy.cluster, self.first)

    def test_unchanged(self):
        """
        Storing unchanged credentials writes no file. The certificate names the loopback and advertised addresses, but
        not the bind address 0.0.0.0.
        """
        self.result(self.agent.store())
        self.files.clear()
        self.result(self.agent.store())
        names = self.agent.certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        addresses = [*map(str, names.get_values_for_type(x509.IPAddress))]
        self.assertEqual((self.files, addresses), ({}, ["127.0.0.1", "::1", "10.0.0.1"]))
