"""Which global tokens a former primary without token replication changes, deletes and keeps."""

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import BEGINNING, SECOND, Served
from tests.door.guarded import an_id
from tests.leader.restricting import restrict
from txconsul.language.go.time import pack_time
from txconsul.leader.acl.replication import RemainingTokens, has_remaining_tokens, newest_replicated_token
from txconsul.leader.cluster_identity import ClusterIdentity
from txconsul.leader.replication import ReplicationSource
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchDeleteRequest, ACLTokenBatchSetRequest
from txconsul.records.command import Command

ONE, TWO = an_id(1), an_id(2)


def at(seconds):
    return BEGINNING + seconds * SECOND


def create(served, accessor, seconds, description="", local=False):
    """Create a token at a time, in place of an earlier one with this accessor ID."""
    if accessor != ANONYMOUS:
        served.context.propose(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(accessor,)))
    token = ACLToken(accessor_id=accessor, secret_id=f"secret-{accessor}", description=description, local=local)
    token = replace(token, create_time=pack_time(at(seconds)))
    served.context.propose(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))


class _Primary(ReplicationSource):
    """A primary that has had each token of the first five seconds."""

    until = at(5)

    def shared_until(self):
        return self.until

    async def store_shared_until(self, time):
        self.until = max(self.until, time)


class RoundTests(SynchronousTestCase):
    """One comparison with the primary. C{before_read} runs between its list and its read of whole tokens."""

    def setUp(self):
        self.here, self.there, self.primary = Served(), Served(), _Primary()
        self.here.context.primary, self.here.context.ask = "dc0", self.ask
        self.before_read = lambda: None
        restrict(self.there, 'acl = "read"')

    def ask(self, method, request, context):
        if method == "ACL.TokenBatchRead":
            self.before_read()
        return maybeDeferred(self.there.door.call, method, replace(request, datacenter="dc1"), context)

    def remaining(self):
        """Compare the tokens, and return the descriptions of those that are here then."""
        done = Deferred.fromCoroutine(RemainingTokens(self.here.context, self.primary).copy(0))
        self.here.clock.pump([1] * 3)
        self.successResultOf(done)
        return [token.description for token in self.here.store.tables.acl.global_tokens()]

    def test_deleted(self):
        """
        A token that the primary datacenter lacks is deleted if the primary once had it, and kept if it was created
        later.
        """
        create(self.here, ONE, 5, "shared")
        create(self.here, TWO, 6, "late")
        self.assertEqual(self.remaining(), ["late"])

    def test_changed(self):
        """A token follows a change in the primary."""
        create(self.here, ONE, 1, "old")
        create(self.there, ONE, 1, "new")
        self.assertEqual(self.remaining(), ["new"])

    def test_createdAgain(self):
        """A token is deleted if the primary has given its accessor ID to a new one."""
        create(self.here, ONE, 1, "old")
        create(self.there, ONE, 9, "other")
        self.assertEqual(self.remaining(), [])

    def test_createdAgainAfterList(self):
        """The old secret does not get the fields of a token that has taken its accessor ID since the list."""
        create(self.here, ONE, 1, "old")
        create(self.there, ONE, 1, "new")
        self.before_read = lambda: create(self.there, ONE, 9, "other")
        self.assertEqual(self.remaining(), ["old"])

    def test_anonymous(self):
        """The anonymous token follows that of the primary, whenever that was created."""
        create(self.here, ANONYMOUS, 1, "old")
        create(self.there, ANONYMOUS, 9, "new")
        self.assertEqual(self.remaining(), ["new"])

    def test_newerSharedToken(self):
        """An older token is deleted if the primary has a newer one from here, but not for one of its own."""
        for created_there, expected in ((8, ["newer"]), (9, ["older", "newer"])):
            self.setUp()
            create(self.here, ONE, 7, "older")
            create(self.here, TWO, 8, "newer")
            create(self.there, TWO, created_there, "newer")
            self.assertEqual(self.remaining(), expected)


class StateTests(SynchronousTestCase):
    def test_hasRemainingTokens(self):
        """Neither local nor replicated tokens count as remaining."""
        for local, replicates, expected in ((False, False, True), (True, False, False), (False, True, False)):
            served = Served()
            served.context.acl.replicates_tokens = replicates
            create(served, ONE, 1, local=local)
            self.assertIs(has_remaining_tokens(served.context), expected)

    def test_newestReplicatedToken(self):
        """
        C{newest_replicated_token} returns the newest token's creation time only if tokens are replicated and the stored
        identity shows a full copy of the primary's. Otherwise it returns 0.
        """
        primary = ClusterIdentity(acls=str(at(1)))
        for replicates, identity, expected in (
            (True, primary, at(2)),
            (False, primary, 0),
            (True, replace(primary, shared_until=at(1)), 0),
            (True, ClusterIdentity(acls=str(at(0))), 0),
        ):
            served = Served()
            served.context.acl.replicates_tokens = replicates
            create(served, ANONYMOUS, 1)
            create(served, ONE, 2)
            self.assertEqual(newest_replicated_token(served.context, identity), expected)
