"""Rules keep the digests that 0.16.0 gave them. Another digest makes Envoy drain all connections at an upgrade."""

from twisted.trial.unittest import SynchronousTestCase

from tests.connect.rbac.http_rules import intention, rules_of
from tests.connect.rbac.random_intentions import JWT
from txconsul.features.envoy.resources.builders.intention_filters import chain_metadata

PATHS = ("deny", "/v1/admin"), ("allow", "/v1/")
DENY_ALL = intention("*", Action="deny")


class ReleasedRulesTests(SynchronousTestCase):
    def assertDigests(self, intentions, expected):
        """The rules have these digests, where the default allows and where it denies."""
        metadata = [chain_metadata(rules_of(intentions, default))["filter_metadata"] for default in (True, False)]
        self.assertEqual(" ".join(one["txconsul.intentions"]["digest"] for one in metadata), expected)

    def test_withoutPermissions(self):
        """Plain intentions keep their digests."""
        self.assertDigests(
            [intention("web", Action="allow"), intention("shop", Action="deny"), DENY_ALL], "8a12484aae7e adef3c5878c8"
        )

    def test_allowBeforeAllow(self):
        """A last C{allow} before a plain allow keeps its digests."""
        self.assertDigests([intention("web", *PATHS), intention("*", Action="allow")], "b9ebcd18ef6d 040899183f53")

    def test_allowBeforeDeny(self):
        """A last C{allow} before a plain deny keeps its digests, also with a JWT or from a peer."""
        local = [intention("web", *PATHS), intention("shop", ("allow", "/cart"), JWT=JWT), DENY_ALL]
        self.assertDigests([*local, *({**one, "SourcePeer": "east"} for one in local)], "69fabb288315 edc0769ac65e")

    def test_wildcardBeforeDeny(self):
        """A wildcard's last C{allow} keeps its digests if all callers but some are denied next."""
        self.assertDigests(
            [intention("*", *PATHS), intention("shop", Action="allow"), DENY_ALL], "7d0f89b350ee 2a4d9d247a10"
        )

    def test_wildcardBeforeSomeDenies(self):
        """A wildcard's last C{allow} keeps its digests if only some callers are denied next."""
        self.assertDigests(
            [intention("*", *PATHS), *(intention(one, Action="deny") for one in ("web", "shop"))],
            "155c537218fc 2a4d9d247a10",
        )
