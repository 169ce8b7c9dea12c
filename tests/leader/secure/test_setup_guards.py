"""Each reason for which a server refuses to invite, admit or renew an agent or a datacenter."""

from msgspec.structs import replace

from tests import slow
from tests.leader.secure.founded import NOW, caller, founding, id_of, invitation, member, record
from tests.leader.secure.setting_up import SetupTestCase
from txconsul.api.methods.secure.errors import (
    BadInvitationRequest,
    CannotForgetDatacenter,
    InvitationNotFound,
    TooManyInvitations,
)
from txconsul.connect.ca import known_datacenters
from txconsul.language.duration import SECOND
from txconsul.leader.secure import invitations
from txconsul.leader.secure.failure_limit import BURST
from txconsul.leader.secure.invitations import KEPT_SECONDS, InvitationExpiry, is_open
from txconsul.leader.secure.removal import removed_key
from txconsul.leader.secure.writer import NotYetFounded
from txconsul.records.secure.cluster import DATACENTER, SERVER, KnownDatacenter, ServerCopy, StoredReplacement
from txconsul.records.secure.invitation import InvitationRequest, parse_invitation
from txconsul.records.secure.replacement import WRITING
from txconsul.records.secure.setup import SetupRequest
from txconsul.serf.messages import MemberStatus
from txconsul.state.history.authors import NOBODY


class InvitationTests(SetupTestCase):
    """Creating, listing and ending invitations."""

    def create(self, **fields):
        return parse_invitation(self.result(self.invitations.create(InvitationRequest(**fields), NOBODY)).invitation)

    def test_invalid(self):
        """A request for an invitation with an invalid field is refused with the cause, and nothing is stored."""
        for cause, fields in (
            ("Role must be", {"role": "root"}),
            ("Uses must be", {"uses": -1}),
            ("TTL must be", {"ttl": SECOND - 1}),
            ("only for client agents", {"role": SERVER, "take_over_after": 60 * SECOND}),
            ("only for client agents", {"new_datacenter": "dc2", "take_over_after": 60 * SECOND}),
            ("TakeOverAfter must be", {"take_over_after": 59 * SECOND}),
            ("TakeOverAfter must be", {"take_over_after": 8761 * 3600 * SECOND}),
            ("Description is longer", {"description": "x" * 257}),
            ("at most 16 addresses", {"addresses": ("a",) * 17}),
            ("is not HOST", {"addresses": ("a:0",)}),
            ("is not HOST", {"addresses": ("a b",)}),
            ("Datacenter and Replace are", {"replace": True}),
            ("Datacenter and Replace are", {"role": SERVER, "new_datacenter": "dc2"}),
            ("needs a name", {"new_datacenter": "a.b"}),
            ("it is this one", {"new_datacenter": "DC1"}),
            ("has one use", {"new_datacenter": "dc2", "uses": 2}),
        ):
            self.assertFails(BadInvitationRequest, cause, self.create, **fields)
        self.assertEqual(self.state.invitations, {})

    @slow
    def test_addresses(self):
        """
        An invitation for a new datacenter has WAN addresses and is refused without the WAN pool. Other invitations have
        the LAN addresses, or those that were requested.
        """
        self.assertEqual(self.create(new_datacenter="dc2").addresses, ("wan:8300",))
        self.wan.clear()
        self.assertFails(BadInvitationRequest, "not in the WAN pool", self.create, new_datacenter="dc2")
        self.assertEqual(self.create().addresses, ("lan:8300",))
        self.assertEqual(self.create(addresses=("a:1",)).addresses, ("a:1",))

    def test_open(self):
        """
        An invitation is no longer open once its expiry time is reached, it is marked as expired, or it is used up.
        """
        for fields, expected in (({}, True), ({"expires": NOW}, False), ({"is_expired": True}, False)):
            self.put(row := invitation(**fields))
            self.assertEqual((is_open(self.state, row, NOW), bool(self.invitations.listed())), (expected, expected))
        self.assertFalse(is_open(self.state, invitation(used=1), NOW))

    def test_limits(self):
        """Only open invitations count for the limit. When the rows are full, a closed one makes room."""
        self.patch(invitations, "OPEN_MAX", 3)
        self.patch(invitations, "ROWS_MAX", 4)
        self.put(invitation("open", expires=NOW + 1), invitation("a", used=1), invitation("b", used=1))
        self.create()
        self.assertEqual(len(self.state.invitations), 4)
        self.create()
        self.assertEqual(self.state.invitations.keys() & {"open", "a", "b"}, {"open", "b"})
        self.assertFails(TooManyInvitations, "3 are open", self.create)

    def test_delete(self):
        """An invitation can be deleted once."""
        self.put(invitation())
        self.result(self.invitations.delete("SECRET", NOBODY))
        self.assertFails(InvitationNotFound, "", self.invitations.delete, "secret", NOBODY)

    def test_expiry(self):
        """An invitation is marked at its time, and deleted a day later. In between nothing is written."""
        self.start(InvitationExpiry(self.writer))
        self.put(invitation())
        index = self.consensus.last_index
        for seconds, marks, writes in ((59, [False], 0), (2, [True], 1), (KEPT_SECONDS, [], 2)):
            self.clock.advance(seconds)
            self.assertEqual([row.is_expired for row in self.state.invitations.values()], marks)
            self.assertEqual(self.consensus.last_index, index + writes)


class RedemptionTests(SetupTestCase):
    """The admission of agents."""

    def setUp(self):
        super().setUp()
        self.put(invitation())

    def test_invitations(self):
        """An invitation must be known and open, and give this role in this datacenter. A refusal stores nothing."""
        self.put(invitation("old", expires=NOW), invitation("used", used=1))
        for cause, fields in (
            ("is not known", {"secret": "other"}),
            ("has expired", {"secret": "old"}),
            ("is used up", {"secret": "used"}),
            ("not for a server", {"role": SERVER}),
            ("not for 'dc2'", {"datacenter": "dc2"}),
            ("is not valid", {"node_name": "a b"}),
            ("not a UUID", {"node_id": "1"}),
        ):
            self.assertRefused(cause, self.redeem, **fields)
        self.assertEqual(list(self.state.agents), ["s1"])

    def test_repeated(self):
        """An admitted key can repeat its request, but only with the same secret, name, ID and role."""
        token = self.redeem().credentials.agent_token
        index = self.consensus.last_index
        self.assertEqual((self.redeem().credentials.agent_token, self.consensus.last_index), (token, index))
        self.assertRefused("is not known", self.redeem, secret="other")
        self.assertRefused("already admitted", self.redeem, node_name="other")
        self.assertRefused("already admitted", self.redeem, node_id=id_of("other"))
        self.assertRefused("not for a server", self.redeem, role=SERVER)
        self.assertRefused("is used up", self.redeem, "other")
        self.put(removed_key(record("new"), NOW))
        self.assertTrue(self.assertRefused("was removed", self.redeem).is_removed)

    def test_furtherInvitations(self):
        """An agent's record names each further invitation that it has presented, while that exists."""
        self.redeem()
        self.put(*map(invitation, "abc"))
        self.redeem(secret="a")
        self.redeem(secret="b")
        self.delete(invitation("a"))
        self.redeem(secret="c")
        self.assertEqual(self.state.agent("new").invitations, ("secret", "b", "c"))

    def test_wrongSecrets(self):
        """After many wrong secrets an address must wait, unless it repeats a request that has succeeded."""
        request = SetupRequest(secret="secret")
        self.redeem()
        self.delete(invitation())
        self.redemption.check_rate(request, caller("other"))
        for _ in range(BURST):
            self.assertRefused("is not known", self.redeem, "other")
        self.assertRefused("too many failed", self.redeem, "other")
        self.assertRefused("too many failed", self.redemption.check_rate, request, caller("other"))
        self.redemption.check_rate(request, caller("new"))

    def test_sharedAddress(self):
        """A right secret does not wait for the wrong ones of another machine behind the same NAT."""
        for _ in range(BURST):
            self.assertRefused("is not known", self.redeem, "other", secret="wrong")
        self.redemption.check_rate(SetupRequest(secret="secret"), caller("new"))
        self.assertEqual(self.redeem().credentials.role, "client")

    def test_takenNames(self):
        """No record, node or member that has not left may have the name or the ID, unless that agent was removed."""
        self.put(invitation(uses=9), record("agent"), removed_key(record("gone"), NOW))
        self.register("node")
        self.register("gone")
        self.members += [member("member"), member("left", MemberStatus.LEFT)]
        for name, owner in (("agent", " agent"), ("node", "existing node"), ("member", "existing node")):
            for what, fields in (("name", {"node_name": name.upper()}), ("ID", {"node_id": id_of(name).upper()})):
                self.assertIn(owner, str(self.assertRefused(f"the node {what} ", self.redeem, **fields)))
        for name in ("left", "new"):
            self.redeem(name)
        self.redeem("again", node_name="gone", node_id=id_of("gone"))

    def test_networks(self):
        """
        After C{BURST} failures from different addresses of one IPv6 network, another address of that network is
        refused.
        """
        for number in range(BURST):
            self.redemption.failures.add(f"fd00::{number}")
        self.assertRefused("too many failed", self.redemption.failures.check, "fd00::ffff")


class DatacenterTests(SetupTestCase):
    """The admission of datacenters."""

    def setUp(self):
        super().setUp()
        self.authority = founding("dc2").cluster.authority
        self.put(invitation(role=DATACENTER, datacenter="dc2"))

    def found(self, name="new", **fields):
        return self.redeem(name, **{"role": DATACENTER, "authority": self.authority, **fields}).report

    def forget(self, name):
        self.result(self.datacenters.forget(name))

    def test_refused(self):
        """The server needs an open invitation for its role, and an authority of its own with the invitation's name."""
        self.put(invitation("old", role=DATACENTER, datacenter="dc2", expires=NOW))
        for cause, fields in (
            ("has expired", {"secret": "old"}),
            ("not for a server", {"role": SERVER}),
            ("not for 'dc3'", {"datacenter": "dc3"}),
            ("has no CA for it", {"authority": None}),
            ("has no CA for it", {"authority": founding("dc3").cluster.authority}),
            ("of datacenter dc1", {"authority": replace(self.authority, roots=self.writer.cluster.authority.roots)}),
        ):
            self.assertRefused(cause, self.found, **fields)
        self.assertEqual(self.writer.cluster.datacenters, ())

    def test_repeated(self):
        """The shared secrets are sent again only for the same key, secret, role and roots."""
        self.assertEqual(self.found().wan_keys, self.writer.cluster.wan_keys)
        self.assertEqual(self.state.invitations["secret"].used, 1)
        index = self.consensus.last_index
        self.assertEqual((self.found().wan_keys, self.consensus.last_index), (self.writer.cluster.wan_keys, index))
        self.assertRefused("is not known", self.found, secret="wrong")
        self.assertRefused("is used up", self.found, "other")
        self.assertRefused("not for a server", self.found, role=SERVER)
        for authority in (None, founding("dc2", "other").cluster.authority):
            self.assertRefused("with another CA", self.found, authority=authority)
        self.delete(invitation())
        self.found()
        self.server.primary = "dc3"
        self.assertRefused("only the primary", self.found)

    def test_useNotYetWritten(self):
        """
        An invitation for a datacenter counts as used up once that datacenter is recorded, even if its own use count is
        still zero.
        """
        self.found()
        self.put(invitation(role=DATACENTER, datacenter="dc2", replace=True))
        self.assertRefused("is used up", self.found, "other")

    def test_existing(self):
        """A known datacenter is replaced only by an invitation that says so."""
        self.change_cluster(datacenters=(KnownDatacenter(authority=founding("dc2", "old").cluster.authority),))
        self.assertRefused("exists already", self.found)
        self.put(invitation(role=DATACENTER, datacenter="dc2", replace=True))
        self.found()
        self.patch(known_datacenters, "DATACENTERS_MAX", 1)
        self.assertIn("at most 1 others", self.datacenters.problem("dc3", False))

    def test_onlyPrimary(self):
        """A secondary datacenter admits and forgets no other, nor does one that is becoming the primary."""
        self.change_cluster(datacenters=(KnownDatacenter(authority=founding("dc3").cluster.authority),))
        for cause, primary in (("only the primary", "dc3"), ("not the primary datacenter yet", "")):
            self.server.primary, self.server.changes_role = primary, lambda primary=primary: not primary
            self.assertRefused(cause, self.found)
            self.assertFails(CannotForgetDatacenter, cause, self.forget, "dc3")
            self.assertEqual([known.name for known in self.writer.cluster.datacenters], ["dc3"])

    def test_forget(self):
        """Only another datacenter that is or was known can be forgotten."""
        self.found()
        self.assertFails(CannotForgetDatacenter, "is the primary datacenter", self.forget, "dc1")
        for _ in range(2):
            self.assertFails(CannotForgetDatacenter, "no datacenter 'dc3' is known", self.forget, "dc3")
            self.forget("dc2")
        self.assertEqual(self.writer.cluster.datacenters, ())


class RenewalTests(SetupTestCase):
    """New certificates for recorded agents."""

    def renew(self, name="c1", **fields):
        return self.issuer.renew(SetupRequest(**{"node_name": name, "token": id_of(name), **fields}), caller(name))

    def keep_copy(self, version, **fields):
        cluster = self.founding.cluster
        cluster = replace(cluster, authority=replace(cluster.authority, version=version, **fields))
        self.copy = ServerCopy(cluster=cluster, servers=(self.founding.agent,))

    def test_refused(self):
        """
        A renewal is refused for a wrong name, an incomplete or unknown record, a deleted token or a removed
        key. The refusal of an unknown agent is final only at the leader.
        """
        agent = self.admit("c1")
        self.admit("half", is_complete=False)
        self.assertEqual(self.renew().agent_token, id_of("c1"))
        self.assertRefused("was invited as c1", self.renew, node_name="c2")
        self.assertRefused("not known here", self.renew, "half")
        for is_leader in (False, True):
            self.set_status(is_leader=is_leader)
            self.assertEqual(self.assertRefused("not known here", self.renew, "new").is_final, is_leader)
        self.result(self.writer.exclusively(lambda: self.writer.delete_tokens([agent.token_accessor])))
        self.assertRefused("was deleted", self.renew)
        self.put(removed_key(agent, NOW))
        self.assertRefused("was removed from the cluster", self.renew)

    def test_tokenNotYetReplaced(self):
        """While a replacement writes the new tokens, an agent whose token was deleted must ask again."""
        agent = self.admit("c1")
        self.result(self.writer.exclusively(lambda: self.writer.delete_tokens([agent.token_accessor])))
        self.put(replace(self.founding.cluster, replacement=StoredReplacement(phase=WRITING)))
        self.assertFalse(self.assertRefused("not been written yet", self.renew).is_final)

    def test_oldState(self):
        """While its file is newer than its state, a server renews only the file's servers that were not removed."""
        self.admit("c1")
        self.keep_copy(1)
        self.renew()
        for _ in range(2):
            self.keep_copy(2)
            self.assertEqual((self.renew("s1").role, self.renew("s1").agent_token), (SERVER, ""))
            self.assertRefused("not yet caught up", self.renew)
            self.keep_copy(2, removed_keys=(caller("s1").key,))
            self.assertRefused("not yet caught up", self.renew, "s1")
            self.delete(self.founding.cluster)
        self.copy = None
        self.assertRaises(NotYetFounded, self.issuer.newest_cluster)

    def test_notCaughtUp(self):
        """Before it has caught up, a server renews the agents that it knows, and tells others to ask again."""
        self.admit("c1")
        self.set_status(caught_up=False)
        self.renew()
        self.assertFalse(self.assertRefused("not yet caught up", self.renew, "new").is_final)
