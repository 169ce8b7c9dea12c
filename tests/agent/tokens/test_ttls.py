"""A token, its roles and its policies are each cached for their own TTL, counted from the reply."""

from collections import Counter
from itertools import product

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from tests.door.guarded import Guarded, an_id
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.agent.tokens.remote_token_resolver import RemoteTokenResolver
from txconsul.configuration.sections.cluster import ACL
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import UNKNOWN_ACCESSOR, NoKnownServers, PermissionDenied
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLToken
from txconsul.records.acl.requests import ACLTokenResponse

DEFAULTS = ACL(
    enabled=True,
    default_policy="deny",
    down_policy="extend-cache",
    policy_ttl=30.0,
    role_ttl=0.0,
    token_ttl=30.0,
    enable_key_list_policy=False,
    enable_token_replication=False,
    enable_token_persistence=False,
    tokens={},
)
HOUR = 3600.0
POLICY = ACLPolicy(id=an_id(2), name="p", rules='acl = "read"')
ROLE = ACLRole(id=an_id(3), policies=(ACLLink(id=POLICY.id),))
TOKEN = ACLToken(accessor_id="a", roles=(ACLLink(id=ROLE.id),))
#: For each kind of object, a version with which the token may do nothing.
REVOKED = {"token": replace(TOKEN, roles=()), "role": replace(ROLE, policies=()), "policy": replace(POLICY, rules="")}


class _Agent:
    """
    A client agent, or a server of a secondary that has replicated nothing. All secrets have the same role.

    @ivar error: what each call raises.
    @ivar delay: the seconds until each reply.
    """

    def __init__(self, is_server=False, **settings):
        self.clock, self.calls, self.error, self.delay = Clock(), Counter(), None, 0.0
        self.objects = {"token": TOKEN, "role": ROLE, "policy": POLICY}
        self.resolver = RemoteTokenResolver(
            self._ask,
            replace(DEFAULTS, **settings),
            "dc2",
            "node",
            self.clock.seconds,
            lambda: 0,
            asked="dc1" if is_server else "",
            store=Guarded().store if is_server else None,
            is_proxy_token=lambda token: False,
            clock=self.clock,
        )

    def _ask(self, method, request, context):
        kind = {"ACL.TokenRead": "token", "ACL.RoleResolve": "role", "ACL.PolicyResolve": "policy"}[method]
        self.calls[kind] += 1
        if self.error is not None:
            raise self.error
        found = self.objects[kind]
        reply = ReadResponse(1, ACLTokenResponse(token=found) if kind == "token" else [found] if found else [])
        return deferLater(self.clock, self.delay, lambda: reply) if self.delay else reply

    def request(self, secret="secret"):
        """Return a Deferred of a request's authorizer."""
        try:
            return succeed(self.resolver.authorizer(secret))
        except TokenUnresolved as unresolved:
            return unresolved.known.addCallback(lambda _: self.resolver.authorizer(secret))


class _AgentTestCase(SynchronousTestCase):
    def works(self, agent, secret="secret", after=0.0):
        """Return whether a token has its permission after some seconds, without waiting."""
        agent.clock.advance(after)
        return self.successResultOf(agent.request(secret)).may("read", "acl")


class ChangeTests(_AgentTestCase):
    """The servers respond."""

    def test_ownTTL(self):
        """A change applies after the TTL of the changed object, and the TTL of another kind does not prolong that."""
        for is_server, (kind, revoked) in product((False, True), [*REVOKED.items(), ("role", None), ("policy", None)]):
            agent = _Agent(is_server, **{f"{name}_ttl": 10.0 if name == kind else HOUR for name in REVOKED})
            self.works(agent)
            agent.objects[kind] = revoked
            found = [self.works(agent, after=9.9), self.works(agent, after=0.2)]
            self.assertEqual(found, [True, False], (is_server, kind))

    def test_countedFromFetch(self):
        """
        A change of a role or policy applies one TTL after it was fetched, also for a token that found it in the cache
        later.
        """
        for is_server, kind, others in product((False, True), ("role", "policy"), (10.0, HOUR)):
            agent = _Agent(is_server, **{f"{name}_ttl": 10.0 if name == kind else others for name in REVOKED})
            self.works(agent, "first")
            agent.objects[kind] = REVOKED[kind]
            found = [self.works(agent, after=9.0), self.works(agent, after=1.1)]
            self.assertEqual(found, [True, False], (is_server, kind, others))

    def test_slowLink(self):
        """With the default TTLs, a request waits for its outdated policy on a link that is always slow."""
        agent = _Agent()
        agent.delay = 0.5
        for secret in ("first", "secret"):
            agent.request(secret)
            agent.clock.pump([0.5] * 31)
        agent.objects["policy"] = REVOKED["policy"]
        agent.clock.advance(1)
        waiting = agent.request()
        agent.clock.pump([0.25] * 8)
        self.assertFalse(self.successResultOf(waiting).may("read", "acl"))

    def test_onlyOwnCalls(self):
        """A short TTL causes calls only for its own kind of object."""
        for is_server, kind in product((False, True), REVOKED):
            agent = _Agent(is_server, **{f"{name}_ttl": 10.0 if name == kind else HOUR for name in REVOKED})
            for _ in range(50):
                self.works(agent, after=1)
            self.assertEqual(agent.calls, {**dict.fromkeys(REVOKED, 1), kind: 5}, (is_server, kind))

    def test_unsetRoleTTL(self):
        """Without C{role_ttl}, a change of a role applies after the shorter of the other TTLs."""
        for short, long in (("token_ttl", "policy_ttl"), ("policy_ttl", "token_ttl")):
            agent = _Agent(**{short: 10.0, long: HOUR})
            self.works(agent)
            agent.objects["role"] = REVOKED["role"]
            self.assertFalse(self.works(agent, after=10), short)

    def test_defaultCalls(self):
        """By default, each token and its role are requested once in 30 s, and so is the policy that all share."""
        agent = _Agent()
        agent.delay = 0.01
        for second in range(0, 120, 2):
            requests = [agent.request(f"secret{number}") for number in range(10) if second >= 2 * number]
            agent.clock.pump([0.01] * 5 + [1.95])
            for request in requests:
                self.successResultOf(request)
        self.assertEqual(agent.calls, {"token": 40, "role": 40, "policy": 4})

    def test_deletedToken(self):
        """
        A cached token fails with L{ACLNotFound} if the servers answer the renewal of its role or policy with that
        error.
        """
        agent = _Agent(token_ttl=HOUR)
        self.works(agent)
        agent.error = ACLNotFound()
        agent.clock.advance(30)
        self.failureResultOf(agent.request(), ACLNotFound)

    def test_refusalOfAnotherToken(self):
        """
        A token keeps working if it has waited for another token's fetch of the same policy, and that fetch is refused.
        """
        agent, refusal = _Agent(token_ttl=HOUR, role_ttl=HOUR), Deferred()
        for secret in ("deleted", "secret"):
            self.works(agent, secret)
        agent.clock.advance(30)
        usual = agent.resolver._ask
        agent.resolver._ask = lambda *call: refusal if call[2].token == "deleted" else usual(*call)
        agent.request("deleted").addErrback(lambda _: None)
        waiting = agent.request()
        refusal.errback(PermissionDenied())
        self.assertTrue(self.successResultOf(waiting).may("read", "acl"))


class OutageTests(_AgentTestCase):
    """The servers fail while a token is current, and its policy is not."""

    def test_downPolicy(self):
        """C{down_policy} applies only after C{token_ttl}."""
        for is_server, policy in product((False, True), ("deny", "allow")):
            agent = _Agent(is_server, token_ttl=100.0, down_policy=policy)
            self.works(agent)
            agent.error, found = NoKnownServers(), []
            for seconds in (50, 49, 1):
                agent.clock.advance(seconds)
                found.append(self.successResultOf(agent.request()).accessor)
            self.assertEqual(found, ["a", "a", UNKNOWN_ACCESSOR], (is_server, policy))

    def test_silentServers(self):
        """Only the first request waits for silent servers, and only for a moment."""
        agent = _Agent(token_ttl=HOUR)
        self.works(agent)
        agent.delay = HOUR
        agent.clock.advance(30)
        waiting = agent.request()
        agent.clock.advance(TRY_SECONDS)
        self.assertTrue(self.successResultOf(waiting).may("read", "acl"))
        self.assertTrue(self.works(agent, after=100))

    def test_silentServersByDefault(self):
        """With the default TTLs, a current token hardly waits for a policy that another token has fetched earlier."""
        agent = _Agent()
        self.works(agent, "first")
        self.works(agent, after=25)
        agent.delay = HOUR
        agent.clock.advance(6)
        waiting = agent.request()
        agent.clock.advance(0.2)
        self.assertTrue(self.successResultOf(waiting).may("read", "acl"))

    def test_stillDown(self):
        """Just after a failed renewal, no request waits for the next one."""
        agent = _Agent(token_ttl=HOUR)
        self.works(agent)
        agent.error = NoKnownServers()
        self.works(agent, after=30)
        agent.error, agent.delay = None, HOUR
        agent.clock.advance(30)
        waiting = agent.request()
        agent.clock.advance(0)
        self.assertTrue(self.successResultOf(waiting).may("read", "acl"))

    def test_afterFailure(self):
        """One failed request extends a policy only by its own TTL, also if the token is extended with it."""
        for is_server, seconds in product((False, True), (30, HOUR)):
            agent = _Agent(is_server, token_ttl=HOUR)
            self.works(agent)
            agent.error = NoKnownServers()
            self.assertTrue(self.works(agent, after=seconds))
            agent.error, agent.objects["policy"] = None, REVOKED["policy"]
            self.assertFalse(self.works(agent, after=30), (is_server, seconds))


@slow
class ClusterTests(LoggingTestCase):
    """Two datacenters, without the replication of tokens."""

    def write(self, path, body):
        response = ask(self.cluster["dc1-server1"], "PUT", f"acl/{path}", body)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def statuses(self, secret):
        """Return how each agent that caches tokens responds to a request that it checks itself."""
        names = ("dc1-client1", "dc2-server1", "dc2-client1")
        return [ask(self.cluster[name], "GET", "agent/metrics", secret=secret).status for name in names]

    def assertApplies(self, kind, replication=ROOT):
        """A change applies at all agents after the TTL of its kind, although the other TTLs are long."""
        access = acl(**{f"{name}_ttl": "3s" if name == kind else "1h" for name in REVOKED})
        access["tokens"]["replication"] = replication
        self.start(1, 1, ("dc1", "dc2"), primary_datacenter="dc1", acl=access)
        policy = self.write("policy", {"Name": "p", "Rules": 'agent_prefix "" { policy = "read" }'})
        role = self.write("role", {"Name": "r", "Policies": [{"Name": "p"}]})
        token = self.write("token", {"Roles": [{"Name": "r"}]})
        self.cluster.advance(1)
        self.assertEqual(self.statuses(token["SecretID"]), [200] * 3)
        id = {"policy": policy["ID"], "role": role["ID"], "token": token["AccessorID"]}[kind]
        self.write(f"{kind}/{id}", {} if kind == "token" else {"Name": kind[0]})
        self.cluster.advance(3)
        self.assertEqual(self.statuses(token["SecretID"]), [403] * 3)

    def test_token(self):
        """A change of a token applies at client agents and in the secondary datacenter after C{token_ttl}."""
        self.assertApplies("token")

    def test_role(self):
        """A change of a role applies at client agents and in the secondary datacenter after C{role_ttl}."""
        self.assertApplies("role")

    def test_policy(self):
        """A change of a policy applies at client agents and in the secondary datacenter after C{policy_ttl}."""
        self.assertApplies("policy")

    def test_policyWithoutReplication(self):
        """
        A change of a policy applies after C{policy_ttl} also if the secondary datacenter has no replication token.
        """
        self.assertApplies("policy", replication="")
