"""The rules that each HTTP filter chain gets, including the chains that Envoy still drains."""

from types import SimpleNamespace
from typing import Any
from weakref import WeakValueDictionary

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.rbac.rbac_evaluation import lets_in
from tests.features.envoy.resources.envoy import Envoy, rule_names
from tests.features.envoy.resources.jwt_providers import remote, trusting
from tests.features.envoy.resources.reading import pieces
from tests.features.envoy.resources.snapshots import LEAF, ROOTS, TRUST, found, known, proxy_of
from txconsul.basics.steps import finish
from txconsul.connect.proxies.envoy_protobuf import FILTER, LISTENER
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.intention_filters import chains_by_service
from txconsul.features.envoy.resources.builders.path_normalization import normalizes_paths
from txconsul.features.envoy.resources.config_snapshot import OLD_CHAINS_MAX, ConfigSnapshot, make_proxy
from txconsul.features.envoy.resources.delta import Deltas, read_request
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets
from txconsul.features.envoy.resources.kinds.terminating_gateway import RepresentedService, TerminatingGateway
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.intentions import (
    IntentionHTTPPermission,
    IntentionJWTClaimVerification,
    IntentionJWTProvider,
    IntentionJWTRequirement,
    IntentionPermission,
)
from txconsul.records.config_entry.jwt_provider import JWKSTLSCertTrustedCA
from txconsul.records.config_entry.mesh import RequestNormalizationMeshConfig
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.peering import PeerTrust

JWT = IntentionJWTRequirement(providers=(IntentionJWTProvider(name="login"),))
LOGIN, CHANGED_LOGIN = (
    {"login": remote(uri, jwks_cluster=trusting(trusted_ca=JWKSTLSCertTrustedCA(filename="/ca")))}
    for uri in ("https://keys.example/jwks", "https://keys.example/new")
)
PUBLIC_ONLY = (IntentionPermission(action="allow", http=IntentionHTTPPermission(path_prefix="/public")),)
PEER = PeerTrust(name="far", trust_domain="far.consul", root_pems=("ROOT",))


def allow(source: str, **fields: Any) -> Intention:
    return Intention(source_name=source, action="allow", **fields)


def sidecar(*intentions: Intention, protocol: str = "http", **fields: Any) -> ConfigSnapshot:
    return replace(known(intentions=intentions, config={"protocol": protocol}), **fields)


def gateway(**intentions_by_service: list[Intention]) -> ConfigSnapshot:
    linked = {
        name: RepresentedService(
            link=GatewayService(service=ServiceName(name=name)),
            leaf=LEAF,
            intentions=intentions,
            protocol="http",
            service=ServiceSubsets(name=name, resolver=ServiceResolverConfigEntry(), subsets=[("", Instances())]),
        )
        for name, intentions in intentions_by_service.items()
    }
    return TerminatingGateway(proxy=proxy_of(NodeService(kind="terminating-gateway", port=1)), linked=linked)


class ChainTests(SynchronousTestCase):
    """A chain is given by the names of its rules."""

    def setUp(self) -> None:
        self.deltas = Deltas()
        self.envoy = Envoy(lambda request: self.deltas.handle_request(read_request(request)))

    def change(self, snapshot: ConfigSnapshot) -> None:
        """Build a configuration, and send nothing yet."""
        out = Output(snapshot.proxy.options, WeakValueDictionary())
        finish(snapshot.configure(out))
        finish(
            snapshot.configure_old_chains(out, self.deltas.subscribed_rules() - out.finish().resources[FILTER].keys())
        )
        self.deltas.change(out.finish().resources)

    def configure(self, snapshot: ConfigSnapshot, rejected: str = "no text") -> list[str]:
        """Send a configuration, and return the current chains. Envoy rejects the rules that contain a text."""
        self.change(snapshot)
        self.envoy.received.clear()
        while (response := self.deltas.next()) is not None:
            if rejected.encode() in response:
                self.envoy.say(FILTER, response_nonce=pieces(response)[3], error_detail={"message": "no"})
            else:
                self.envoy.hear(response)
        return rule_names(self.envoy.has[LISTENER])

    def allowed(self, chain: list[str], path: str = "/", domain: str = TRUST, **request: str) -> list[str]:
        """Return the sources whose request a chain allows."""
        configs = [self.envoy.has[FILTER][name] for name in chain]
        return [
            source
            for source in ("shop", "web")
            if all(
                config
                and lets_in(
                    config["typed_config"]["shadow_rules"],
                    f"spiffe://{domain}/ns/default/dc/dc1/svc/{source}",
                    {":path": path, **request},
                )
                for config in configs
            )
        ]

    def test_envoyVersions(self) -> None:
        """Only an Envoy that is known to have the field C{sourced_metadata} gets it."""
        old = sidecar().proxy
        for version, expected in (("", False), ("1.32.9", False), ("1.36.0", True)):
            proxy = make_proxy(old.service, ROOTS, old.options.mesh, "dc1", False, "", envoy_version=version)
            self.configure(sidecar(proxy=proxy))
            self.assertEqual(bool(found(self.envoy.has[LISTENER], "sourced_metadata")), expected, version)

    def test_changedRules(self) -> None:
        """
        After each change of an intention, Envoy first gets new rules, which also apply to the filter chain that it
        already had, and then a new listener.
        """
        chain = self.configure(sidecar(allow("web")))
        for intention, expected in (
            (allow("shop"), ["shop"]),
            (Intention(source_name="shop", permissions=PUBLIC_ONLY), []),
            (allow("web"), ["web"]),
        ):
            self.configure(sidecar(intention))
            self.assertEqual((self.envoy.received, self.allowed(chain)), ([FILTER, LISTENER], expected))

    def test_equalRules(self) -> None:
        """An intention that leaves the rules as they are changes no listener."""
        self.configure(sidecar(allow("web")))
        self.configure(sidecar(allow("web", description="new"), Intention(source_name="shop", action="deny")))
        self.assertEqual(self.envoy.received, [])

    def test_manyChanges(self) -> None:
        """The first chain still gets new rules after more changes than the limit for old chains."""
        first = self.configure(sidecar(allow("web")))
        for number in range(OLD_CHAINS_MAX + 1):
            self.configure(sidecar(allow("web"), allow(f"caller-{number}")))
        self.configure(sidecar(allow("shop")))
        self.assertEqual((self.allowed(first), self.deltas.subscribed_rules()), (["shop"], {*first}))

    def test_stableNames(self) -> None:
        """
        The name of a filter chain's rules has a fixed, recorded value, so that another process gives the same name.
        """
        names = self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN, peers=[PEER]))
        self.assertEqual(names[0], "intentions~~9b55bda5b4fe~6b28dd90c09b~50117ca931db")

    def test_stableDigest(self) -> None:
        """The digest of equal rules is the same in each process, so that a restart drains nothing."""
        self.configure(sidecar(allow("shop"), Intention(source_name="web", permissions=PUBLIC_ONLY)))
        self.assertEqual(found(self.envoy.has[LISTENER], "digest"), ["97fe713776f4"])

    def test_firstJWT(self) -> None:
        """
        When intentions first require a JWT, the old filter chain, which cannot verify tokens, still allows its earlier
        caller but not a new one. The new chain allows no request without a token.
        """
        old = self.configure(sidecar(allow("web")))
        new = self.configure(sidecar(allow("web", jwt=JWT), allow("shop", jwt=JWT), jwt_providers=LOGIN))
        self.assertEqual((self.allowed(old), self.allowed(new)), (["web"], []))

    def test_laterDeny(self) -> None:
        """
        After intentions have begun to require a JWT, the old filter chain denies a caller whose intention is removed,
        becomes a denial or is limited to other paths. The caller is allowed again when its intention returns.
        """
        old = self.configure(sidecar(allow("web"), allow("shop")))
        for more, expected in (
            ([], ["web"]),
            ([Intention(source_name="shop", action="deny"), allow("*")], ["web"]),
            ([Intention(source_name="shop", permissions=PUBLIC_ONLY, jwt=JWT)], ["web"]),
            ([allow("shop", jwt=JWT)], ["shop", "web"]),
        ):
            self.configure(sidecar(allow("web", jwt=JWT), *more, jwt_providers=LOGIN))
            self.assertEqual(self.allowed(old), expected)

    def test_removedJWT(self) -> None:
        """When intentions stop requiring a JWT, the old filter chain also allows their callers without a token."""
        old = self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN))
        self.configure(sidecar(allow("web"), allow("shop")))
        self.assertEqual(self.allowed(old), ["shop", "web"])

    def test_newPermission(self) -> None:
        """A new permission for a path applies to an old filter chain that normalizes paths in the same way."""
        old = self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN))
        self.configure(sidecar(Intention(source_name="shop", permissions=PUBLIC_ONLY)))
        self.assertEqual(self.allowed(old, "/public"), ["shop"])

    def test_invalidRequirement(self) -> None:
        """
        If an intention has an invalid JWT claim, its source is also denied on an old filter chain that verifies no
        tokens.
        """
        old = self.configure(sidecar(allow("web"), allow("shop")))
        provider = IntentionJWTProvider(name="login", verify_claims=(IntentionJWTClaimVerification(),))
        invalid = allow("shop", jwt=IntentionJWTRequirement(providers=(provider,)))
        self.configure(sidecar(allow("web", jwt=JWT), invalid, jwt_providers=LOGIN))
        self.assertEqual(self.allowed(old), ["web"])

    def test_nullPermission(self) -> None:
        """A null among the permissions is ignored on an old chain."""
        old = self.configure(sidecar(allow("web")))
        limited = Intention(source_name="web", permissions=(None, *PUBLIC_ONLY), jwt=JWT)
        self.configure(sidecar(limited, jwt_providers=LOGIN))
        self.assertEqual(self.allowed(old, "/public"), ["web"])

    def test_changedProvider(self) -> None:
        """
        After a JWT provider's keys change, the old filter chain keeps its earlier caller, but does not allow a new one
        with a token of the former keys.
        """
        old = self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN))
        self.configure(sidecar(allow("web", jwt=JWT), allow("shop", jwt=JWT), jwt_providers=CHANGED_LOGIN))
        self.assertEqual(self.allowed(old, token="login"), ["web"])

    def test_removedPeer(self) -> None:
        """A removed peer is denied on a chain that accepts its certificate, also if the default is to allow."""
        denied = sidecar(Intention(source_name="web", source_peer="far", action="deny"), peers=[PEER])
        denied = replace(denied, proxy=replace(denied.proxy, options=replace(denied.proxy.options, default_allow=True)))
        old = self.configure(denied)
        self.configure(replace(denied, peers=()))
        self.assertEqual((self.allowed(old, domain=PEER.trust_domain), self.allowed(old)), ([], ["shop", "web"]))

    def test_removedAllowedPeer(self) -> None:
        """If the default is to deny, a removed peer loses what an intention has allowed it."""
        old = self.configure(sidecar(allow("web", source_peer="far"), peers=[PEER]))
        before = self.allowed(old, domain=PEER.trust_domain)
        self.configure(sidecar())
        self.assertEqual((before, self.allowed(old, domain=PEER.trust_domain)), (["web"], []))

    def test_withoutPeers(self) -> None:
        """
        An old filter chain that accepts no peers gets no rule C{other-trust-domains}, even if the default is to allow.
        """
        proxy = sidecar().proxy
        proxy = replace(proxy, options=replace(proxy.options, default_allow=True))
        self.configure(sidecar(proxy=proxy))
        self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN, proxy=proxy))
        self.assertEqual(found(self.envoy.has[FILTER], "other-trust-domains"), [])

    def test_otherProtocol(self) -> None:
        """A deny reaches the HTTP chain of a service that has become a TCP service."""
        old = self.configure(sidecar(allow("web"), allow("shop")))
        self.configure(sidecar(allow("shop"), protocol="tcp"))
        self.assertEqual(self.allowed(old), ["shop"])

    def test_firstPermissionAtGateway(self) -> None:
        """
        If a gateway's only intention is replaced by another caller's permission for a path, the old filter chain, which
        does not normalize paths, allows neither caller.
        """
        old = self.configure(gateway(db=[allow("web")]))
        self.configure(gateway(db=[Intention(source_name="shop", permissions=PUBLIC_ONLY)]))
        self.assertEqual(self.allowed(old, "/public"), [])

    def test_limitedCallerAtGateway(self) -> None:
        """On a chain without normalization, a caller that gets its first permission keeps all paths."""
        old = self.configure(gateway(db=[allow("web")]))
        self.configure(gateway(db=[Intention(source_name="web", permissions=PUBLIC_ONLY)]))
        self.assertEqual(self.allowed(old), ["web"])

    def test_deniedCallerAtGateway(self) -> None:
        """An intention that denies a caller reaches a chain without normalization."""
        old = self.configure(gateway(db=[allow("web"), allow("shop")]))
        limited = Intention(source_name="shop", permissions=PUBLIC_ONLY)
        self.configure(gateway(db=[Intention(source_name="web", action="deny"), limited]))
        self.assertEqual(self.allowed(old, "/public"), ["shop"])

    def test_removedService(self) -> None:
        """The rules of a service that a gateway no longer serves are neither changed nor removed."""
        self.configure(gateway(db=[allow("web")]))
        self.configure(gateway())
        self.assertNotIn(FILTER, self.envoy.received)

    def test_servicesOfGateway(self) -> None:
        """The old chains of a gateway get the rules of their own services, also with a separator in their names."""
        limited = [Intention(source_name="*", permissions=PUBLIC_ONLY)]
        old = self.configure(gateway(**{"a": limited, "a~": limited}))
        self.configure(gateway(**{"a": [allow("web")], "a~": [allow("shop")]}))
        self.assertEqual((self.allowed(old[:2]), self.allowed(old[2:])), (["web"], ["shop"]))

    def test_rulesThatCannotBeBuilt(self) -> None:
        """
        If an intention's source name is so long that the rules cannot be built, the old filter chain denies all
        callers.
        """
        old = self.configure(sidecar(allow("web")))
        self.configure(sidecar(allow("web"), allow("x" * 2_000_000)))
        self.assertEqual(self.allowed(old), [])

    def test_rejected(self) -> None:
        """Rules that Envoy rejects are removed, so that the former ones allow nothing."""
        chain = self.configure(sidecar(allow("web")))
        self.configure(sidecar(allow("shop")), rejected="shop")
        self.assertEqual((self.allowed(chain), self.deltas.has_rejected()), ([], True))

    def test_acceptedAgain(self) -> None:
        """The next rules that Envoy accepts apply, and end the report of the rejection."""
        chain = self.configure(sidecar(allow("shop")), rejected="shop")
        self.configure(sidecar(allow("web")))
        self.assertEqual((self.allowed(chain), self.deltas.has_rejected()), (["web"], False))

    def test_notYetAccepted(self) -> None:
        """New rules alone do not end the report of a rejection."""
        self.configure(sidecar(allow("shop")), rejected="shop")
        self.change(sidecar(allow("web")))
        self.assertTrue(self.deltas.has_rejected())

    def test_rejectedAndRemoved(self) -> None:
        """The report of a rejection ends when its service is removed."""
        self.configure(gateway(db=[allow("shop")]), rejected="shop")
        self.configure(gateway())
        self.assertFalse(self.deltas.has_rejected())

    def test_lackingRules(self) -> None:
        """
        C{lacks_rules_for} is true only if a configuration exists and a request subscribes to filter rules that it
        lacks.
        """

        def lacks(url: str, name: str) -> bool:
            return self.deltas.lacks_rules_for(SimpleNamespace(type_url=url, resource_names_subscribe=[name]))

        self.assertFalse(lacks(FILTER, "old"))
        name = self.configure(sidecar())[0]
        self.assertEqual((lacks(FILTER, "old"), lacks(FILTER, name), lacks(LISTENER, "old")), (True, False, False))

    def test_endOfDrain(self) -> None:
        """No rules are built for a chain that Envoy no longer has."""
        self.configure(sidecar(allow("web", jwt=JWT), jwt_providers=LOGIN))
        new = self.configure(sidecar(allow("web")))
        self.envoy.end_drain()
        self.assertEqual(self.deltas.subscribed_rules(), {*new})

    def test_manyOldChains(self) -> None:
        """Rules are built for at most C{OLD_CHAINS_MAX} old filter chains, however many names Envoy subscribes to."""
        names = [f"intentions~~~{number}~" for number in range(OLD_CHAINS_MAX + 1)] + ["own", "intentions~other~~~"]
        self.envoy.say(FILTER, resource_names_subscribe=names)
        self.configure(sidecar(allow("web")))
        self.assertEqual(len(self.envoy.has[FILTER].keys() & names), OLD_CHAINS_MAX)

    def test_otherNames(self) -> None:
        """C{chains_by_service} ignores a name that does not begin with C{intentions}, or that has too few parts."""
        self.assertEqual(chains_by_service(["own~~~~", "intentions~db"]), {})

    def test_disabledNormalization(self) -> None:
        """Paths count as normalized only with rules that do not disable that."""
        rules = [RequestNormalizationMeshConfig(insecure_disable_path_normalization=off) for off in (False, True)]
        self.assertEqual([normalizes_paths(one) for one in (*rules, None)], [True, False, False])
