"""
Each field of each restriction is left out, and emptied.

The result must be a refusal, a warning, or no more access than before. Otherwise the manual must say what it means.
"""

import json
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from itertools import count
from random import Random
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from simulation.agents_tls import openssl_time
from tests import ROOT, slow
from tests.agent.auto_config.intro_tokens import intro_token
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.agent.configuring import ConfigurationTestCase
from tests.features.envoy.resources.example_entries import BASE, SERVICES
from tests.features.envoy.resources.snapshots import current_resources
from tests.omissions import restrictions
from tests.omissions.restrictions import Restriction
from txconsul.agent.auto_config.authorizer import StaticAuthorizer
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.errors import ConfigurationError, PermissionDenied
from txconsul.features.envoy.xds_stream import PENDING_SECONDS, XDSStream
from txconsul.net.memory import Wire


class Outcome(NamedTuple):
    """@ivar access: what is allowed, in any form of which a subset means less access."""

    is_refused: bool = False
    warnings: frozenset[str] = frozenset()
    access: frozenset[object] = frozenset()


def omissions(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the path of each field, with a copy of the value without that field, and with one in which it is empty."""
    if isinstance(value, list):
        for at, item in enumerate(value):
            for inner, changed in omissions(item, path):
                yield inner, [*value[:at], changed, *value[at + 1 :]]
    elif isinstance(value, dict):
        for name, item in value.items():
            own = f"{path}.{name}" if path else name
            yield f"no {own}", {other: value[other] for other in value if other != name}
            if isinstance(item, str | list | dict):
                yield f"empty {own}", value | {name: type(item)()}
            for inner, changed in omissions(item, own):
                yield inner, value | {name: changed}


def assert_noticed(case: Any, restriction: Restriction, outcome_of: Callable[[dict[str, Any]], Outcome]) -> None:
    """Assert that the omissions which silently allow more are exactly the documented ones."""
    before = outcome_of(restriction.complete)
    case.assertEqual((before.is_refused, before.warnings), (False, frozenset()), restriction.complete)
    silent = []
    for path, incomplete in omissions(restriction.complete):
        after = outcome_of(incomplete)
        if not (after.is_refused or after.warnings or after.access <= before.access):
            silent.append(path)
    patterns = restriction.documented
    case.assertEqual([path for path in silent if not any(fnmatchcase(path, one) for one in patterns)], [])
    case.assertEqual([one for one in patterns if not any(fnmatchcase(path, one) for path in silent)], [])
    for page, sentence in patterns.values():
        text = " ".join((ROOT / "docs" / page).read_text("utf-8").split())
        case.assertTrue(sentence in text, f"{page} lacks: {sentence}")


def access_by_settings(agent: Any) -> Iterator[object]:
    """Yield each way in which an agent lets callers in."""
    acl, rpc, https = agent.acl, agent.tls.internal_rpc, agent.tls.https
    ways = {
        "writes without a token": not acl.enabled or acl.default_policy == "allow",
        "tokens in an outage": not acl.enabled or acl.down_policy != "deny",
        "lists of keys": not acl.enabled or not acl.enable_key_list_policy,
        "connections without an intention": (agent.default_intention_policy or acl.default_policy) == "allow",
        "callers without a certificate": not (rpc.verify_incoming and https.verify_incoming),
        "servers without TLS": not rpc.verify_outgoing,
        "servers with any name": not rpc.verify_server_hostname,
        "TLS 1.2": rpc.tls_min_version != "TLSv1_3",
        "plain gossip": not (agent.encrypt and agent.encrypt_verify_incoming),
        "members from anywhere": not agent.serf_lan_allowed_cidrs,
        "writes from anywhere": not agent.http.allow_write_from,
        "all routes": not agent.http.block_endpoints,
    }
    yield from (way for way, is_open in ways.items() if is_open)
    yield from map(str, (*agent.http_addresses, *agent.grpc_addresses))


#: The claims of the permitted login. They are valid at the simulated and at the real date.
PERMITTED = {"email": "a@corp", "groups": ["staff"], "nbf": 1, "exp": 1 << 32}
#: Claims that differ from those of the permitted login in one way each. None leaves a claim out.
LOGINS = [
    {},
    *({"iss": "other"}, {"aud": "other"}, {"aud": None}, {"sub": "other"}, {"sub": None}),
    *({"email": "a@other"}, {"email": None}, {"groups": ["guests"]}),
]


def jwts() -> Iterator[tuple[str, str]]:
    """Yield a description and a JWT for each of L{LOGINS}."""
    for claims in LOGINS:
        yield json.dumps(claims), intro_token("web", **PERMITTED | claims)


@slow
class SettingsTests(ConfigurationTestCase):
    def server(self, settings: dict[str, Any]) -> Any:
        """Return the validated configuration of a server, without the warnings about this machine's files."""
        file = self.write("a.json", json.dumps({"server": True, "bind_addr": "10.1.2.3"} | settings))
        configuration = validate_configuration(self.load(f"-config-file={file}"), Clock(), here=False)
        return configuration, frozenset(one for one in configuration.warnings if "on this machine" not in one)

    def test_settings(self) -> None:
        """No omission in the settings of ACLs, TLS, gossip and addresses goes unnoticed."""

        def outcome_of(settings):
            try:
                agent, warnings = self.server(settings)
            except ConfigurationError:
                return Outcome(is_refused=True)
            return Outcome(warnings=warnings, access=frozenset(access_by_settings(agent)))

        for restriction in restrictions.SETTINGS.values():
            assert_noticed(self, restriction, outcome_of)

    def test_autoConfig(self) -> None:
        """No omission in the settings of C{auto_config} gives a node's token to more JWTs unnoticed."""

        def is_admitted(authorizer, jwt):
            authorizing = Deferred.fromCoroutine(authorizer.authorize(jwt, "web")).addCallback(lambda _: True)
            return self.successResultOf(authorizing.addErrback(lambda reason: not reason.trap(PermissionDenied)))

        def outcome_of(settings):
            try:
                agent, warnings = self.server({"tls": {"internal_rpc": {"cert_file": "c"}}, "auto_config": settings})
            except ConfigurationError:
                return Outcome(is_refused=True)
            if not agent.auto_config_authorization.enabled:
                return Outcome(warnings=warnings)
            network = Wire(Clock(), Random(0)).host("server", "127.0.0.1")
            authorizer = StaticAuthorizer(agent.auto_config_authorization, network, openssl_time, {})
            return Outcome(False, warnings, frozenset(name for name, jwt in jwts() if is_admitted(authorizer, jwt)))

        for restriction in restrictions.AUTO_CONFIGS.values():
            assert_noticed(self, restriction, outcome_of)


class WritesTestCase(MeshTestCase):
    def put(self, path: str, body: Any) -> tuple[Outcome, Any]:
        """Write an object through the client agent. Return the refusal or warning, and the response's content."""
        response = self.cluster["client1"].ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": SECRET})
        if response.status != 200:
            return Outcome(is_refused=True), None
        return Outcome(warnings=frozenset(filter(None, [response.headers.get("x-consul-warning")]))), response.json()


@slow
class AccessControlTests(WritesTestCase):
    def setUp(self) -> None:
        self.start(acl=ACL)
        self.names = (f"name{number}" for number in count())

    def access_of(self, token: dict[str, Any]) -> frozenset[object]:
        """Return the permissions of a token among some, and whether it lasts."""
        questions = [
            {"Resource": resource, "Segment": name, "Access": access}
            for resource in ("key", "service", "node", "intention")
            for name in ("web", "db", "secret/a")
            for access in ("read", "write")
        ]
        headers = {"X-Consul-Token": token["SecretID"]}
        answers = self.cluster["server1"].ask("POST", "/v1/internal/acl/authorize", questions, headers).json()
        allowed = {json.dumps(answer) for answer in answers if answer["Allow"]}
        return frozenset(allowed if "ExpirationTime" in token else {*allowed, "for ever"})

    def test_policies(self) -> None:
        """No omission in a policy goes unnoticed."""

        def outcome_of(body):
            rules = json.dumps(body["Rules"]) if "Rules" in body else ""
            outcome, policy = self.put("acl/policy", body | {"Name": next(self.names), "Rules": rules})
            if policy is None:
                return outcome
            return outcome._replace(
                access=self.access_of(self.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})[1])
            )

        for restriction in restrictions.POLICIES.values():
            assert_noticed(self, restriction, outcome_of)

    def test_tokens(self) -> None:
        """No omission in a token goes unnoticed."""

        def outcome_of(body):
            outcome, token = self.put("acl/token", body)
            return outcome if token is None else outcome._replace(access=self.access_of(token))

        for restriction in restrictions.TOKENS.values():
            assert_noticed(self, restriction, outcome_of)

    def test_logins(self) -> None:
        """No omission in an auth method or its binding rule goes unnoticed."""

        def outcome_of(objects):
            name = next(self.names)
            first, _ = self.put("acl/auth-method", objects.get("Method", {}) | {"Name": name})
            second, rule = self.put("acl/binding-rule", objects.get("Rule", {}) | {"AuthMethod": name})
            if rule is None:
                return second
            access = set()
            for claims, jwt in jwts():
                login = self.cluster["server1"].ask("POST", "/v1/acl/login", {"AuthMethod": name, "BearerToken": jwt})
                if login.status == 200:
                    access |= {(claims, one) for one in self.access_of(login.json())}
            return Outcome(warnings=first.warnings | second.warnings, access=frozenset(access))

        for restriction in restrictions.LOGINS.values():
            self.assertTrue(outcome_of(restriction.complete).access)
            assert_noticed(self, restriction, outcome_of)


@slow
class ConfigEntryTests(WritesTestCase):
    def setUp(self) -> None:
        self.start()
        self.configuration = None
        self.patch(XDSStream, "_log_problems", lambda stream, resources: setattr(self, "configuration", resources))
        for entry in BASE:
            self.ask("PUT", "config", entry)
        for service in SERVICES:
            self.ask("PUT", "agent/service/register", service)

    def outcome_of(self, entry: dict[str, Any]) -> Outcome:
        """Write an entry. Each of the proxy's resources that changes counts as more access."""
        outcome, _ = self.put("config", entry)
        if outcome.is_refused:
            return outcome
        self.cluster.advance(PENDING_SECONDS + 1)
        resources = current_resources(self.configuration)
        if not resources[LISTENER]:
            return outcome
        return outcome._replace(access=frozenset(one.data for some in resources.values() for one in some.values()))

    def test_entries(self) -> None:
        """No omission in intentions, JWT providers, routes and gateways goes unnoticed."""
        for restriction in restrictions.ENTRIES.values():
            self.connect(restriction.proxy)
            self.assertTrue(self.outcome_of(restriction.complete).access)
            assert_noticed(self, restriction, self.outcome_of)
            self.outcome_of(restriction.complete)
            self.disconnect()
