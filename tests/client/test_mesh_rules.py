"""The decisions of a program in the mesh, without I/O."""

from collections import Counter
from itertools import product
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from txconsul.client.mesh.connection_requirements import Requirements
from txconsul.client.mesh.instances import InstanceGroup
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.rules import IntentionRules
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.testing import MemoryCluster

NAMES = ("web", "Web", "web.1", "webx1", "a b", "db")
PATHS = [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]


def random_sources(random, *, with_permissions):
    """Return the sources of an entry: local ones and those of a peer, also wildcards."""
    sources = []
    for name, peer in random.sample([*product((*NAMES[2:], "web", "*"), ("", "far"))], random.randrange(1, 6)):
        has_permissions = with_permissions and random.random() < 0.25
        effect = {"Permissions": PATHS} if has_permissions else {"Action": random.choice(("allow", "deny"))}
        sources.append({"Name": name, "Peer": peer, **effect})
    return sources


@slow
class VerdictTests(SynchronousTestCase):
    def compare(self, policy):
        """Random intentions give each local caller the verdict of C{connect/authorize}."""
        cluster = MemoryCluster(configuration={"default_intention_policy": policy}).start()
        self.addCleanup(cluster.stop)
        server, verdicts = cluster["server1"], set()
        server.ask("PUT", "/v1/config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})
        for seed in seeds("verdicts", 50):
            random = Random(seed)
            for name in ("db", "*"):
                entry = {"Kind": "service-intentions", "Name": name}
                entry["Sources"] = random_sources(random, with_permissions=name != "*")
                self.assertEqual(server.ask("PUT", "/v1/config", entry).status, 200, entry)
            cluster.advance(0.5)
            intentions = server.ask("GET", "/v1/connect/intentions/match?by=destination&name=db").json()["db"]
            rules = IntentionRules("db", intentions, policy == "allow")
            for name, namespace in product(NAMES, ("default", "other")):
                caller = ServiceID("trust.consul", random.choice(("dc1", "dc2")), name, namespace)
                body = {"Target": "db", "ClientCertURI": str(caller)}
                expected = server.ask("POST", "/v1/agent/connect/authorize", body).json()["Authorized"]
                self.assertEqual(not rules.denial(caller), expected, (seed, caller, intentions))
                verdicts.add(expected)
        self.assertEqual(verdicts, {True, False})

    def test_defaultAllow(self):
        """
        With the default policy allow, a program's verdicts on random intentions equal the agent's C{connect/authorize}.
        """
        self.compare("allow")

    def test_defaultDeny(self):
        """
        With the default policy deny, a program's verdicts on random intentions equal the agent's C{connect/authorize}.
        """
        self.compare("deny")

    def test_otherPartition(self):
        """A caller from another partition is denied, even if the default policy allows."""
        caller = ServiceID("trust.consul", "dc1", "web", partition="other")
        self.assertIn("partition", IntentionRules("db", [], True).denial(caller))

    def test_tokenRequired(self):
        """An intention with a JWT denies, whatever the default is."""
        intention = {"SourceName": "web", "Action": "allow", "JWT": {"Providers": [{"Name": "p"}]}}
        for default in (True, False):
            rules = IntentionRules("db", [intention], default)
            self.assertIn("JWT", rules.denial(ServiceID("trust.consul", "dc1", "web")))


class SlashesTests(SynchronousTestCase):
    def verdicts(self, denied, *paths):
        """Return the verdicts for some paths under both default policies, if all but one kind of path is allowed."""
        intention = {"SourceName": "web", "Permissions": [{"Action": "deny", "HTTP": denied}, *PATHS]}
        caller, verdicts = ServiceID("trust.consul", "dc1", "web"), set()
        for default, path in product((True, False), paths):
            rules, request = IntentionRules("db", [intention], default), JudgedRequest(b"GET", path, b"", ())
            verdicts.add("deny" if rules.request_denial(caller, request, is_normalized=True) else "allow")
        return verdicts

    def test_countAsOne(self):
        """A rule that denies C{/v1/admin} also denies that path with several leading slashes, plain or escaped."""
        paths = b"//v1/admin", b"///v1/admin", b"/%2Fv1/admin", b"/%2f/v1%2Fadmin"
        for kind in ("PathExact", "PathPrefix", "PathRegex"):
            self.assertEqual(self.verdicts({kind: "/v1/admin"}, *paths), {"deny"}, kind)

    def test_innerSlashes(self):
        """A rule that denies C{/v1/admin} also denies that path with any run of plain or escaped slashes in it."""
        for kind in ("PathExact", "PathPrefix"):
            self.assertEqual(self.verdicts({kind: "/v1/admin"}, b"/v1//admin", b"/v1%2f/%2Fadmin"), {"deny"}, kind)

    def test_otherEscapes(self):
        """A denied path with escapes is also denied with other escapes and a double slash."""
        self.assertEqual(self.verdicts({"PathPrefix": "/caf%C3%A9/a"}, b"/caf%c3%a9//a"), {"deny"})

    def test_otherPathsPass(self):
        """A rule that denies C{/v1/admin} allows other paths, also those with a double or twice-escaped slash."""
        paths = b"//", b"//v1/hello", b"/%2Fv1/hello", b"/v1//hello", b"/%252Fv1/admin"
        self.assertEqual(self.verdicts({"PathPrefix": "/v1/admin"}, *paths), {"allow"})

    def test_denialOfTwoSlashes(self):
        """A denial of the prefix C{//} also holds for escaped slashes, since other frameworks do not merge them."""
        self.assertEqual(self.verdicts({"PathPrefix": "//"}, b"//a", b"/%2Fa"), {"deny"})


class RequirementsTests(SynchronousTestCase):
    def test_expose(self):
        """
        C{has_expose} is true if either config entry exposes checks, and false if C{Expose} is empty or turned off.
        """
        for expose, expected in ({}, False), ({"Checks": False}, False), ({"Checks": True}, True):
            for entries in ({"Expose": expose}, {}), ({}, {"Expose": expose}):
                self.assertEqual(Requirements({}, *entries).has_expose, expected, entries)


class InstanceGroupTests(SynchronousTestCase):
    GROUP = InstanceGroup([("db", id, "10.0.0.1", 1, "", "", weight) for id, weight in (("a", 0), ("b", 9), ("c", 1))])

    def test_weights(self):
        """
        With weights 0, 9 and 1, the first instance is never chosen first, and the second in about 900 of 1,000 draws.
        """
        random = Random(1)
        firsts = Counter(next(self.GROUP.at_random(random, weighted=True)).id for _ in range(1000))
        self.assertEqual((firsts["a"], round(firsts["b"], -2)), (0, 900))

    def test_eachOnce(self):
        """An unweighted random order has each instance exactly once, including one with the weight 0."""
        self.assertEqual(sorted(one.id for one in self.GROUP.at_random(Random(1), weighted=False)), ["a", "b", "c"])
