"""What the services of a secured agent refuse, with stand-ins for the network and the gossip pools."""

from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace
from twisted.internet.defer import Deferred, fail, maybeDeferred, succeed

from tests.agent.configuring import ConfigurationTestCase
from tests.agent.secure.authorities import INVITATION, chain_of, cluster_of, credentials_of, first_file
from tests.leader.secure.founded import (
    NOW,
    FoundedTestCase,
    caller,
    founding,
    id_of,
    invitation,
    member,
    record,
    server_member,
)
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.secure import exchange, secured_agent, server_calls, setup_service, start, wan_members
from txconsul.agent.secure.agent_file import AgentFile, CannotSetUp
from txconsul.agent.secure.default_tokens import DefaultTokenGuard
from txconsul.agent.secure.renewal import CHECK_SECONDS, REFUSED_SECONDS, VERSION_TAG, CredentialsRenewal
from txconsul.agent.secure.unused_invitation import report_unused_invitation
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.configuration.own_files import SECURED_AGENT_FILE
from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.connect.ca.known_datacenters import report_of
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound, RootDenied
from txconsul.errors import BadRequest, ConfigurationError, DiskFull, NoLeader, Unavailable
from txconsul.leader.secure.failure_limit import BURST
from txconsul.leader.secure.removal import removed_key
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import ACLAuthorizationResponse, ACLTokenResponse
from txconsul.records.secure.cluster import CLIENT, DATACENTER, SERVER, KnownDatacenter, ServerAddresses, encode
from txconsul.records.secure.datacenters import DatacenterReport
from txconsul.records.secure.setup import REDEEM, RELAY, SetupRefused, SetupRequest, SetupResponse
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.storage.disk_thread import Inline
from txconsul.storage.named_files import FilesInMemory
from txconsul.system.process.child_processes import INVITATION_VARIABLE


class _AgentTestCase(FoundedTestCase, ConfigurationTestCase):
    """
    @ivar responses: the response or error of each server address. Others refuse the connection.
    @ivar called: the addresses that got a setup connection.
    """

    def setUp(self):
        super().setUp()
        self.responses, self.called, self.variables, self.joins = {}, [], {}, []
        self.network, self.pools = SimpleNamespace(clock=self.clock), Mock()
        self.pools.lan.core = SimpleNamespace(members=(), is_leaving=False)
        self.pools.when_open, self.pools.leave = lambda: succeed(None), AsyncMock()
        self.pools.join.side_effect = lambda *arguments, **options: succeed(None)
        self.environment = SimpleNamespace(
            now_utc=self.writer.now, random=Random(1), fork_random=lambda: Random(1), environment=self.variables
        )
        for module in (server_calls, setup_service):
            self.patch(module, "setup_call", self.setup_call)
        for module in (server_calls, wan_members):
            self.patch(module, "resolve_entries", lambda *arguments, **options: succeed(self.joins))
        self.patch(server_calls, "resolve", lambda *arguments: succeed(()))

    def setup_call(self, network, address, *arguments, **options):
        self.called.append(address)
        response = self.responses.get(address, Unavailable("refused"))
        return fail(response) if isinstance(response, Exception) else maybeDeferred(lambda: response)

    def tell(self, pool, event):
        """Pass an event of a gossip pool to the last listener."""
        self.pools.listen.call_args.args[0](pool, event)


class SetupServiceTests(_AgentTestCase):
    """The setup requests at C{s1}."""

    def setUp(self):
        super().setUp()
        self.consensus.is_leader, self.pools.lan.node, self.pools.wan = False, None, None
        server = SimpleNamespace(context=self.server, consensus=self.consensus, duties=Mock())
        configuration = SimpleNamespace(node_name="s1", rpc_advertise="own:1")
        own = Mock(server_copy=None)
        self.service = setup_service.SetupService(
            server, self.writer, Mock(port=Mock(protocols={})), self.pools, configuration, None, own, Mock()
        )
        self.put(invitation())

    def request(self, kind, sender="new", secret="secret"):
        request = SetupRequest(node_name="new", node_id=id_of("new"), role=CLIENT, secret=secret, source="10.0.0.1")
        return self.service.handlers[kind](replace(request, public_key=caller("new").public_key), caller(sender))

    def test_relayed(self):
        """Only the leader takes a relayed request, and only from a server that was not removed."""
        self.put(record("c1"), record("s2", SERVER), record("gone", SERVER), removed_key(record("gone"), NOW))
        for sender in ("new", "c1", "gone"):
            self.assertFails(SetupRefused, "only a server", self.request, RELAY, sender)
        self.assertEqual(self.result(self.request(RELAY, "s2")).credentials.role, CLIENT)
        self.set_status(is_leader=False)
        self.assertFails(NoLeader, "", self.request, RELAY, "new")

    def test_waitingAddress(self):
        """An address that must wait is refused before the leader's queue of work, and before a relay."""
        self.put(record("s2", SERVER))
        for _ in range(BURST):
            self.assertFails(SetupRefused, "is not known", self.request, REDEEM, secret="wrong")
        self.consensus.unverified = Deferred()
        self.assertFails(SetupRefused, "too many failed", self.request, RELAY, "s2", "wrong")
        self.set_status(is_leader=False)
        self.assertFails(SetupRefused, "too many failed", self.request, REDEEM, secret="wrong")

    def test_follower(self):
        """A follower passes a limited number of requests to a leader that is another server."""
        self.set_status(is_leader=False)
        self.patch(setup_service, "RELAYS_MAX", 1)
        for self.consensus.leader_address, self.consensus.is_leader in (("", False), ("own:1", True)):
            self.assertFails(NoLeader, "", self.request, REDEEM)
        self.consensus.leader_address, self.consensus.is_leader, self.responses["s2:1"] = "s2:1", False, Deferred()
        self.assertNoResult(Deferred.fromCoroutine(self.request(REDEEM)))
        self.assertFails(Unavailable, "is busy", self.request, REDEEM)
        self.assertEqual(self.called, ["s2:1"])

    def test_largeRequests(self):
        """Only a server of a known datacenter may send a large request."""
        other = cluster_of("dc3")
        self.put(cluster_of("dc1", others=[cluster_of("dc2"), other]))
        chains = (chain_of(other), chain_of(other, CLIENT), chain_of(cluster_of("dc3", "false")), [])
        callers = [caller("a")._replace(chain=chain) for chain in chains]
        self.assertEqual([*map(self.service.setup.may_send_more, callers)], [True, False, False, False])
        self.delete(self.writer.cluster)
        self.assertFalse(self.service.setup.may_send_more(callers[0]))

    def test_addresses(self):
        """Agents get the addresses of the recorded servers that are alive, and of no others."""
        self.assertEqual([server.name for server in self.service.addresses()], ["s1"])
        self.put(*(record(name, SERVER) for name in ("s2", "failed", "client", "absent")))
        members = (
            *map(server_member, ("s2", "forged")),
            server_member("failed", MemberStatus.FAILED),
            member("client"),
        )
        self.pools.lan.node = SimpleNamespace(members={one.name: one for one in members})
        self.assertEqual([server.name for server in self.service.addresses()], ["s1", "s2"])


class WANTests(_AgentTestCase):
    """The WAN pool of C{s1}, whose primary datacenter is C{dc2}."""

    def setUp(self):
        super().setUp()
        self.members = self.pools.wan.node.members = [
            member("client", dc="dc2"),
            server_member("s1.dc1", port=10),
            server_member("failed.dc2", MemberStatus.FAILED, "dc2", 20),
            server_member("alive.dc2", dc="dc2", port=30),
        ]
        configuration = self.load("-server", "-node=s1", hcl='primary_datacenter = "dc2" ports { server = 10 }')
        self.wan = wan_members.WANMembers(self.pools, configuration, self.network, self.writer)
        servers = (ServerAddresses(rpc="stored:1", wan="stored:2"), ServerAddresses())
        self.known = KnownDatacenter(authority=cluster_of("dc2").authority, servers=servers)

    def join(self, *addresses, name="dc2", is_primary=False, dials_out=False):
        servers = tuple(ServerAddresses(wan=address, dials_out=dials_out) for address in addresses)
        return self.wan.join(
            DatacenterReport(authority=cluster_of(name).authority, servers=servers, is_primary=is_primary)
        )

    def test_addresses(self):
        """A datacenter is called at its alive servers, its stored addresses and the hosts to join, but never here."""
        self.assertEqual(self.wan.addresses_of(self.known, ""), ["10.0.0.1:30", "stored:1"])
        self.joins.append("10.0.0.1:8302")
        self.assertEqual(self.result(self.wan.configured_addresses(self.known)), ["10.0.0.1:1"])
        self.pools.wan = None
        self.assertEqual(self.wan.own_servers(), ())

    def test_singlePort(self):
        """A server with a single port also tries the WAN addresses of the others, where they are known."""
        self.wan.own_servers = lambda: (ServerAddresses(rpc="own:1", wan="own:1"),)
        self.assertEqual(self.result(self.wan.configured_addresses(self.known)), ["stored:2"])

    def test_events(self):
        """Only changes of members of the WAN pool are passed on."""
        heard, event = [], MemberEvent(EventKind.JOIN, self.members[-1])
        self.wan.listen(heard.append)
        for pool, one in ((self.pools.lan, event), (self.pools.wan, object()), (self.pools.wan, event)):
            self.tell(pool, one)
        self.assertEqual(heard, ["dc2"])

    def test_join(self):
        """A datacenter counts as joined only if a server of its report is alive in the pool."""
        self.result(self.join("10.0.0.1:31"))
        self.pools.join.assert_not_called()
        self.assertFails(Unavailable, "set their ports.serf_wan", self.join, "")
        for name, is_primary, has_advice in (("dc2", True, False), ("dc3", False, False), ("dc3", True, True)):
            error = self.assertFails(
                Unavailable, "not in the WAN", self.join, "10.0.0.1:21", name=name, is_primary=is_primary
            )
            self.assertEqual("primary_datacenter" in str(error), has_advice)
        self.pools.join.side_effect = lambda *_, wan: succeed(
            self.members.append(server_member("a", dc="dc2", port=40))
        )
        self.result(self.join("10.0.0.1:41"))

    def test_closedSite(self):
        """The addresses of a datacenter that only dials out are not joined, since they may be those of strangers."""
        self.assertFails(Unavailable, "not in the WAN", self.join, "10.0.0.1:21", dials_out=True)
        self.pools.join.assert_not_called()

    def test_prune(self):
        """A server leaves the pool only if it has failed, and its datacenter no longer names it."""
        self.wan.prune("dc2", ["failed"])
        self.pools.wan.force_leave.assert_not_called()
        self.wan.prune("dc2", [])
        self.pools.wan.force_leave.assert_called_once_with("failed.dc2", prune=True)

    def test_firstJoin(self):
        """Only the first server of a new datacenter joins the primary before it leads."""
        self.wan.join_primary(None)
        self.wan.join_primary(replace(self.founding, cluster=replace(self.founding.cluster, datacenters=(self.known,))))
        self.pools.join.assert_called_once_with(["stored:2"], wan=True)


class CallTests(_AgentTestCase):
    """A request to several servers."""

    def test_refusals(self):
        """
        C{first_response} tries the servers in turn, and stops at a final refusal only with C{trusts_refusals}. If no
        server responds, it fails with a final refusal if there was one, and otherwise with L{Unavailable}.
        """
        calls = server_calls.SetupCalls(self.network, first_file().private_key, self.load(), self.environment, Mock())
        self.responses = {"final": SetupRefused("no"), "later": SetupRefused("no", False), "ok": SetupResponse()}
        self.responses["silent"] = Deferred()
        for addresses, trusts, outcome in (
            (["final", "ok"], True, SetupRefused),
            (["final", "ok"], False, SetupResponse),
            (["off", "later", "silent", "ok"], True, SetupResponse),
            (["off", "final"], False, SetupRefused),
            (["off", "later"], False, Unavailable),
        ):
            done = Deferred.fromCoroutine(calls.first_response(addresses, None, None, trusts_refusals=trusts))
            self.clock.advance(server_calls.NEXT_SECONDS)
            self.assertIsInstance(self.successResultOf(done.addErrback(lambda reason: reason.value)), outcome)


class StartTests(_AgentTestCase):
    """The start of the server C{s1}."""

    def setUp(self):
        super().setUp()
        self.files = {}
        self.stores = SimpleNamespace(node_id=id_of("s1"), log=SimpleNamespace(last=0), snapshots=Mock(list=list))
        vars(self.stores).update(files=Inline(), configuration=Inline(), named_files=FilesInMemory(self.files))
        self.patch(start, "make_links", Mock())

    def begin(self, name="s1"):
        configuration = self.load("-server", f"-node={name}")
        self.preparation = start.SecuredStart(configuration, self.stores, self.network, self.environment)
        return Deferred.fromCoroutine(self.preparation.run(lambda: succeed(configuration), lambda: True))

    def invite(self, role=SERVER):
        self.variables[INVITATION_VARIABLE] = replace(INVITATION, role=role, new_datacenter="dc2").line()

    def test_founds(self):
        """A new server makes a cluster, and keeps it at its next start. It cannot start with another name."""
        self.assertFails(CannotSetUp, "is not valid", self.begin, "a..b")
        self.result(self.begin())
        first = self.preparation.secured.file
        self.result(self.begin())
        self.assertEqual((self.preparation.secured.file, self.preparation.secured.is_new), (first, False))
        self.assertFails(CannotSetUp, "node name is now s2", self.begin, "s2")

    def test_otherCluster(self):
        """A data directory with the files, the log or a snapshot of another cluster is refused."""
        for change in (
            lambda: self.files.update({"serf/local.keyring": b"[]"}),
            lambda: setattr(self.stores.log, "last", 1),
            lambda: setattr(self.stores.snapshots, "list", lambda: [object()]),
        ):
            self.setUp()
            change()
            self.assertFails(CannotSetUp, "cannot be secured in place", self.begin)

    def test_fullDisk(self):
        """A new cluster does not start unless its keys are stored. An existing one does."""
        self.stores.named_files.write = Mock(side_effect=DiskFull("full"))
        self.assertFails(DiskFull, "", self.begin)
        self.files[SECURED_AGENT_FILE] = encode(first_file())
        self.result(self.begin())

    def test_invited(self):
        """An invited agent keeps its key, tries until a server decides, and never founds a cluster instead."""
        self.invite(CLIENT)
        self.assertFails(CannotSetUp, "but this is a server", self.begin)
        self.invite()
        self.responses["a:1"] = SetupRefused("expired")
        self.assertFails(CannotSetUp, "is refused: expired", self.begin)
        stored = self.files[SECURED_AGENT_FILE]
        self.variables.clear()
        self.assertFails(CannotSetUp, "is not yet admitted", self.begin)
        self.invite()
        self.responses.clear()
        starting = self.begin()
        self.assertNoResult(starting)
        self.responses["a:1"] = SetupResponse()
        self.clock.advance(1)
        self.assertFails(CannotSetUp, "has no credentials", lambda: starting)
        self.assertEqual(self.files[SECURED_AGENT_FILE], stored)
        self.invite(DATACENTER)
        self.assertFails(CannotSetUp, "has no report", self.begin)

    def test_unusedInvitation(self):
        """An admitted agent warns only of an invitation from another cluster."""
        secured = Mock(file=AgentFile(credentials=credentials_of(self.founding.cluster)))
        for root, warns in (
            (None, False),
            (fingerprint(founding().cluster.authority.roots[0]), False),
            ("other", True),
        ):
            warnings = AgentWarnings()
            if root:
                self.variables[INVITATION_VARIABLE] = replace(INVITATION, fingerprint=root).line()
            self.result(report_unused_invitation(secured, self.load(), self.environment, Inline(), warnings))
            self.assertEqual(bool(warnings.codes), warns)

    def test_accepted(self):
        """
        An invited server retries after a refusal that is not final, and then starts in the datacenter that its
        invitation is for.
        """
        signed = first_file()
        certificate = chain_of(signed.founding.cluster)[0].public_bytes(Encoding.PEM).decode()
        report = report_of(signed.founding.cluster, (), is_primary=True)
        for role, datacenter in ((SERVER, "dc1"), (DATACENTER, "dc2")):
            self.files.clear()
            self.invite(role)
            self.responses["a:1"] = SetupRefused("later", is_final=False)
            starting = self.begin()
            credentials = replace(signed.credentials, certificate=certificate)
            self.responses["a:1"] = SetupResponse(credentials=credentials, report=report)
            self.clock.advance(1)
            self.successResultOf(starting)
            self.assertEqual(self.preparation.settings["datacenter"], datacenter)


class RenewalTests(_AgentTestCase):
    """When the server C{s1} asks another one for credentials. It has stored the address of C{s2}."""

    S2 = ServerAddresses(name="s2", rpc="10.0.0.1:8300", lan="10.0.0.1:8301")

    def begin(self, *others, is_new=True, can_sign=False, is_due=False, version="1"):
        self.setUp()
        configuration = self.load("-server", "-node=s1")
        servers = (ServerAddresses(name="s1", rpc="former:1", lan="10.0.0.9:1"), *others)
        self.secured = Mock(
            credentials=replace(credentials_of(self.founding.cluster), servers=servers),
            file=first_file(),
            trust=SimpleNamespace(version=1, removed_keys=()),
            remember_servers=lambda servers: succeed(None),
            is_new=is_new,
            can_sign=can_sign,
            is_due=is_due,
        )
        self.renewal = CredentialsRenewal(
            self.secured, configuration, self.pools, self.network, self.environment, Inline(), Mock(), Mock()
        )
        self.responses[self.S2.rpc], self.own = SetupResponse(), str(configuration.rpc_advertise)
        if version:
            self.tell(self.pools.lan, MemberEvent(EventKind.JOIN, server_member("s2", **{VERSION_TAG: version})))
        self.start(self.renewal)

    def asks(self, seconds=2 * CHECK_SECONDS):
        self.clock.pump([seconds / 4] * 4)
        called, self.called = self.called, []
        return bool(called)

    def test_reasons(self):
        """
        A server asks for credentials at its start, for a newer version, when it is alone, and for a certificate that it
        cannot sign.
        """
        for state, asks in (
            ({}, False),
            ({"is_new": False}, True),
            ({"is_new": False, "can_sign": True}, True),
            ({"version": "2"}, True),
            ({"version": ""}, True),
            ({"is_due": True}, True),
            ({"is_due": True, "can_sign": True}, False),
        ):
            self.begin(self.S2, **state)
            self.assertEqual(self.asks(), asks, state)
        for can_sign in (False, True):
            self.begin(is_new=False, can_sign=can_sign)
            self.assertEqual(self.asks(), not can_sign)

    def test_events(self):
        """
        A TLS error with a server of the own datacenter makes the agent ask for new credentials. WAN events, joins of
        client agents or of itself, and TLS errors with other datacenters do not.
        """
        self.begin(self.S2)
        newer = {VERSION_TAG: "2"}
        self.tell(self.pools.wan, MemberEvent(EventKind.JOIN, server_member("s3", **newer)))
        for event in (
            object(),
            *(MemberEvent(EventKind.JOIN, one) for one in (member("c1"), server_member("s1", **newer))),
        ):
            self.tell(self.pools.lan, event)
        for datacenter, asks in (("dc2", False), ("dc1", True)):
            self.renewal.on_tls_error(SimpleNamespace(datacenter=datacenter))
            self.assertEqual(self.asks(), asks)

    def test_refusals(self):
        """
        A server asks for credentials again soon after an error, late after a final refusal, and never after removal.
        """
        for error, soon, late in (
            (Unavailable(), True, True),
            (SetupRefused("no"), False, True),
            (SetupRefused("no", is_removed=True), False, False),
        ):
            self.begin(self.S2, version="2")
            self.responses[self.S2.rpc] = error
            self.assertEqual([self.asks(), self.asks(60), self.asks(2 * REFUSED_SECONDS)], [True, soon, late])

    def test_addresses(self):
        """A renewing server never calls itself, has one request at a time, and joins the others' stored addresses."""
        self.begin(ServerAddresses(name="s3", rpc="10.1.2.3:8300"), self.S2, version="")
        self.responses[self.S2.rpc] = Deferred()
        self.pools.join.assert_called_once_with([self.S2.lan], takes_turns=True)
        self.assertEqual(self.result(self.renewal.gossip_addresses()), [("10.0.0.1", 8301)])
        self.clock.advance(CHECK_SECONDS)
        self.renewal.on_tls_error(SimpleNamespace(datacenter=""))
        self.clock.pump([1] * 10)
        self.assertEqual((self.called, self.own), ([self.S2.rpc], "10.1.2.3:8300"))

    def test_stoppedEarly(self):
        """An agent that stops before its pools are open joins nobody."""
        self.begin(self.S2, version="")
        opened = Deferred()
        self.pools.join.reset_mock()
        self.pools.when_open = lambda: opened
        self.renewal.startService()
        self.renewal.stopService()
        opened.callback(None)
        self.pools.join.assert_not_called()


class DefaultTokenTests(FoundedTestCase):
    """
    The tokens for requests without one.

    @ivar tokens: whether each token that the servers have may write ACLs, or their error for it.
    """

    def setUp(self):
        super().setUp()
        self.tokens = {"root": True, "plain": False, "allow": RootDenied(), "down": NoLeader()}
        self.own, self.warnings, self.asked = AgentTokens(), AgentWarnings(), []
        self.guard = DefaultTokenGuard(self.own, self.ask, "dc1", self.warnings, self.clock)
        self.own.listen(self.guard.on_changed)

    def ask(self, method, request, context):
        self.asked.append(context.token)
        found = self.tokens.get(context.token, ACLNotFound())
        if isinstance(found, Exception):
            raise found
        if method == "ACL.Authorize":
            return [ACLAuthorizationResponse(allow=found)]
        return ReadResponse(1, ACLTokenResponse(token=ACLToken()))

    def test_changes(self):
        """
        A new default or DNS token is refused if it is a management token, or if no server can be asked. Ordinary and
        unknown tokens are accepted.
        """
        for token, error in (("root", BadRequest), ("down", Unavailable)):
            self.assertFails(error, "the new dns token", self.guard.set, "dns_token", token)
            self.assertFails(ConfigurationError, "acl.tokens.default", self.guard.check_reload, {"default": token})
        for token in ("plain", "allow", "unknown"):
            self.result(self.guard.set("default", token))
            self.assertEqual(self.own.default, token)

    def test_inUse(self):
        """A token in use is checked until it exists. The warning lasts while it is a management token, and in use."""
        self.own.configure({"default": "later", "dns": "plain"})
        self.start(self.guard)
        self.tokens["later"] = True
        self.asked.clear()
        self.clock.advance(60)
        self.assertEqual((len(self.warnings.codes), self.asked), (1, ["later"]))
        self.tokens["later"] = False
        self.clock.advance(60)
        self.assertEqual(self.warnings.codes, ())
        self.own.configure({"default": "root"})
        self.clock.advance(0)
        for tokens, count in (({"default": "root", "dns": "down"}, 1), ({"dns": "down"}, 0)):
            self.own.configure(tokens)
            self.assertEqual(len(self.warnings.codes), count)

    def test_notYetKnown(self):
        """A token is checked again if the servers have not shown it, whether by an empty response or by an outage."""
        for response in (ReadResponse(1, ACLTokenResponse()), NoLeader()):
            ask = Mock(side_effect=[[], response, [ACLAuthorizationResponse(allow=True)]])
            warnings = AgentWarnings()
            guard = self.start(DefaultTokenGuard(AgentTokens({"default": "a"}), ask, "dc1", warnings, self.clock))
            self.clock.advance(1)
            guard.stopService()
            self.assertEqual(len(warnings.codes), 1)


class MissingPartTests(FoundedTestCase):
    """Steps that find less than they need."""

    def test_forgottenDatacenter(self):
        """A datacenter that was forgotten before its turn is not called."""
        self.patch(exchange, "known_datacenter", lambda cluster, name: None)
        job = Mock()
        self.successResultOf(Deferred.fromCoroutine(exchange.DatacenterExchange._exchange(job, Mock())))
        self.assertEqual(job.mock_calls, [])

    def test_noCredentials(self):
        """A server without credentials cannot sign, although it has a copy of the cluster's record."""
        self.assertFalse(secured_agent._can_sign(SimpleNamespace(server_copy=Mock(), credentials=None)))
