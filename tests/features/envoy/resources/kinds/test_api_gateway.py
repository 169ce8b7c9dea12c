"""Envoy's configuration for API gateways."""

import re
from collections import Counter
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ed25519
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.connect.chains import HTTP, compiled
from tests.connect.key_pairs import certificate
from tests.features.envoy.resources.snapshots import LEAF, configuration, found, generated, proxy_of, reach
from txconsul.connect.api_gateway_rules import retried_services
from txconsul.connect.api_gateways import listeners_by_port
from txconsul.connect.proxies.envoy_protobuf import LISTENER, ROUTE, SECRET
from txconsul.features.envoy.resources.builders.path_normalization import with_single_slash
from txconsul.features.envoy.resources.kinds.api_gateway import APIGateway
from txconsul.features.envoy.resources.kinds.api_gateway_paths import (
    EXACT,
    PREFIX,
    REGEX,
    NotCombinable,
    PathRule,
    combine_paths,
)
from txconsul.features.envoy.resources.kinds.api_gateway_tls import GatewayPort
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.gateway_status import ResourceReference

WEB = {"Name": "web", "Port": 80, "Protocol": "http"}
SECURE = WEB | {"TLS": {"Certificates": [{"Name": "c"}]}}
TO_A = {"Services": [{"Name": "a"}]}
HALVES = {"Kind": "service-splitter", "Name": "b", "Splits": [{"Weight": 50, "Service": name} for name in "cd"]}


def entry(kind: str, name: str, **fields: Any) -> Any:
    """Return a config entry as it is stored."""
    return entry_from({"Kind": kind, "Name": name, **fields}).normalize()


def route(*rules: dict[str, Any], name: str = "r", **fields: Any) -> Any:
    """Return an C{http-route}."""
    return entry("http-route", name, Rules=[*rules], **fields)


def gateway(*routes: Any, listeners: Any = (WEB,), chains: Any = (), certificates: Any = ()) -> APIGateway:
    """Return a gateway with these routes at each port. It knows the services C{a} and C{b}."""
    ports = listeners_by_port(entry("api-gateway", "gw", Listeners=[*listeners])).values()
    return APIGateway(
        proxy=proxy_of(NodeService(kind="api-gateway", service="gw", address="10.0.0.9")),
        leaf=LEAF,
        ports=[GatewayPort(listeners=listeners, routes=routes) for listeners in ports],
        certificates={ResourceReference(kind=one.KIND, name=one.name): one for one in certificates},
        upstreams={name: reach(compiled(name, HTTP, *chains)) for name in "ab"},
    )


def routes_of(snapshot: APIGateway) -> list[Any]:
    """Return the routes of the only host."""
    [host] = generated(snapshot)[ROUTE]["80"]["virtual_hosts"]
    return [*host["routes"]]


class ListenerTests(SynchronousTestCase):
    """Ports and their TLS."""

    def test_withoutRoutes(self) -> None:
        """An API gateway has no Envoy listener for a port without routes, and has one once the port has a route."""
        self.assertEqual(generated(gateway())[LISTENER], {})
        self.assertEqual([*generated(gateway(route(TO_A)))[LISTENER]], ["http:10.0.0.9:80"])

    def test_secrets(self) -> None:
        """Keys are only in secrets, and listeners of one port have all their certificates."""
        inline = entry("inline-certificate", "c", Certificate=certificate(), PrivateKey="SECRET")
        files = entry("file-system-certificate", "c", Certificate="/c.pem", PrivateKey="/k.pem")
        other = WEB | {"Name": "other", "TLS": {"Certificates": [{"Kind": files.KIND, "Name": "c"}, {"Name": "c"}]}}
        there = generated(gateway(route(TO_A), listeners=[SECURE, other], certificates=[inline, files]))
        [secrets] = found(there[LISTENER], "tls_certificate_sds_secret_configs")
        keys = [there[SECRET][secret["name"]]["tls_certificate"]["private_key"] for secret in secrets]
        self.assertEqual(keys, [{"inline_string": "SECRET"}, {"filename": "/k.pem"}])
        self.assertNotIn("SECRET", repr(there[LISTENER]))

    def test_meshCertificate(self) -> None:
        """A listener with TLS settings but no certificates uses the gateway's leaf certificate from the mesh."""
        there = generated(gateway(route(TO_A), listeners=[WEB | {"TLS": {"MinVersion": "TLSv1_3"}}]))
        self.assertEqual(found(found(there[LISTENER], "tls_certificate_sds_secret_configs"), "name"), ["leaf"])

    def test_closed(self) -> None:
        """A port whose restrictions cannot be applied stays closed, and the log says why."""
        unusable = certificate(key=ed25519.Ed25519PrivateKey.generate())
        for listeners, pem, reason in (
            ([SECURE], "", "the inline-certificate c is not available"),
            ([SECURE], "nonsense", "cannot be parsed"),
            ([SECURE], unusable, "Envoy needs an RSA key"),
            ([WEB | {"Name": "plain"}, SECURE], certificate(), "different TLS settings"),
            ([WEB | {"Default": {"JWT": {}}}], "", "JWT"),
        ):
            stored = [entry("inline-certificate", "c", Certificate=pem, PrivateKey="K")] if pem else []
            result = configuration(gateway(route(TO_A), listeners=listeners, certificates=stored))
            self.assertEqual(result.resources[LISTENER], {})
            self.assertIn(reason, result.closed[0])


class RouteTests(SynchronousTestCase):
    """The rules of C{http-route} entries."""

    def test_hosts(self) -> None:
        """A route has the hosts that the listener allows; without any, the listener's."""
        named = route(TO_A, name="named", Hostnames=["A.example", "a.example", "a.test", "a.example:80"])
        there = generated(gateway(named, route(TO_A), listeners=[WEB | {"Hostname": "*.example"}]))
        self.assertEqual(found(there[ROUTE], "domains"), [["*.example", "*.example:80"], ["a.example", "a.example:80"]])

    def test_manyHeaders(self) -> None:
        """
        A rule whose filters together add 1,001 headers is left out, and the route's other rule stays. With 1,000
        headers, both stay.
        """
        for count, routes in ((1000, 2), (1001, 1)):
            filters = [{"Add": {f"x-{at}": "x" for at in range(start, count, 2)}} for start in (0, 1)]
            self.assertEqual(len(routes_of(gateway(route(TO_A | {"Filters": {"Headers": filters}}, TO_A)))), routes)

    def test_setAfterAdd(self) -> None:
        """A header that a later filter sets loses the value that an earlier one has added."""
        filters = [{"Add": {"x-user": "added"}}, {"Set": {"X-User": "set"}}]
        [only] = routes_of(gateway(route(TO_A | {"Filters": {"Headers": filters}})))
        self.assertEqual([one["header"]["value"] for one in only["request_headers_to_add"]], ["set"])

    def test_retriedServices(self) -> None:
        """A C{RetryFilter} applies to its service, or to those of its rule."""
        retried = {"Filters": {"RetryFilter": {"NumRetries": 1}}}
        rules = TO_A | retried, {"Services": [{"Name": "b", **retried}, {"Name": "c"}]}
        self.assertEqual(retried_services(route(*rules)), {"a", "b"})

    def test_olderFirst(self) -> None:
        """Of two routes with the same match, the older one comes first in Envoy's routes, regardless of their names."""
        older = replace(route({"Services": [{"Name": "b"}]}, name="z"), create_index=1)
        routes = routes_of(gateway(replace(route(TO_A), create_index=2), older))
        self.assertEqual([cluster[0] for cluster in found(routes, "cluster")], ["b", "a"])

    def test_unavailable(self) -> None:
        """
        A rule with an unknown service, no service or an unusable JWT filter answers with 503, ahead of a more general
        rule.
        """
        for rule in ({"Services": [{"Name": "unknown"}]}, {}, TO_A | {"Filters": {"JWT": {}}}):
            first, _ = routes_of(gateway(route(TO_A, rule | {"Matches": [{"Method": "GET"}]})))
            self.assertEqual(first["direct_response"], {"status": 503})

    def test_invalid(self) -> None:
        """
        A stored rule with a regular expression that Envoy would reject is left out and reported. The route's other rule
        stays.
        """
        snapshot = gateway(route(TO_A | {"Matches": [{"Path": {"Match": "regex", "Value": "(?!a)"}}]}, TO_A))
        self.assertEqual(len(routes_of(snapshot)), 1)
        self.assertIn("Rule[0] of the http-route r is left out", configuration(snapshot).problems[0])

    def test_weights(self) -> None:
        """The weights of a rule and a splitter multiply. A service's header filters come after the rule's."""
        first = {"Name": "a", "Weight": 3, "Filters": {"Headers": [{"Remove": ["X"]}]}}
        rule = {"Filters": {"Headers": [{"Set": {"x": "1"}}]}, "Services": [first, {"Name": "b"}]}
        [only] = routes_of(gateway(route(rule), chains=[HALVES]))
        self.assertEqual(
            [
                (one["name"][0], one["weight"], found(one, "key"))
                for one in only["route"]["weighted_clusters"]["clusters"]
            ],
            [("a", 7500, []), ("c", 1250, ["x"]), ("d", 1250, ["x"])],
        )

    def test_fractions(self) -> None:
        """
        If the services of a rule need different Envoy routes, their weights 1 and 999 become fractions of requests. The
        small share is still divided equally by its service's splitter.
        """
        services = [{"Name": "b"}, {"Name": "a", "Weight": 999, "Filters": {"URLRewrite": {"Path": "/a/"}}}]
        routes = routes_of(gateway(route({"Services": services}), chains=[HALVES]))
        self.assertEqual(found(routes, "numerator"), [1000, 1_000_000])
        one, other = found(routes[0], "weight")
        drawn = (million * 1_000_000 + rest for million in range(one + other) for rest in (0, 999))
        counts = Counter(number % (one + other) < one for number in drawn)
        self.assertAlmostEqual(counts[True] / counts.total(), 0.5, 2)

    def test_changedHeader(self) -> None:
        """A client cannot choose a router's route by a header that the gateway removes."""
        debug = {"Match": {"HTTP": {"Header": [{"Name": "X-Debug", "Present": True}]}}, "Destination": {"Service": "b"}}
        chains = [{"Kind": "service-router", "Name": "a", "Routes": [debug]}]
        self.assertEqual(len(routes_of(gateway(route(TO_A), chains=chains))), 2)
        snapshot = gateway(route(TO_A | {"Filters": {"Headers": [{"Remove": ["x-debug"]}]}}), chains=chains)
        self.assertEqual([cluster[0] for cluster in found(routes_of(snapshot), "cluster")], ["a"])
        self.assertIn("X-Debug", configuration(snapshot).problems[0])


def forwarded(rules: list[PathRule], target: str) -> str | None:
    """Return the path and query that Envoy sends by the first matching rule; None if there is none."""
    path, mark, query = target.partition("?")
    for rule in rules:
        pattern = rule.value if rule.kind == REGEX else re.escape(rule.value)
        matched = (re.match if rule.kind == PREFIX else re.fullmatch)(pattern, path, re.I if rule.ignores_case else 0)
        header = rule.header or {"prefix": ""}
        wanted = re.escape(header["exact"]) + "$" if "exact" in header else re.escape(header["prefix"])
        if matched and re.match(wanted, target, re.I if header.get("ignore_case") else 0):
            return (rule.rewrite or matched[0]) + path[matched.end() :] + mark + query
    return None


PATHS = st.text("aA/", max_size=3).map("/".__add__)
REWRITES = st.just("") | PATHS
RULES = (
    st.tuples(st.sampled_from([PREFIX, EXACT]), PATHS, REWRITES)
    | st.tuples(st.just(REGEX), st.sampled_from(["/a+", "/.*A"]), REWRITES)
).map(lambda fields: PathRule(*fields))


@slow
class PathTests(SynchronousTestCase):
    """See L{combine_paths}."""

    @settings(max_examples=200)
    @example(PathRule(PREFIX, "/A", "/"), PathRule(PREFIX, "//"), False)
    @given(RULES, RULES, st.booleans())
    def test_likeTwoProxies(self, first: PathRule, second: PathRule, ignores_case: bool) -> None:
        """The combined rules do what the gateway's rule and then the router's would do, apart from letter case."""
        second = second._replace(ignores_case=ignores_case and second.kind != REGEX)
        try:
            combined = combine_paths(first, second)
        except NotCombinable:
            self.assertIn(REGEX, (first.kind, second.kind))
            return
        alone = combine_paths(first, PathRule(PREFIX, "/"))
        as_route = {"match": second.match_fields(), "route": {"prefix_rewrite": second.rewrite}}
        router = [PathRule.of(one["match"], second.rewrite) for one in with_single_slash(as_route)]
        starts = {
            first.value,
            second.value,
            first.value + second.value,
            first.value + second.value[len(first.rewrite) :],
        }
        for target in (start + end for start in {"/a", "/A", *starts} for end in ("", "a", "/A", "?q=A")):
            between = forwarded(alone, target)
            expected, actual = between and forwarded(router, between), forwarded(combined, target)
            self.assertEqual(actual and actual.lower(), expected and expected.lower(), target)
