"""Envoy's rules allow exactly the requests that the intentions allow."""

import re
from itertools import product
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.connect.rbac.rbac_evaluation import TRUST, Request, lets_in, shakes_hands
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.proxies.envoy_protobuf import encode_message
from txconsul.connect.rbac.policies import rbac_rules, without_requirements
from txconsul.features.envoy.resources.builders import allowed_certificates
from txconsul.features.envoy.resources.builders.allowed_certificates import COMPARED_LENGTH_MAX, allowed_ids, allows_any
from txconsul.records.config_entry.intentions import (
    IntentionHTTPHeaderPermission,
    IntentionHTTPPermission,
    IntentionJWTProvider,
    IntentionJWTRequirement,
    IntentionPermission,
)
from txconsul.records.mesh.intentions import ANY, Intention

NAMES = ("web", "we.b", "db")
#: The usable JWT providers.
ISSUERS = {"one": "same", "two": "same"}


# ---- the evaluation of intentions, by Consul's documentation ----


def is_allowed(intentions: list[Intention], source: str, request: Request | None, default: bool) -> bool:
    """
    Return whether intentions allow a request.

    @param request: None if only a connection is known.
    """
    for one in intentions:
        if one.source_name in (source, ANY):
            if _lacks_token(one.jwt, request) or (one.permissions and request is None):
                return False
            if not one.permissions:
                return one.action == "allow"
            assert request is not None
            for permission in one.permissions:
                assert permission is not None
                allows = permission.action == "allow" and not _lacks_token(permission.jwt, request)
                merged = {**request, ":path": re.sub("(?i)(/|%2f)+", "/", request[":path"])}
                judged = request if allows else merged
                if permission.http is None or _is_meant(permission.http, judged, permission.action):
                    return allows
            if not default or one.permissions[-1].action == "deny":
                break
    return default


def _lacks_token(jwt: IntentionJWTRequirement | None, request: Request | None) -> bool:
    names = [provider.name for provider in (jwt and jwt.providers) or () if provider]
    return bool(names) and (request or {}).get("token") not in ISSUERS.keys() & names


def _is_meant(http: IntentionHTTPPermission, request: Request, action: str) -> bool:
    path = request[":path"]
    if (http.path_exact and path != http.path_exact) or not path.startswith(http.path_prefix):
        return False
    if http.methods and request[":method"] not in http.methods:
        return False
    return all(one is not None and _has_header(one, request.get(one.name), action) for one in http.header or ())


def _has_header(header: IntentionHTTPHeaderPermission, value: str | None, action: str) -> bool:
    if header.present:
        return (value is not None) != header.invert
    if value is None:
        return header.invert and action == "deny"
    return (value == header.exact) != header.invert


ACTIONS = st.sampled_from(("allow", "deny"))
HEADERS = st.sampled_from(
    [IntentionHTTPHeaderPermission(name="x", present=True, invert=invert) for invert in (False, True)]
    + [IntentionHTTPHeaderPermission(name="x", exact="1", invert=invert) for invert in (False, True)]
)
HTTP = st.builds(
    IntentionHTTPPermission,
    path_exact=st.sampled_from(("", "/a")),
    methods=st.sampled_from((None, ("GET",), ("GET", "PUT"))),
    header=st.none() | st.tuples(HEADERS),
) | st.builds(IntentionHTTPPermission, path_prefix=st.sampled_from(("/", "/a", "/ab", "/a/b")))
PROVIDERS = st.lists(st.builds(IntentionJWTProvider, name=st.sampled_from((*ISSUERS, "unknown"))), max_size=2)
JWT = st.none() | st.builds(IntentionJWTRequirement, providers=PROVIDERS.map(tuple))
PERMISSIONS = st.lists(
    st.builds(IntentionPermission, action=ACTIONS, http=st.none() | HTTP, jwt=JWT), min_size=1, max_size=3
)
INTENTIONS = st.lists(
    st.builds(Intention, source_name=st.sampled_from((*NAMES, ANY)), action=ACTIONS, jwt=JWT)
    | st.builds(Intention, source_name=st.sampled_from((*NAMES, ANY)), permissions=PERMISSIONS.map(tuple), jwt=JWT),
    max_size=4,
)
REQUESTS = [
    {":path": path, ":method": method} | more
    for path in ("/", "/a", "/abc", "//a", "/a%2f/b")
    for method in ("GET", "PUT", "POST")
    for more in ({}, {"x": "1"}, {"token": "one"}, {"x": "2", "token": "two"})
]


class RulesTests(SynchronousTestCase):
    """See L{rbac_rules}."""

    @given(INTENTIONS, st.booleans())
    def test_requests(self, intentions: list[Intention], default: bool) -> None:
        """
        For random intentions, Envoy's rules for HTTP allow exactly the requests that the reference function
        C{is_allowed} allows.
        """
        found = rbac_rules(intentions, TRUST, default_allow=default, is_http=True, issuers=ISSUERS)
        encode_message("HttpRBAC", rules=found)
        for source in (*NAMES, "other"):
            for request in REQUESTS:
                expected = is_allowed(intentions, source, request, default)
                self.assertEqual(lets_in(found, source, request), expected, (source, request, found))

    @given(INTENTIONS, st.booleans(), st.booleans())
    def test_withoutRequirements(self, intentions: list[Intention], default: bool, keeps_permissions: bool) -> None:
        """Rules without requirements allow, even without a token, each request that the intentions allow."""
        relaxed = [without_requirements(one, keeps_permissions=keeps_permissions) for one in intentions]
        found = rbac_rules(relaxed, TRUST, default_allow=default, is_http=True)
        for source, request in product((*NAMES, "other"), REQUESTS):
            if is_allowed(intentions, source, request, default):
                self.assertTrue(lets_in(found, source, {**request, "token": ""}), (source, request, found))

    @given(INTENTIONS, st.booleans())
    def test_bytes(self, intentions: list[Intention], default: bool) -> None:
        """
        For random intentions, Envoy's rules for TCP allow exactly the sources that the reference function C{is_allowed}
        allows.
        """
        found = rbac_rules(intentions, TRUST, default_allow=default, is_http=False)
        encode_message("NetworkRBAC", rules=found)
        for source in (*NAMES, "other"):
            expected = is_allowed(intentions, source, None, default)
            self.assertEqual(lets_in(found, source, {}), expected, (source, found))

    @given(INTENTIONS, st.lists(st.sampled_from(("", "east", "west")), min_size=4, max_size=4), st.booleans())
    def test_forwardedCallers(self, intentions: list[Intention], peers: list[str], default: bool) -> None:
        """A peer's service gets the same decision directly and behind a gateway. A header that it sends is ignored."""
        intentions = [replace(one, source_peer=peer) for one, peer in zip(intentions, peers, strict=False)]
        domains = {"east": "2.consul", "west": "3.consul"}
        found = rbac_rules(
            intentions, TRUST, default_allow=default, is_http=True, peers=domains, datacenter="dc1", issuers=ISSUERS
        )
        gateway = f"spiffe://{TRUST}/gateway/mesh/dc/dc1"
        other = ServiceID(domains["west"], "dc2", "web")

        def element(uri: object) -> str:
            return f'By={gateway};Hash=0a;Cert="x";Subject="CN=\\";URI={other};DNS=";URI={uri}'

        for peer, trust in {"": TRUST, **domains}.items():
            own = [one for one in intentions if one.source_peer == peer]
            for source in ("web", "db"):
                uri = str(ServiceID(trust, "dc2", source))
                routes = [(uri, f"{element(other)},{element(uri)}")]
                routes += [(gateway, f"{element(uri)},{element(gateway)}")] if peer else []
                for (client, header), request in product(routes, REQUESTS[::5]):
                    allowed = lets_in(found, client, {**request, "x-forwarded-client-cert": header})
                    self.assertEqual(allowed, is_allowed(own, source, request, default), (uri, client, request))

    @given(INTENTIONS, st.lists(st.sampled_from(("", "east", "gone")), min_size=4, max_size=4), st.booleans())
    def test_handshake(self, intentions: list[Intention], peers: list[str], default: bool) -> None:
        """For TCP, the handshake accepts the same services as the rules, and nothing that they deny."""
        intentions = [replace(one, source_peer=peer) for one, peer in zip(intentions, peers, strict=False)]
        rules = rbac_rules(intentions, TRUST, default_allow=default, is_http=False, peers={"east": "2.consul"})
        ids = allowed_ids(intentions, {"": TRUST, "east": "2.consul"}, default_allow=default)
        self.assertNotEqual(ids, [])
        for trust, name in product((TRUST, "2.consul"), (*NAMES, "w", "we", "we-b", "web2", "d", "other")):
            uri = str(ServiceID(trust, "dc2", name))
            self.assertEqual(shakes_hands(ids, uri), lets_in(rules, uri, {}), uri)
        for path in ("gateway/mesh/dc/dc1", "agent/client/dc/dc1/id/web"):
            uri = f"spiffe://{TRUST}/{path}"
            self.assertLessEqual(shakes_hands(ids, uri), lets_in(rules, uri, {}), uri)

    def test_otherNamespaces(self) -> None:
        """
        If the default is to allow, denying a peer's service C{web} in the handshake does not deny its services of that
        name in other namespaces or partitions.
        """
        denial = Intention(source_name="web", source_peer="east", action="deny")
        ids = allowed_ids([denial], {"": TRUST, "east": "2.consul"}, default_allow=True)
        uris = [f"spiffe://2.consul/{one}/dc/dc1/svc/web" for one in ("ns/default", "ns/shop", "ap/a/ns/default")]
        self.assertEqual([shakes_hands(ids, uri) for uri in uris], [False, True, True])

    def test_allowsAny(self) -> None:
        """The default allows some service of a peer, unless an intention denies all of them."""
        for name, expected in (("web", True), (ANY, False)):
            denial = Intention(source_name=name, source_peer="east", action="deny")
            self.assertIs(allows_any([denial], "east", default_allow=True), expected)

    def accepted(self, denied, callers):
        """Return the callers that pass the handshake if some names are denied, and the default allows."""
        ids = allowed_ids(
            [Intention(source_name=name, action="deny") for name in denied], {"": TRUST}, default_allow=True
        )
        return [name for name in callers if shakes_hands(ids, str(ServiceID(TRUST, "dc1", name)))]

    @slow
    def test_manyDenials(self):
        """However many names are denied, the handshake accepts exactly the others."""
        denied = [f"name-{number}" for number in range(1, 20_000, 3)]
        others = ["n", "name-", "name-2", "name-11", "name-19998", "name-199990", "other"]
        self.assertEqual(self.accepted(denied, [*denied[::97], denied[-1], *others]), others)

    @given(st.lists(st.text("ab-^] é", min_size=1, max_size=4), min_size=1, max_size=12), st.integers(0, 8))
    def test_splitExpressions(self, names, length):
        """The handshake accepts exactly the names that are not denied, wherever its expressions are split."""
        with patch.object(allowed_certificates, "_EXPRESSION_LENGTH_MAX", length):
            denied = {*names[::2]}
            self.assertEqual(self.accepted(denied, names), [name for name in names if name not in denied])

    @slow
    def test_longDeniedName(self):
        """A very long denied name is refused, and with it only the names that have the same long beginning."""
        start = "a" * (COMPARED_LENGTH_MAX - 1)
        for denied in (["a" * 100_000], [f"{start}a{number}" for number in range(2000)]):
            self.assertEqual(self.accepted(denied, [denied[0], start, f"{start}b"]), [start, f"{start}b"])

    def unmatched(self, *pairs, last="allow"):
        """Return the callers whose request passes without matching a permission. An empty action stands for those."""
        permissions = (IntentionPermission(action=last, http=IntentionHTTPPermission(path_exact="/status")),)
        intentions = [
            Intention(source_name=name, action=action, permissions=None if action else permissions)
            for name, action in pairs
        ]
        found = rbac_rules(intentions, TRUST, default_allow=True, is_http=True)
        return [name for name in ("web", "db") if lets_in(found, name, {":path": "/admin"})]

    def test_lastAllowBeforeDeny(self):
        """A last C{allow} before a plain deny opens no other path."""
        self.assertEqual(self.unmatched(("web", ""), (ANY, "deny")), [])

    def test_lastDenyBeforeDeny(self):
        """After a last C{deny}, the default decides about the other paths."""
        self.assertEqual(self.unmatched(("web", ""), (ANY, "deny"), last="deny"), ["web"])

    def test_plainAllowBeforeDeny(self):
        """A deny behind a plain allow closes no path."""
        self.assertEqual(self.unmatched(("web", ""), ("web", "allow"), (ANY, "deny")), ["web"])

    def test_callersOfWildcard(self):
        """For each caller of a wildcard with permissions, its own next intention counts."""
        self.assertEqual(self.unmatched((ANY, ""), ("web", "deny")), ["db"])
        self.assertEqual(self.unmatched((ANY, ""), ("web", "allow"), (ANY, "deny")), ["web"])

    def test_missingHeader(self) -> None:
        """A permission that denies requests whose header is not C{1} also denies a request without that header."""
        http = IntentionHTTPPermission(header=(IntentionHTTPHeaderPermission(name="x", exact="1", invert=True),))
        intention = Intention(source_name="web", permissions=(IntentionPermission(action="deny", http=http),))
        found = rbac_rules([intention], TRUST, default_allow=True, is_http=True)
        self.assertEqual([lets_in(found, "web", one) for one in ({}, {"x": "2"}, {"x": "1"})], [False, False, True])

    def denied(self, paths: list[str], **http: str) -> list[str]:
        """Return those of some paths that a denial matches."""
        permission = IntentionPermission(action="deny", http=IntentionHTTPPermission(**http))
        intention = Intention(source_name="web", permissions=(permission,))
        found = rbac_rules([intention], TRUST, default_allow=True, is_http=True)
        return [path for path in paths if not lets_in(found, "web", {":path": path})]

    def test_denialOfTwoSlashes(self) -> None:
        """A denial of the prefix C{//} needs at least two slashes."""
        self.assertEqual(self.denied(["/a", "//a", "/%2Fa", "///a"], path_prefix="//"), ["//a", "/%2Fa", "///a"])

    def test_denialOfEscapedSlash(self) -> None:
        """A denial of the prefix C{/v1%2F} does not deny C{/v1/}."""
        self.assertEqual(self.denied(["/v1/a", "/v1%2Fa", "//v1%2Fa"], path_prefix="/v1%2F"), ["/v1%2Fa", "//v1%2Fa"])

    def test_denialIsNoPattern(self) -> None:
        """The characters of a denied path have no special meaning."""
        self.assertEqual(self.denied(["//a.(b", "//ax(b", "//a.(b/"], path_exact="/a.(b"), ["//a.(b"])

    @slow
    def test_denialOfLongPath(self) -> None:
        """A denial of a path that is too long for one pattern covers its other spellings too."""
        path = "/a" * 100_000
        self.assertEqual(self.denied([path, f"/{path}", "/a"], path_exact=path), [path, f"/{path}"])

    def test_manyPermissions(self) -> None:
        """The rules grow linearly with a list of allowed paths."""
        paths = [IntentionHTTPPermission(path_exact=f"/{at}") for at in range(50)]
        permissions = tuple(IntentionPermission(action="allow", http=path) for path in paths)
        intention = Intention(source_name="web", permissions=permissions)
        self.assertEqual(str(rbac_rules([intention], TRUST, default_allow=False, is_http=True)).count("url_path"), 50)

    def test_exactly(self) -> None:
        """
        An intention for C{we.b} allows only that exact name, not C{we-b} or C{we.b.c}, and only in its own trust
        domain.
        """
        found = rbac_rules([Intention(source_name="we.b", action="allow")], TRUST, default_allow=False, is_http=False)
        self.assertEqual([lets_in(found, name, {}) for name in ("we.b", "we-b", "we.b.c")], [True, False, False])
        elsewhere = rbac_rules(
            [Intention(source_name="we.b", action="allow")], "2.consul", default_allow=False, is_http=False
        )
        self.assertFalse(lets_in(elsewhere, "we.b", {}))

    def test_peers(self) -> None:
        """A peer's service is different from a local one with the same name; its trust domain identifies it."""
        theirs = Intention(source_name="web", source_peer="two", action="allow")
        found = rbac_rules([theirs], TRUST, default_allow=False, is_http=False)
        self.assertFalse(lets_in(found, "web", {}))
        self.assertEqual(found["policies"], {})  # there are no such sources
        found = rbac_rules([theirs], "own", default_allow=False, is_http=False, peers={"two": TRUST})
        self.assertEqual([lets_in(found, name, {}) for name in ("web", "db")], [True, False])
        any_source = Intention(source_name=ANY, action="deny")
        found = rbac_rules([theirs, any_source], "own", default_allow=True, is_http=False, peers={"two": TRUST})
        self.assertTrue(lets_in(found, "db", {}))  # the rule is only for services of this cluster
