"""Where the default allows, the caller's next intention judges the requests that a last C{allow} leaves over."""

from itertools import product
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from tests.connect.rbac.http_rules import DOMAINS, intention, rules_of
from tests.connect.rbac.random_intentions import (
    CALLERS,
    JWT,
    REQUESTS,
    by_precedence,
    random_intentions,
    random_permissions,
)
from tests.connect.rbac.rbac_evaluation import TRUST, lets_in
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.rules import CANNOT_APPLY, HIDDEN_DOT_SEGMENT, IntentionRules
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.rbac.permission_matchers import permissions_of
from txconsul.connect.rbac.policies import allows_tcp, passes_on, rbac_rules
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.intentions import Intention


def allowed(intentions, default_allow=True, peers=DOMAINS, tokens=("", "login")):
    """Return the peer, caller, method, path and JWT provider of each request that Envoy's rules allow."""
    rules = rules_of(intentions, default_allow)
    return {
        (peer, caller, method, path, token)
        for peer, caller, (method, path), token in product(peers, CALLERS, REQUESTS, tokens)
        if lets_in(
            rules, str(ServiceID(DOMAINS[peer], "dc1", caller)), {":method": method, ":path": path, "token": token}
        )
    }


@slow
class PropertyTests(SynchronousTestCase):
    def test_allowOpensOnlyItsRequests(self):
        """An added intention whose permissions all allow opens no request that they do not match."""
        for seed in seeds("an allow opens only its requests", 60):
            random = Random(seed)
            source, peer = random.choice(("web", "*")), random.choice([*DOMAINS])
            names = {"SourceName": source, "SourcePeer": peer, "DestinationName": "api"}
            before = [one for one in random_intentions(random, DOMAINS, 0.2) if not names.items() <= one.items()]
            added = {**names, "Permissions": random_permissions(random, ["allow"], 0.2)}
            opened = allowed(by_precedence([*before, added])) - allowed(before)
            self.assertLessEqual(opened, allowed([added], default_allow=False), (seed, before, added))

    def test_laterIntentionsOnlyRestrict(self):
        """A caller keeps all that its first intention allows, and gets nothing that this one denies."""
        for seed in seeds("later intentions only restrict", 60):
            intentions = random_intentions(Random(seed), jwt_share=0.2)
            first = [one for one in intentions if one["SourceName"] in ("web", "*")][:1]
            least, actual, most = (
                {request for request in allowed(some, default_allow, [""]) if request[1] == "web"}
                for some, default_allow in ((first, False), (intentions, True), (first, True))
            )
            self.assertTrue(least <= actual <= most, (seed, intentions))

    def test_pythonAgrees(self):
        """A Python service allows what Envoy does without a JWT, unless the caller's first intention has a JWT."""
        for seed, default_allow in product(seeds("Python agrees with Envoy", 40), (True, False)):
            intentions = random_intentions(Random(seed), DOMAINS, 0.15)
            rules, expected = (
                IntentionRules("api", intentions, default_allow),
                allowed(intentions, default_allow, [""], [""]),
            )
            for name, (method, path) in product(CALLERS, REQUESTS):
                caller, request = ServiceID(TRUST, "dc1", name), JudgedRequest(method.encode(), path.encode(), b"", ())
                is_allowed = ("", name, method, path, "") in expected
                self.assertEqual(
                    (
                        rules.sidecar_allows(caller, request),
                        not rules.request_denial(caller, request, is_normalized=True),
                    ),
                    (is_allowed, is_allowed and not rules.jwt_denial(caller)),
                    (seed, name, method, path, intentions),
                )


class EnvoyTests(SynchronousTestCase):
    def paths(self, *intentions, token=""):
        """Return the paths that C{web} may read."""
        return {path for _, caller, _, path, _ in allowed(intentions, peers=[""], tokens=[token]) if caller == "web"}

    def test_twoAllowsBeforeDeny(self):
        """A caller gets its own paths and those of the wildcard, if a deny follows both."""
        intentions = intention("web", ("allow", "/v1/i")), intention("*", ("allow", "/health"))
        self.assertEqual(self.paths(*intentions, intention("*", Action="deny")), {"/v1/items", "/health"})

    def test_deniesOfWildcard(self):
        """A caller gets the wildcard's denies, except for its own paths."""
        wildcard = intention("*", ("deny", "/v1/"), ("deny", "/admin"))
        self.assertEqual(self.paths(intention("web", ("allow", "/v1/i")), wildcard), {"/v1/items", "/health"})

    def test_jwtOfNextIntention(self):
        """The next intention's JWT is required only for the requests that it gets."""
        intentions = intention("web", ("allow", "/health")), intention("*", Action="allow", JWT=JWT)
        self.assertEqual(self.paths(*intentions), {"/health"})
        self.assertIn("/admin", self.paths(*intentions, token="login"))

    def test_ownJwtStays(self):
        """A caller's own JWT is also required for the requests that the next intention allows."""
        self.assertEqual(
            self.paths(intention("web", ("allow", "/v1/"), JWT=JWT), intention("*", Action="allow")), set()
        )

    def test_wildcardIsNotRepeated(self):
        """The wildcard's denies appear once, and its allows do not appear more often for more sources."""

        def counts(number):
            names = [f"web-{number}" for number in range(number)]
            intentions = [
                *(intention(name, ("allow", f"/{name}")) for name in names),
                intention("*", ("deny", "/secret"), ("allow", "/health")),
                *(intention(name, Action="deny") for name in [*names[::2], "*"]),
            ]
            text = str(rules_of(intentions))
            return text.count("secret"), text.count("/health")

        self.assertEqual([counts(2), counts(50)], [(1, 2), (1, 2)])


class PythonTests(SynchronousTestCase):
    ONLY_ENVOY = {"PathRegex": r"/v1/\p{Latin}+"}

    def denials(self, *intentions):
        """Return why C{web} may not read C{/v1/items}, and why not C{/admin}."""
        rules, caller = IntentionRules("api", intentions, True), ServiceID(TRUST, "dc1", "web")
        requests = [JudgedRequest(b"GET", path, b"", ()) for path in (b"/v1/items", b"/admin")]
        return [rules.request_denial(caller, one, is_normalized=True).partition(":")[0] for one in requests]

    def test_laterPatternOfEnvoy(self):
        """A later intention's pattern that only Envoy supports denies only the requests that this intention gets."""
        wildcard = intention("*", Permissions=[{"Action": "deny", "HTTP": self.ONLY_ENVOY}])
        self.assertEqual(self.denials(intention("web", ("allow", "/v1/")), wildcard), ["", CANNOT_APPLY])

    def test_ownPatternOfEnvoy(self):
        """A caller's C{allow} whose pattern only Envoy supports denies only what the next intention denies."""
        own = intention("web", Permissions=[{"Action": "allow", "HTTP": self.ONLY_ENVOY}])
        self.assertEqual(self.denials(own, intention("*", ("deny", "/admin"))), ["", CANNOT_APPLY])


class EdgeTests(SynchronousTestCase):
    def test_unusableIntention(self):
        """An intention that Envoy cannot apply passes no request on, since its source is denied entirely."""
        unusable = intention("web", Permissions=[{"Action": "allow", "HTTP": {"PathRegex": "("}}])
        self.assertFalse(passes_on(from_json(Intention, unusable)))

    def test_unknownPeer(self):
        """The intentions for a peer whose trust domain is not known add no rule."""
        intentions = [intention("web", ("allow", "/v1/")), intention("*", Action="deny")]
        self.assertEqual(
            rules_of([one | {"SourcePeer": "west"} for one in intentions]),
            rules_of([intentions[1] | {"SourcePeer": "west"}]),
        )

    def test_nullPermission(self):
        """A null among the permissions is left out."""
        self.assertEqual([*permissions_of(Intention(permissions=(None,)))], [])

    def test_shadowedIntention(self):
        """An intention that an earlier one hides adds no policy, since Envoy rejects one without principals."""
        first = intention("web", ("allow", "/v1/"))
        self.assertEqual(rules_of([first, intention("web", ("allow", "/admin"))], False), rules_of([first], False))

    def test_jwtOfPermission(self):
        """A permission that allows with a JWT allows no request without it."""
        permission = {"Action": "allow", "HTTP": {"PathPrefix": "/health"}, "JWT": JWT}
        found = allowed([intention("web", Permissions=[permission])], False, peers=[""])
        self.assertEqual({(path, token) for _, _, _, path, token in found}, {("/health", "login")})

    def test_permissionsWithoutHTTP(self):
        """An intention with permissions allows no TCP connection, even if it has an action too."""
        self.assertFalse(allows_tcp(from_json(Intention, intention("web", ("allow", "/"), Action="allow"))))

    def test_unknownPeerPassesOn(self):
        """The requests that an unknown peer's intention would pass on add no rule."""
        intentions = intention("web", ("allow", "/v1/")), intention("*", ("deny", "/admin"))
        self.assertNotIn("admin", str(rules_of([one | {"SourcePeer": "west"} for one in intentions])))

    def test_wildcardPassesOn(self):
        """The callers that only wildcards match get the denies of the second one."""
        found = allowed([intention("*", ("allow", "/health")), intention("*", ("deny", "/admin"))], peers=[""])
        self.assertEqual({path for _, _, _, path, _ in found} & {"/health", "/admin"}, {"/health"})

    def test_plainDenyOnce(self):
        """The paths of a caller whose next intention is a plain deny appear in only one rule."""
        rules = rules_of([intention("web", ("allow", "/health")), intention("*", Action="deny")])
        self.assertEqual(str(rules).count("/health"), 1)

    def test_noPathsWithoutHTTP(self):
        """The rules of a TCP service have no paths, whichever intention follows one with permissions."""
        intentions = intention("web", ("allow", "/health")), intention("*", Action="deny")
        rules = rbac_rules([from_json(Intention, one) for one in intentions], TRUST, default_allow=True, is_http=False)
        self.assertNotIn("/health", str(rules))


class PathTests(SynchronousTestCase):
    """A Python service whose default denies."""

    def denial(self, path, *intentions, partition="default"):
        rules, caller = IntentionRules("api", intentions, False), ServiceID(TRUST, "dc1", "web", partition=partition)
        return rules.request_denial(caller, JudgedRequest(b"GET", path, b"", ()), is_normalized=True)

    def test_hiddenDotSegment(self):
        """A path with a hidden dot segment is denied only where an intention has permissions."""
        intentions = intention("web", ("allow", "/")), intention("web", Action="allow")
        self.assertEqual([self.denial(b"/v1/..;/admin", one) for one in intentions], [HIDDEN_DOT_SEGMENT, ""])

    def test_dotsInName(self):
        """Two dots within a name are no dot segment."""
        self.assertEqual(self.denial(b"/a..b", intention("web", ("allow", "/"))), "")

    def test_decodedPath(self):
        """A request is denied if the application would see a denied path after decoding it."""
        self.assertIn("decoded", self.denial(b"/%61dmin", intention("web", ("deny", "/admin"), ("allow", "/"))))

    def test_otherPartition(self):
        """A caller of another partition does not get the permissions of the local service with its name."""
        self.assertIn("partition", self.denial(b"/", intention("web", ("allow", "/")), partition="other"))

    def test_pathAsSent(self):
        """A request is denied if only its decoded path is allowed."""
        self.assertIn("the request", self.denial(b"/%61pi", intention("web", ("allow", "/api"))))

    def test_reasonWithoutPermissions(self):
        """The denial of a caller without permissions names its intention."""
        self.assertIn("denies it", self.denial(b"/", intention("web", Action="deny")))
