"""When the streams without a token get a new default token."""

from types import SimpleNamespace

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.tokens.stream_tokens import GRACE_SECONDS, RETRY_SECONDS, StreamTokens
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import UNKNOWN_ACCESSOR, ACLDisabled, Cancelled, NoKnownServers, PermissionDenied
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import ACLTokenResponse

TOKEN = ACLToken(accessor_id="accessor", secret_id="new")


class SwitchTests(SynchronousTestCase):
    """
    One stream has the token C{old}.

    @ivar follower: what a stale read of a token gives: the token, None, an error or a Deferred.
    @ivar leader: the same for a read at the leader.
    @ivar accessors: what this agent's next lookups of permissions give: an accessor ID or an error. The last one stays.
    """

    def setUp(self):
        self.clock, self.asked, self.received = Clock(), [], []
        self.follower, self.leader, self.accessors = TOKEN, TOKEN, ["accessor"]
        context = SimpleNamespace(
            clock=self.clock,
            token_resolver=object(),
            status=SimpleNamespace(datacenter="dc1"),
            slices=SimpleNamespace(run=lambda steps: succeed([*steps])),
            ask=self.ask,
            authorizer=self.authorizer,
        )
        self.tokens = StreamTokens(context)
        self.tokens.change("old")
        self.tokens.follow("old", self.receive)

    def receive(self, token):
        self.received.append(token)

    def ask(self, method, request, context):
        self.asked.append(request.token_id)
        result = self.follower if request.options.allow_stale else self.leader
        if isinstance(result, Exception):
            raise result
        return result if isinstance(result, Deferred) else ReadResponse(1, ACLTokenResponse(token=result))

    def authorizer(self, token):
        result = self.accessors.pop(0) if len(self.accessors) > 1 else self.accessors[0]
        if isinstance(result, Exception):
            raise result
        return SimpleNamespace(accessor=result)

    def test_decision(self):
        """A stream gets a new token only if the leader refuses it, or this agent has its real permissions."""
        down, unresolved = NoKnownServers(), TokenUnresolved(succeed(None))
        for follower, leader, accessors, is_passed_on in (
            (TOKEN, down, ["accessor"], True),
            (TOKEN, TOKEN, [UNKNOWN_ACCESSOR], False),
            (TOKEN, TOKEN, [unresolved, "accessor"], True),
            (TOKEN, TOKEN, [unresolved, UNKNOWN_ACCESSOR], False),
            (TOKEN, TOKEN, [PermissionDenied()], True),
            (None, TOKEN, [UNKNOWN_ACCESSOR], False),
            (None, None, [UNKNOWN_ACCESSOR], True),
            (ACLNotFound(), down, ["accessor"], False),
            (ACLNotFound(), ACLNotFound(), [UNKNOWN_ACCESSOR], True),
            (ACLDisabled(), down, [UNKNOWN_ACCESSOR], True),
            (down, down, ["accessor"], False),
        ):
            self.setUp()
            self.follower, self.leader, self.accessors = follower, leader, [*accessors]
            self.tokens.change("new")
            self.assertEqual(self.received, ["new"] * is_passed_on, (follower, leader, accessors))

    def test_grace(self):
        """A stream whose token is deleted waits only a few seconds for the check of the new one."""
        self.follower = NoKnownServers()
        self.tokens.change("new")
        waits = []
        for seconds in (0, GRACE_SECONDS - 1, 1):
            self.clock.advance(seconds)
            waits.append(self.tokens.is_about_to_switch(self.receive))
        self.assertEqual(waits, [True, True, False])

    def test_withoutStreams(self):
        """The attempts to check a token end with the last stream."""
        self.follower = NoKnownServers()
        self.tokens.change("new")
        self.tokens.unfollow(self.receive)
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_replacedDuringCheck(self):
        """The attempts to check a token end when it is replaced, also if the cancelled call gives a usual error."""
        self.follower = Deferred(lambda call: call.errback(Cancelled()))
        self.tokens.change("new")
        self.follower = TOKEN
        self.tokens.change("newer")
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual(self.asked, ["new", "newer"])
