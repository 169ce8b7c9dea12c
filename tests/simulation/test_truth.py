"""Responses equal those from a fresh copy of the state, and planted mistakes that this comparison must find."""

from functools import partial

from twisted.internet.defer import gatherResults
from twisted.trial.unittest import SynchronousTestCase

from tests import SEED_BASE, long_search, planted_error, slow
from tests.simulation.random_writes import RULE_SETS
from tests.simulation.truth import TruthWorld
from txconsul.agent.cache import cache_options
from txconsul.agent.tokens.default_token import DefaultToken
from txconsul.api.dns.catalog_lookups import Lookups
from txconsul.api.methods.catalog import query_execution
from txconsul.basics.caching import entry as cache_entry
from txconsul.door import long_reads
from txconsul.door.token_watches import TokenWatches
from txconsul.state.db.watches import table

#: Few reads that use every cache before the door.
CACHED = r"^(health|catalog)/service/web$|^catalog/datacenters|^(web.service|far.query|imported.query).consul"


def move(world, number):
    """Give a node of the service C{web} another address."""
    body = {"Node": "box", "Address": f"192.0.2.{number}", "Service": {"Service": "web"}}
    return world.write(("PUT", "catalog/register", body))


@slow
class TruthTests(SynchronousTestCase):
    """No response is wrong."""

    def assertRight(self, world):
        """Nothing was found, although all kinds of responses were compared."""
        self.assertEqual(len(world.findings), 0, "\n".join(world.findings.values()))
        self.assertLessEqual({"current", "settled", "blocking", "dns"}, {*world.compared})

    def test_everyRead(self):
        """Every sample read and DNS name gives the right response during a random write and a change of permissions."""
        with TruthWorld(1) as world:
            world.round(lambda: gatherResults([world.write(), world.change_permissions()]))
        self.assertRight(world)

    def test_everyChange(self):
        """
        Cached reads give the right responses after an import from a peer, a restore, a join or leave, and changes of
        ACL rules and of agents.
        """
        with TruthWorld(2, CACHED) as world:
            world.round(lambda: gatherResults([world.import_from_peer(), move(world, 9)]))
            for change in (world.import_from_peer, world.restore, world.join_or_leave):
                world.round(change)
            world.round(lambda: world.set_rules({"app": "", "dns": ""}))
            world.round(world.change_agents)
        self.assertRight(world)

    def test_protocols(self):
        """The UI's list follows the protocol that decides whether a gateway's wildcard includes a service."""
        listeners = [{"Port": 80, "Protocol": "http", "Services": [{"Name": "*"}]}]
        entries = (
            {"Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners},
            {"Kind": "service-resolver", "Name": "web", "Redirect": {"Service": "db"}},
            {"Kind": "service-defaults", "Name": "db", "Protocol": "http"},
        )
        with TruthWorld(0, "ui/services$|^web.ingress") as world:
            world.round(lambda: world.set_rules({"app": RULE_SETS[1]}))
            for entry in entries:
                world.round(partial(world.write, ("PUT", "config", entry)))
        self.assertRight(world)

    def test_cutOff(self):
        """Catalog and DNS responses are right after a client agent was cut off during a restore."""
        with TruthWorld(2, "^catalog/service/web$|^web.service.consul") as world:
            world.round(lambda: move(world, 9))
            world.round(lambda: world.while_cut_off(world.restore))
        self.assertRight(world)

    def test_longCutOff(self):
        """Keys are right after a client agent was cut off for so long that its blocking queries have failed."""
        with TruthWorld(3, "^kv/shop/a$|^web.service.consul") as world:
            world.round(lambda: world.write(("PUT", "kv/shop/a", "0")))
            world.round(lambda: world.while_cut_off(partial(world.write, ("PUT", "kv/shop/a", "1")), 60))
        self.assertRight(world)

    def test_restoreAtReplicaFirst(self):
        """Watches and the cache follow a restore that reaches their subscription before the leader has it."""
        with TruthWorld(0, "^health/service/web$|^web.service.consul") as world:
            world.round(lambda: move(world, 9))
            world.round(world.restore_at_replica_first)
        self.assertRight(world)

    def test_restoreDuringVerification(self):
        """Queries follow a restore if they have no watch at that moment, or arrive just afterwards."""
        with TruthWorld(0, "^catalog/service/web$|^web.service.consul") as world:
            world.round(lambda: move(world, 9))
            world.round(world.restore_during_verification)
        self.assertRight(world)

    @long_search
    def test_random(self):
        """
        All responses are right during ten rounds of random changes. With the seed 3, the client agent does not stream.
        """
        with TruthWorld(SEED_BASE + 3) as world:
            world.run(10)
        self.assertRight(world)


@planted_error
class MistakeTests(SynchronousTestCase):
    """Each mistake is found."""

    def findings(self, reads, *changes):
        """What is wrong with some reads after some changes. @param changes: functions of the world."""
        with TruthWorld(0, reads) as world:
            for change in changes:
                world.round(lambda change=change: change(world))
        return "\n".join(world.findings)

    def test_permissions(self):
        """
        The comparison finds an outdated cached response and a stuck blocking query if nothing watches the permissions
        of tokens.
        """
        self.patch(TokenWatches, "watch", lambda *arguments: None)
        found = self.findings("^health/service/web$", lambda world: world.set_rules({"app": ""}))
        self.assertIn("settled: GET /v1/health/service/web?cached at server1", found)
        self.assertIn("still waiting: GET /v1/health/service/web?index=0 at server1", found)

    def test_indexBeforeRestore(self):
        """
        The comparison finds a stuck blocking query and an outdated cached response if a request with an index from
        before a restore waits for its whole time.
        """
        self.patch(cache_entry, "LOST_INDEX_SECONDS", 1e9)
        reads = "^health/service/web$|^web.service.consul"
        found = self.findings(reads, partial(move, number=9), TruthWorld.restore_at_replica_first)
        self.assertIn("still waiting: GET /v1/health/service/web?index=0&stale at client1", found)
        self.assertIn("settled: GET /v1/health/service/web?cached at client1", found)

    def test_otherToken(self):
        """The comparison finds a wrong cached DNS answer if DNS watches its request without the token that it uses."""
        self.patch(DefaultToken, "watch", lambda self, calls, callback: self._door.watch(calls, callback))

        def set_tokens(token):
            return lambda world: world.set_agent_tokens("dns", token)

        moves = [partial(move, number=number) for number in range(10, 14)]
        found = self.findings("^web.service.consul", set_tokens(""), set_tokens("app"), *moves)
        self.assertRegex(found, "DNS web.service.consul A at .* with use_cache")

    def test_datacenters(self):
        """
        The comparison finds a wrong DNS answer if DNS caches the empty result of a prepared query until the state
        changes.
        """
        query = Lookups.query

        async def cacheable(self, name, datacenter):
            response = await query(self, name, datacenter)
            self.is_cacheable = not response.failovers
            return response

        self.patch(Lookups, "query", cacheable)
        self.assertIn("DNS far.query.consul", self.findings("^far.query", TruthWorld.join_or_leave))

    def test_watchKeys(self):
        """The comparison finds a wrong DNS answer if a prepared query does not watch its instances."""
        self.patch(query_execution, "_watch_keys", lambda server, request: (table("prepared-queries"),))
        found = self.findings("^imported.query", TruthWorld.import_from_peer, TruthWorld.import_from_peer)
        self.assertIn("DNS imported.query.consul", found)

    def test_anyAge(self):
        """The comparison finds an outdated response if a cached prepared query is never executed again."""
        self.patch(cache_options, "DEFAULT_MAX_AGE_SECONDS", 1e9)
        found = self.findings("^query/imported", TruthWorld.import_from_peer)
        self.assertIn("settled: GET /v1/query/imported/execute?cached", found)

    def test_pauses(self):
        """The comparison finds a wrong response if long reads share one list across their pauses."""
        shared = []

        def filter_readable(authorizer, rows, visible):
            shared.clear()
            for row in rows:
                shared.extend(authorizer.filter_readable([row], visible))
                yield
            return [*shared]

        self.patch(long_reads, "filter_readable", filter_readable)
        self.assertIn("current: GET /v1/health/checks/web", self.findings("^health/checks/web$", TruthWorld.write))
