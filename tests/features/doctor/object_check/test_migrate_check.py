"""C{migrate check} names what fails or differs, and nothing else."""

import json
from pathlib import Path

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.features.doctor.object_check.states import ID, State
from txconsul.connect.ca.ca_settings import AuthoritySettings, state_id
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.catalog.prepared_queries import PreparedQuery, QueryTemplateOptions, ServiceQuery
from txconsul.records.catalog.services import ExposeConfig
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.uuid_keys import query_key

JWKS = {"JWKSURL": "https://keys.example.com/"}
SECRET = "s3cr3t-0123456789"
OIDC = {"OIDCDiscoveryURL": "https://a.example.com", "OIDCClientID": "a", "AllowedRedirectURIs": ["https://b/"]}
VAULT = {"Address": "https://vault.example.com", "RootPKIPath": "root", "IntermediatePKIPath": "next"}
OVERRIDES = "differs config entry service-intentions/web: Its source * overrides intentions such as admin => *"
NOT_DB = 'service "db" { policy = "deny" }'
HTTP = {"Protocol": "http"}
TO_B = [{"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": {"Service": "b"}}]


def authority(state, provider, **config):
    state.tables.ca_config.put("", replace(state.tables.ca_config.rows[""], provider=provider, config=config))
    return state


def without_key(state):
    state.tables.ca_builtin.remove(next(iter(state.tables.ca_builtin.rows)))
    return state


def template(state, name, regexp):
    options = QueryTemplateOptions(type="name_prefix_match", regexp=regexp)
    query = PreparedQuery(id=ID, name=name, token=SECRET, template=options, service=ServiceQuery(service="web"))
    state.tables.prepared_queries.put(query_key(ID), query)
    return state


def many_services(state, count):
    for number in range(count):
        state.service(f"s{number}")
    return state


def with_token(state, *services, policy="write"):
    token = ACLToken(accessor_id=ID, secret_id=SECRET, policies=(ACLLink(id=ID),))
    state.tables.acl.tokens.put(SECRET, token)
    rules = "\n".join(f'service "{name}" {{ policy = "{policy}" }}' for name in services)
    return state.policy(rules).sidecar("web1-sidecar-proxy", destination_service_id="web1")


def without_tokens(state):
    for secret in [*state.tables.acl.tokens.rows]:
        state.tables.acl.tokens.remove(secret)
    return state


def with_keys(state, *keys):
    for key in keys:
        state.store.kv.set(50, DirEntry(key=key))
    return state


def without_protocol(state):
    """Before 1.15.8, Consul had the protocol only in the Config."""
    entries = state.entry("proxy-defaults", "global", Config={"protocol": "http"}).tables.config_entries
    entries.put(("proxy-defaults", "global"), replace(entries.rows["proxy-defaults", "global"], protocol=""))
    return state


def permission(state, **fields):
    sources = [{"Name": "a", "Permissions": [fields]}]
    return state.entry("service-defaults", "web", **HTTP).entry("service-intentions", "web", Sources=sources)


def inverted(state, action, *more):
    return permission(state, Action=action, HTTP={"Header": [{"Name": "a", "Exact": "b", "Invert": True}, *more]})


def wildcards(state, for_web, for_all, *more):
    """Write the intentions * => web and admin => *, with these actions."""
    state.entry("service-intentions", "*", Sources=[{"Name": "admin", "Action": for_all}])
    return state.entry("service-intentions", "web", Sources=[{"Name": "*", "Action": for_web}, *more])


def before_wildcard(state, last, for_all):
    entry = permission(state, Action=last, HTTP={"PathPrefix": "/v1/"})
    return entry.entry("service-intentions", "*", Sources=[{"Name": "*", "Action": for_all}])


def extension(state, name, service="db", **fields):
    return state.entry("service-defaults", service, EnvoyExtensions=[{"Name": name, "Arguments": {}, **fields}])


def ingress(state, protocol):
    listeners = [{"Port": 80, "Protocol": protocol, "Services": [{"Name": "web"}]}]
    return state.entry("service-defaults", "web", Protocol=protocol).entry("ingress-gateway", "in", Listeners=listeners)


def unnormalized(state):
    rules = {"RequestNormalization": {"InsecureDisablePathNormalization": True}}
    ingress(state, "http")
    state.tables.config_entries.put(("mesh", "mesh"), entry_from({"Kind": "mesh", "HTTP": {"Incoming": rules}}))
    return state


def routed(state, **fields):
    """Give db a router that sends all requests to b."""
    routes = [{**TO_B[0], "Destination": {"Service": "b", **fields}}]
    return state.entry("proxy-defaults", "global", Config={"protocol": "http"}).entry(
        "service-router", "db", Routes=routes
    )


def published(state, *services):
    return state.entry("http-route", "r", Rules=[{"Services": [*services]}])


def timed(state, service="b"):
    return state.entry("service-resolver", service, RequestTimeout="3s")


def timed_routes(state, **last):
    """Give db a resolver with a timeout, and a router whose routes have their own."""
    first = {"Match": {"HTTP": {"PathPrefix": "/a"}}}
    routes = [{**route, "Destination": {"RequestTimeout": "1s"}} for route in (first, last)]
    return timed(routed(state), "db").entry("service-router", "db", Routes=routes)


def provider(state, **fields):
    return state.entry("jwt-provider", "p", JSONWebKeySet={"Remote": {"URI": "https://a.example/", **fields}})


IDLE = {"local_idle_timeout_ms": 3000}
EXPOSED = ExposeConfig(checks=True)
FILTERED = {"Name": "a", "Filters": {"URLRewrite": {"Path": "/a"}}}
#: For each case: what changes an ordinary state, and the beginnings of its findings.
CASES = {
    "ordinary": (lambda s: s,),
    "policy": (lambda s: s.policy('key "a" { policy = "read" }'),),
    "unreadablePolicy": (lambda s: s.policy("key {{"), "fails policy p: It cannot be read"),
    "trailingComma": (lambda s: s.policy('{"acl": "read",}'), "differs policy p: It applies"),
    "ignoredRestriction": (lambda s: s.policy('keys "a" { policy = "deny" }'), "differs policy p: It applies"),
    "method": (lambda s: s.method(**JWKS, ClockSkewLeeway=5e9).binding_rule(bind_name="web"),),
    "missingType": (lambda s: s.method("aws-iam").binding_rule(bind_name="web"), "fails auth method m: No login"),
    "brokenMethod": (lambda s: s.method(JWTValidationPubKeys=["x"]), "fails auth method m"),
    "algorithms": (lambda s: s.method(**JWKS, JWTSupportedAlgs=["ES256"]), "differs auth method m: JWTSupportedAlgs"),
    "unknownSetting": (lambda s: s.sidecar(config={"own": 1}),),
    "lostMethod": (lambda s: s.binding_rule(bind_name="web"), "fails auth method m: Only its binding rules"),
    "token": (lambda s: with_token(s, "web", "web-proxy"),),
    "tokenOfSidecar": (lambda s: with_token(s, "web-proxy"),),
    "tokenThatReads": (lambda s: with_token(s, "web", policy="read"),),
    "tokenWithoutSidecar": (lambda s: with_token(s, "web"), f"differs token {ID}: It cannot deregister"),
    "otherCaseOfUnusedPolicy": (lambda s: s.policy(NOT_DB).service("DB"),),
    "otherCaseWithoutTokens": (
        lambda s: without_tokens(s).policy(NOT_DB).service("DB").service("other", service="db"),
        'differs policy p: It cannot register the service "DB" anew',
    ),
    "keys": (
        lambda s: with_keys(s, b"a.b/..c", b"b/../c", b"c\a", b"d" * 60_000, b"e" * 70_000),
        'fails key "eee',
        'differs key "b/../c": It cannot be written again',
        'differs key "c\\a": It cannot be written again',
    ),
    "oldDefaults": (lambda s: without_protocol(s).entry("service-router", "db", Routes=TO_B),),
    "bindingRule": (lambda s: s.method(**JWKS).binding_rule(bind_name="${no}"), f"fails binding rule {ID}"),
    "vault": (lambda s: authority(s, "vault", Token=SECRET, **VAULT),),
    "vaultWithoutToken": (lambda s: authority(s, "vault", **VAULT), "fails certificate authority vault"),
    "awsAuthority": (lambda s: authority(s, "aws-pca"), "fails certificate authority aws-pca: the CA provider"),
    "authorityWithoutKey": (without_key, "fails certificate authority consul: provider not initialized"),
    "template": (lambda s: template(s, "q", "a+"),),
    "brokenTemplate": (lambda s: template(s, "q", "("), "fails prepared query q: Bad Regexp"),
    "unnamedTemplate": (lambda s: template(s, "", "("), "fails prepared query (without a name, for web)"),
    "node": (lambda s: many_services(s, 400),),
    "largeNode": (lambda s: many_services(s, 401), "differs node n: It has more than 400"),
    "chain": (
        lambda s: (
            s.entry("proxy-defaults", "global", Config={"protocol": "http"})
            .entry("service-router", "db", Routes=TO_B)
            .sidecar()
        ),
    ),
    "route": (lambda s: published(routed(s), {"Name": "b"}, {"Name": "c"}),),
    "routeToRouter": (
        lambda s: published(routed(s), {"Name": "db"}),
        "differs config entry http-route/r: The gateway follows the service-router of db, which Consul ignores there."
        " So it publishes b,",
    ),
    "filter": (lambda s: published(s, FILTERED),),
    "weightedFilter": (
        lambda s: published(s, FILTERED, {"Name": "b"}),
        "differs config entry http-route/r: The Filters",
    ),
    "timeout": (lambda s: timed(routed(s), "c"),),
    "timeoutOfRoute": (lambda s: timed(routed(s, RequestTimeout="1s")),),
    "timeoutBehindRouter": (lambda s: timed(routed(s)), "differs discovery chain db: The RequestTimeout"),
    "timeoutOfAllRoutes": (timed_routes,),
    "timeoutOfAllPaths": (lambda s: timed_routes(s, Match={"HTTP": {"PathPrefix": "/"}}),),
    "timeoutOfDefaultRoute": (
        lambda s: timed_routes(s, Match={"HTTP": {"PathPrefix": "/", "Methods": ["GET"]}}),
        "differs discovery chain db: The RequestTimeout",
    ),
    "idleHTTP": (lambda s: s.sidecar(config={"protocol": "http", **IDLE}),),
    "idleTCP": (
        lambda s: s.entry("proxy-defaults", "global", Config=IDLE).sidecar(),
        "differs proxy n/proxy: local_idle_timeout_ms closes",
    ),
    "exposed": (lambda s: s.sidecar(expose=EXPOSED),),
    "exposedTimeout": (
        lambda s: s.sidecar(config={"protocol": "http", **IDLE}, expose=EXPOSED),
        "differs proxy n/proxy: local_request_timeout_ms and",
    ),
    "handshake": (lambda s: s.sidecar(config={"handshake_timeout_ms": 5}), "differs proxy n/proxy: handshake_timeout"),
    "provider": (lambda s: provider(s, URI="http://a.example/"),),
    "systemCAs": (provider, "differs config entry jwt-provider/p: Without a TrustedCA"),
    "trustedCA": (
        lambda s: provider(s, JWKSCluster={"TLSCertificates": {"TrustedCA": {"Filename": "/ca"}}}),
        "differs config entry jwt-provider/p: With its TrustedCA",
    ),
    "clockSkew": (
        lambda s: s.entry("jwt-provider", "p", ClockSkewSeconds=5, JSONWebKeySet={"Local": {"Filename": "/k"}}),
        "differs config entry jwt-provider/p: Its ClockSkewSeconds",
    ),
    "brokenChain": (
        lambda s: s.entry("service-router", "db", Routes=TO_B).sidecar(),
        "fails discovery chain db",
        "fails proxy n/proxy: The query for the discovery chain of db fails",
    ),
    "rejectedByEnvoy": (
        lambda s: permission(s, Action="allow", HTTP={"PathRegex": "(?=a)"}),
        "fails config entry service-intentions/web",
    ),
    "invertedAllow": (lambda s: inverted(s, "allow"),),
    "invertedDeny": (lambda s: inverted(s, "deny"), "differs config entry service-intentions/web: Its 'deny'"),
    "invertedDenyOfPresent": (lambda s: inverted(s, "deny", {"Name": "A", "Present": True}),),
    "invertedDenyOfOther": (
        lambda s: inverted(s, "deny", {"Name": "c", "Present": True}),
        "differs config entry service-intentions/web: Its 'deny'",
    ),
    "overriddenAllow": (lambda s: wildcards(s, "deny", "allow"), OVERRIDES),
    "overriddenDeny": (lambda s: wildcards(s, "allow", "deny"), OVERRIDES),
    "equalWildcards": (lambda s: wildcards(s, "allow", "allow"),),
    "exactSource": (lambda s: wildcards(s, "deny", "allow", {"Name": "admin", "Action": "deny"}),),
    "noWildcardSource": (lambda s: inverted(wildcards(s, "deny", "allow"), "allow"),),
    "overriddenInOldConsul": (lambda s: wildcards(s, "deny", "allow").service("consul", meta={"version": "1.8.4"}),),
    "lastAllowBeforeDeny": (
        lambda s: before_wildcard(s, "allow", "deny"),
        "differs config entry service-intentions/web: If the default policy allows, * => * can deny",
    ),
    "lastAllowBeforeAllow": (lambda s: before_wildcard(s, "allow", "allow"),),
    "lastDenyBeforeDeny": (lambda s: before_wildcard(s, "deny", "deny"),),
    "jwt": (
        lambda s: permission(s, Action="allow", HTTP={"PathPrefix": "/"}, JWT={"Providers": [{"Name": "a"}]}),
        "differs config entry service-intentions/web: A request without",
    ),
    "wasm": (
        lambda s: extension(s, "builtin/wasm"),
        "differs config entry service-defaults/db: A token needs mesh:write",
        "differs config entry service-defaults/db: Traffic is refused",
    ),
    "lambda": (
        lambda s: extension(s, "builtin/aws/lambda").sidecar(),
        "fails config entry service-defaults/db: txconsul lacks",
        "fails proxy n/proxy: A setting has no effect",
        "differs config entry service-defaults/db: A token needs mesh:write",
    ),
    "brokenFilter": (
        lambda s: extension(s, "builtin/lua", "web").sidecar(),
        "fails proxy n/proxy: Envoy cannot listen",
        "differs config entry service-defaults/web: A token needs mesh:write",
    ),
    "versionOfEnvoy": (
        lambda s: extension(s, "builtin/lua", "web", EnvoyVersion="< 1.0").sidecar(),
        "differs config entry service-defaults/web: A token needs mesh:write",
    ),
    "tcpGateway": (lambda s: ingress(s, "tcp").service("in", kind="ingress-gateway"),),
    "httpGateway": (lambda s: ingress(s, "http"), "differs config entry ingress-gateway/in: The gateway normalizes"),
    "unnormalizedGateway": (unnormalized,),
    "gateways": (
        lambda s: (
            s.service("mesh-gateway", kind="mesh-gateway")
            .service("out", kind="terminating-gateway")
            .service("api", kind="api-gateway")
        ),
    ),
    "namedMeshGateway": (lambda s: s.service("edge", kind="mesh-gateway"), "differs proxy n/edge: A token needs"),
    "oneInstanceFails": (
        lambda s: s.sidecar("a", 21001).sidecar("b", 9000).sidecar("c", 21002),
        "fails proxy n/b: It has an invalid value",
    ),
    "ignoredValue": (
        lambda s: s.sidecar("a", config={"local_connect_timeout_ms": "soon"}).sidecar(
            "b", config={"local_connect_timeout_ms": "soon"}
        ),
        "differs proxy n/a: It has an invalid value",
        "differs proxy n/b: It has an invalid value",
    ),
    "oneSpelling": (lambda s: s.sidecar(config={"Protocol": "tcp"}),),
    "equalSpellings": (lambda s: s.sidecar(config={"Protocol": "tcp", "protocol": "tcp"}),),
    "twoSpellings": (
        lambda s: s.sidecar(config={"Protocol": "tcp", "protocol": "http"}),
        "differs proxy n/proxy: Its own setting Protocol overrides protocol",
    ),
    "ownJSON": (
        lambda s: s.sidecar(config={"envoy_tracing_json": "{}"}),
        "differs proxy n/proxy: A token needs mesh:write",
    ),
    "centralJSON": (
        lambda s: s.entry("proxy-defaults", "global", Config={"envoy_tracing_json": "{}"}).sidecar(
            config={"envoy_tracing_json": "{}"}
        ),
    ),
}
#: Configuration files, and the beginnings of their findings.
FILES = {
    "": (),
    "bootstrap = true": (),
    "a = {": ("fails configuration",),
    'retry_join = ["provider=gce tag_value=a"]': ("fails setting retry_join: It finds no agent",),
    'retry_join_wan = ["provider=aws tag_key=a"]': ("differs setting retry_join_wan: provider=aws",),
    'retry_join = ["provider=aws instance_role=true", "exec=peers", "a.example.com"]': (),
    'telemetry { circonus_api_app = "a" }': ("differs setting telemetry.circonus_api_app: It has no effect",),
}


class CheckTests(SynchronousTestCase):
    def save(self, archive):
        path = Path(self.mktemp())
        path.write_bytes(archive)
        return str(path)

    def assert_findings(self, archive, expected, *flags):
        outcome = invoke("migrate", "check", "-format=json", *flags, self.save(archive))
        found = ["{Effect} {Kind} {Name}: {Cause}".format(**one) for one in json.loads(outcome.out)["Findings"]]
        self.assertEqual(len(found), len(expected), found)
        self.assertEqual([text[: len(start)] for text, start in zip(found, expected, strict=True)], [*expected])
        self.assertEqual(outcome.status, 2 if expected else 0)

    def test_files(self):
        """
        C{migrate check} reports the findings listed in C{FILES} for each configuration file, and writes nothing into
        the configuration directory.
        """
        archive, folder = State().archive(), Path(self.mktemp())
        folder.mkdir()
        for text, expected in FILES.items():
            (folder / "a.hcl").write_text(f'server = true\nbind_addr = "127.0.0.1"\n{text}')
            self.assert_findings(archive, expected, f"-config-dir={folder}")
        self.assertEqual([path.name for path in folder.iterdir()], ["a.hcl"])

    def test_unreadableRecord(self):
        """The error names the record that cannot be read."""
        archive = State().archive(pack(int(Command.KVS)) + pack({"Key": "shop/colour", "Flags": "many"}))
        (finding,) = json.loads(invoke("migrate", "check", "-format=json", self.save(archive)).out)["Findings"]
        self.assertIn('in a record of the type kvs, "shop/colour"', finding["Cause"])

    def test_bootstrapMode(self):
        """
        In a cluster with two servers, C{migrate check} reports C{bootstrap = true} and C{bootstrap_expect = 1}, but not
        C{bootstrap_expect = 3}.
        """
        archive = State().service("consul").archive()
        path = Path(self.mktemp() + ".hcl")
        for text, expected in (
            ("bootstrap = true", ["differs setting bootstrap: The cluster has 2"]),
            ("bootstrap_expect = 1", ["differs setting bootstrap_expect: The cluster has 2"]),
            ("bootstrap_expect = 3", []),
        ):
            path.write_text(f'server = true\nbind_addr = "127.0.0.1"\n{text}')
            self.assert_findings(archive, expected, f"-config-file={path}")

    def test_overriddenDefault(self):
        """
        An C{allow} intention that a wildcard overrides is reported if the default intention policy is C{deny}, and not
        with the default configuration.
        """
        archive = wildcards(State(), "deny", "allow").archive()
        path = Path(self.mktemp() + ".hcl")
        for text, expected in (("", ()), ('default_intention_policy = "deny"', (OVERRIDES,))):
            path.write_text(f'server = true\nbind_addr = "127.0.0.1"\n{text}')
            self.assert_findings(archive, expected, f"-config-file={path}")

    def test_roleOfAuthority(self):
        """
        CA data that works only in a secondary datacenter is reported as failing only if the configuration file is that
        of a server in the primary.
        """
        state = State()
        [row] = state.tables.ca_builtin.rows.values()
        key = state_id(AuthoritySettings(), False)
        without_key(state).tables.ca_builtin.put(key, replace(row, id=key, intermediate_cert=row.root_cert))
        archive, path = state.archive(), Path(self.mktemp() + ".hcl")
        for text, expected in (
            ("server = true", ["fails certificate authority consul"]),
            ('server = true\nprimary_datacenter = "dc2"', []),
            ('server = true\ndatacenter = "dc2"', []),
            ("server = false", []),
        ):
            path.write_text(f'bind_addr = "127.0.0.1"\n{text}')
            self.assert_findings(archive, expected, f"-config-file={path}")

    def test_brokenAuthorityWithClientFile(self):
        """A CA without any private key is reported as failing even if the configuration file is a client agent's."""
        path = Path(self.mktemp() + ".hcl")
        path.write_text('bind_addr = "127.0.0.1"')
        self.assert_findings(without_key(State()).archive(), ["fails certificate authority"], f"-config-file={path}")

    def test_unknownRecord(self):
        """
        A snapshot with a record of an unknown type, as Consul Enterprise writes, is reported as impossible to restore.
        """
        self.assert_findings(State().archive(pack(65) + pack({})), ["fails snapshot : It cannot be restored"])

    def test_legacyToken(self):
        """A legacy ACL token, which has its rules in the token itself, is reported as failing."""
        token = {"AccessorID": ID, "SecretID": SECRET, "Type": "client", "Rules": 'operator = "read"'}
        archive = State().archive(pack(int(Command.ACL_TOKEN_SET)) + pack(token))
        self.assert_findings(archive, [f"fails legacy token {ID}"])

    def test_unknownKind(self):
        """Config entries of an unknown kind are reported as failing, with the name of that kind."""
        state = State()
        state.tables.preserved[int(Command.CONFIG_ENTRY)] = [pack("newer") + pack({})]
        self.assert_findings(state.archive(), ["fails kind of config entries newer"])

    @slow
    def test_noSecret(self):
        """
        The output of C{migrate check} contains no secret, even if the setting that holds the secret has a wrong type or
        form.
        """
        for value in ([[SECRET]], {"a": SECRET}, f"{SECRET}\0", SECRET * 50):
            for state in (
                State().method("oidc", **OIDC, OIDCClientSecret=value, Unknown=1),
                State().method("kubernetes", Host="https://a", CACert="a", ServiceAccountJWT=value),
                authority(State(), "consul", PrivateKey=value),
                authority(State(), "vault", Token=value),
                authority(State(), "vault", AuthMethod={"Type": "x", "Params": {"secret_id": value}}, **VAULT),
                template(State(), "", "("),
            ):
                outcome = invoke("migrate", "check", self.save(state.archive()))
                self.assertEqual(outcome.status, 2, outcome)
                self.assertNotIn(SECRET[:8], f"{outcome}")
                self.assertNotIn(ID, f"{outcome}")

    def test_quotedSecretIsCut(self):
        """
        If a finding quotes an invalid value that equals a secret in the same proxy's configuration, it shows
        C{(hidden)} instead.
        """
        state = State().sidecar(config={"local_connect_timeout_ms": SECRET, "api_token": SECRET})
        outcome = invoke("migrate", "check", self.save(state.archive()))
        self.assertIn(b"is ignored: '(hidden)", outcome.out)
        self.assertNotIn(SECRET.encode(), outcome.out)

    def test_text(self):
        """
        The text output lists failures first, with advice, and groups objects with the same cause in one paragraph that
        names five of them. Notes and the totals are included.
        """
        state = State().policy("key {{")
        for number in range(7):
            state.sidecar(f"p{number}", config={"local_connect_timeout_ms": "soon"})
        text = invoke("migrate", "check", self.save(state.archive())).out.decode()
        self.assertRegex(text, r"^FAILS: policy p\n  It cannot be read(.|\n)*\n  To do: Correct its rules")
        self.assertIn("DIFFERS: proxy n/p0, n/p1, n/p2, n/p3, n/p4 and 2 more\n", text)
        self.assertIn("Note: A write needs permission", text)
        self.assertIn("Note: The requests of your programs were not checked.", text)
        self.assertNotIn("Move by a snapshot", text)
        self.assertTrue(text.endswith("Objects that fail: 1. Objects that work, but differ: 7.\n"), text)

    def test_otherVersion(self):
        """If the servers run Consul 1.7.3, a note advises moving by a snapshot, and the exit status is still 0."""
        state = State().service("consul", meta={"version": "1.7.3"})
        outcome = invoke("migrate", "check", self.save(state.archive()))
        self.assertIn(b"Note: Servers run 1.7.3. Move by a snapshot", outcome.out)
        self.assertEqual(outcome.status, 0)

    def test_transparentProxies(self):
        """
        A note advises moving by a snapshot if a proxy or a config entry has the mode C{transparent}, and not for
        C{direct}. The exit status stays 0.
        """
        for mode in ("transparent", "direct"):
            for state in (
                State().sidecar(mode=mode),
                State().entry("proxy-defaults", "global", Mode=mode),
                State().entry("service-defaults", "web", Mode=mode),
            ):
                outcome = invoke("migrate", "check", self.save(state.archive()))
                is_advised = b"Note: The mesh has transparent proxies. Move by a snapshot" in outcome.out
                self.assertEqual((is_advised, outcome.status), (mode == "transparent", 0))

    def test_hostNames(self):
        """
        A note about the Unbound resolver names the services whose address, or whose node's address, is a host name.
        There is no note if all are IP addresses, and the exit status stays 0.
        """
        state = State().service("v4", address="10.0.0.1").service("v6", address="fd00::1").service("of-node")
        self.assertNotIn(b"Unbound", invoke("migrate", "check", self.save(state.archive())).out)
        state.service("db", address="db.example.com")
        state.tables.nodes.put("n", replace(state.tables.nodes.rows["n"], address="n.example.com"))
        outcome = invoke("migrate", "check", self.save(state.archive()))
        self.assertRegex(b" ".join(outcome.out.split()), rb"Unbound .* forward-zone.* host name: db, of-node\.")
        self.assertEqual(outcome.status, 0)

    def test_runningAgent(self):
        """
        Without a file, C{migrate check} fetches a snapshot from the agent in one request and reports its findings with
        the exit status 2.
        """
        agent = FakeAgent({"GET /v1/snapshot": answer(State().policy("key {{").archive())})
        outcome = invoke("migrate", "check", agent=agent)
        self.assertEqual((outcome.status, len(agent.requests)), (2, 1))
        self.assertIn(b"FAILS: policy p", outcome.out)

    def test_noSnapshot(self):
        """
        For a truncated snapshot, a missing file or a URL, C{migrate check} exits with 1 and explains the mistake on
        standard error.
        """
        for argument, text in (
            (self.save(State().archive()[:-50]), "Error reading snapshot"),
            ("missing.snap", "no such file"),
            ("http://127.0.0.1:1", "-http-addr=ADDRESS"),
        ):
            outcome = invoke("migrate", "check", argument)
            self.assertEqual((outcome.status, outcome.out), (1, b""))
            self.assertIn(text, outcome.err)


def _add_test(name, change, *expected):
    setattr(CheckTests, f"test_{name}", lambda self: self.assert_findings(change(State()).archive(), expected))


for _name, _case in CASES.items():
    _add_test(_name, *_case)
