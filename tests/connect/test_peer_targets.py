"""A peer's service is not confused with a local service of the same name."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import compiled
from txconsul.connect.chain_targets import ANYWHERE
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND

AT_PEER = "db.default.default.external.east"
SUBSET = {"DefaultSubset": "v1", "Subsets": {"v1": {"OnlyPassing": True}}}


def resolver(name: str, **fields: Any) -> dict[str, Any]:
    """Return a C{service-resolver}."""
    return {"Kind": "service-resolver", "Name": name, **fields}


TO_PEER = resolver("db-east", Redirect={"Service": "db", "Peer": "east"})


class PeerTargetTests(SynchronousTestCase):
    """C{db-east} redirects to a peer's C{db}, and the local C{db} has a resolver."""

    def test_staysAtPeer(self) -> None:
        """A redirect to a peer's C{db} ends at the peer, even if the local C{db} has a default subset or a redirect."""
        for fields in (SUBSET, {"Redirect": {"Service": "other"}}, {"Redirect": {"Service": "db", "Peer": "north"}}):
            self.assertEqual(list(compiled("db-east", TO_PEER, resolver("db", **fields)).targets or ()), [AT_PEER])

    def test_otherSettings(self) -> None:
        """The local timeouts, load balancer and failover apply to the peer's target."""
        settings = {"ConnectTimeout": "7s", "RequestTimeout": "8s", "LoadBalancer": {"Policy": "random"}}
        local = resolver("db", Failover={"*": {"Service": "spare"}}, **SUBSET, **settings)
        node = (compiled("db-east", TO_PEER, local).nodes or {})[f"resolver:{AT_PEER}"]
        assert node.resolver
        assert node.resolver.failover
        assert node.load_balancer
        self.assertEqual(
            (node.resolver.connect_timeout, node.resolver.request_timeout, node.load_balancer.policy),
            (7 * SECOND, 8 * SECOND, "random"),
        )
        self.assertEqual(node.resolver.failover.targets, ("spare.default.default.dc1",))

    def test_failoverToPeer(self) -> None:
        """A failover from the default subset to the peer reaches the peer's whole service."""
        local = resolver("db", Failover={"*": {"Targets": [{"Peer": "east"}]}}, **SUBSET)
        target = (compiled("db", local).targets or {})[AT_PEER]
        self.assertEqual((target.service_subset, target.subset.only_passing), ("", False))

    def test_noFailoverToItself(self) -> None:
        """The peer's target does not fail over to itself, although the local failover lists that peer."""
        local = resolver("db", Failover={"*": {"Targets": [{"Peer": "east"}, {"Peer": "north"}]}})
        node = (compiled("db-east", TO_PEER, local).nodes or {})[f"resolver:{AT_PEER}"]
        assert node.resolver
        assert node.resolver.failover
        self.assertEqual(node.resolver.failover.targets, ("db.default.default.external.north",))

    def test_validation(self) -> None:
        """Validation refuses a cycle through the local resolver, as Consul does."""
        local = resolver("db", Redirect={"Service": "db-east"})
        error = self.assertRaises(InvalidRequest, compiled, "db-east", TO_PEER, local, setting=ANYWHERE)
        self.assertIn("circular resolver redirect", str(error))

    def test_validChainsCompile(self) -> None:
        """
        The chain to a peer's C{db} compiles even if the local C{db} has a failover to a missing subset, or a redirect
        together with an external SNI.
        """
        failover = {"v1": {"Datacenters": ["dc2"]}, "*": {"Service": "spare", "ServiceSubset": "missing"}}
        external = {"Kind": "service-defaults", "Name": "db", "ExternalSNI": "db.example"}
        for entries in (
            [resolver("db", Failover=failover, **SUBSET)],
            [resolver("db", Redirect={"Service": "other"}), external],
        ):
            compiled("db-east", TO_PEER, *entries, setting=ANYWHERE)
            self.assertEqual(list(compiled("db-east", TO_PEER, *entries).targets or ()), [AT_PEER])


class LocalTargetTests(SynchronousTestCase):
    """The local C{db} is subject to the checks that are skipped for a peer's."""

    def test_failoverToMissingSubset(self) -> None:
        """A local service's failover to a missing subset is refused."""
        local = resolver("db", Failover={"*": {"Service": "spare", "ServiceSubset": "missing"}})
        error = self.assertRaises(InvalidRequest, compiled, "db", local)
        self.assertIn('does not have a subset named "missing"', str(error))

    def test_externalWithSubsets(self) -> None:
        """A local service with an external SNI is refused if it has subsets."""
        external = {"Kind": "service-defaults", "Name": "db", "ExternalSNI": "db.example"}
        error = self.assertRaises(InvalidRequest, compiled, "db", resolver("db", **SUBSET), external)
        self.assertIn("cannot define subsets for external services", str(error))
