"""Plugins for the certificate authority, auth methods and metrics, in whole agents."""

import json
from itertools import count, pairwise
from typing import Any

from cryptography import x509
from twisted.internet.defer import Deferred, fail
from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.connect.making import key
from tests.providers.sample_plugins import (
    LabelledCAFactory,
    ListFactory,
    PasswordFactory,
    crash,
    hang,
    ignore_cancellation,
    returning,
)
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import agent_flags, load
from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.spiffe import AuthorityID, ServerID
from txconsul.errors import ConfigurationError, Unavailable
from txconsul.providers.plugin_lookup import SEARCH_INTERVAL_SECONDS
from txconsul.system.process.plugin_loading import PluginKind
from txconsul.system.reactor_types import global_reactor
from txconsul.testing import MemoryAgent, MemoryCluster

CONFIGURATION = "/v1/connect/ca/configuration"
LABELLED = {"connect": {"ca_provider": "labelled", "ca_config": {"Label": "first"}}}
FOREIGN_ROOT = signing.root(key(1), 1, "foreign", AuthorityID("other.consul"), 1e9, 1e9)


class ClusterCase(SynchronousTestCase):
    """Starts a cluster, and records its log."""

    headers: dict[str, str] = {}

    def start(self, servers: int, plugins: list[object], configuration: dict[str, Any], **more: Any) -> None:
        self.log: list[str] = []
        globalLogPublisher.addObserver(self._record)
        self.addCleanup(globalLogPublisher.removeObserver, self._record)
        self.cluster = MemoryCluster(servers, configuration=configuration, plugins=plugins, **more).start()
        self.addCleanup(self.cluster.stop)

    def _record(self, event: Any) -> None:
        self.log.append(formatEvent(event))

    @property
    def leader(self) -> MemoryAgent:
        self.cluster.until(lambda: self.cluster.leader() is not None)
        return self.cluster.leader()

    def done(self, method: str, target: str, body: Any = b"", agent: MemoryAgent | None = None) -> Any:
        """Send a request that succeeds."""
        response = (agent or self.leader).ask(method, target, body, self.headers)
        self.assertEqual(response.status, 200, response.text)
        return json.loads(response.body) if response.body else None

    def refused(self, method: str, target: str, body: Any = b"") -> str:
        """Send a request that fails, and return the error."""
        response = self.leader.ask(method, target, body, self.headers)
        self.assertGreaterEqual(response.status, 400)
        return response.text


@slow
class AuthorityTests(ClusterCase):
    """C{connect.ca_provider} and C{/v1/connect/ca/configuration}."""

    def setUp(self) -> None:
        self.factory = LabelledCAFactory()
        self.services = (f"/v1/agent/connect/ca/leaf/web{number}" for number in count())

    def roots(self, agent: MemoryAgent | None = None) -> list[Any]:
        """The roots, the active one first."""
        return sorted(self.done("GET", "/v1/connect/ca/roots", agent=agent)["Roots"], key=lambda r: not r["Active"])

    def stored_keys(self, agent: MemoryAgent | None = None) -> list[str]:
        rows = (agent or self.leader).agent.server.store.tables.ca_builtin.rows
        return sorted(id if id.startswith("plugin/") else "consul" for id in rows)

    def verify(self, pem: str, root: Any) -> None:
        chain = x509.load_pem_x509_certificates(pem.encode())
        issuer = read_certificate(root["RootCert"])
        length = 1 + next(number for number, link in enumerate(chain) if link.issuer == issuer.subject)
        for certificate, signer in pairwise([*chain[:length], issuer]):
            certificate.verify_directly_issued_by(signer)

    def assert_signs(self, *roots: Any, agent: MemoryAgent | None = None) -> None:
        pem = self.done("GET", next(self.services), agent=agent)["CertPEM"]
        for root in roots:
            self.verify(pem, root)

    def test_leaderChanges(self) -> None:
        """
        With a CA plugin, each server gets a certificate under the root, and the next leader signs under the same root.
        """
        self.start(3, [self.factory], LABELLED)
        (root,) = self.roots()
        self.assertEqual(root["Name"], "labelled CA Primary Cert")
        self.cluster.advance(1)
        for server in self.cluster.servers:
            vouching = server.agent.server.mesh.authority.vouch(ServerID("x.consul", "dc1"), "server.example")
            self.verify(self.cluster.result(Deferred.fromCoroutine(vouching))[0], root)
        self.leader.kill()
        self.assert_signs(root)
        self.assertEqual(self.roots(), [root])

    def test_rotations(self) -> None:
        """
        When the CA changes to a plugin, to other settings of it, and back to the built-in one, new certificates are
        valid under both the old and the new root, and the old key is deleted.
        """
        self.start(3, [self.factory], {})
        for provider, config, stored in (
            ("labelled", {"Label": "a"}, "plugin/labelled/a"),
            ("labelled", {"Label": "b"}, "plugin/labelled/b"),
            ("consul", {}, "consul"),
        ):
            old = self.roots()[0]
            self.done("PUT", CONFIGURATION, {"Provider": provider, "Config": config})
            self.assertNotEqual(self.roots()[0]["ID"], old["ID"])
            self.assert_signs(self.roots()[0], old)
            self.assertEqual(self.stored_keys(), [stored])

    @slow
    def test_secondaryDatacenter(self) -> None:
        """
        A secondary datacenter issues certificates under the primary's root, whichever of the two uses the CA plugin or
        the built-in CA.
        """
        self.start(1, [self.factory], {**LABELLED, "primary_datacenter": "dc1"}, datacenters=("dc1", "dc2"))
        secondary = self.cluster["dc2-server1"]
        for agent, provider, stored in (
            (secondary, "labelled", "plugin/labelled/first"),
            (secondary, "consul", "consul"),
            (self.leader, "consul", "consul"),
            (secondary, "labelled", "plugin/labelled/first"),
        ):
            self.cluster.advance(30)
            self.done("PUT", CONFIGURATION, {"Provider": provider, "Config": {"Label": "first"}}, agent)
            self.cluster.advance(30)
            self.assert_signs(self.roots()[0], agent=secondary)
            self.assertEqual(self.stored_keys(secondary), [stored])

    @slow
    def test_missingAtNewLeader(self) -> None:
        """
        A leader without the configured CA plugin still accepts writes, and reports why it cannot sign. The root stays
        until an operator changes the provider with C{ForceWithoutCrossSigning}.
        """
        self.start(3, [self.factory], {})
        self.done("PUT", CONFIGURATION, {"Provider": "labelled", "Config": {"Label": "a"}})
        roots, self.cluster.plugins = self.roots(), ()
        for server in self.cluster.servers:
            server.kill()
        self.cluster.start()
        missing = 'the CA provider "labelled" is not installed on this server'
        self.assertIn(missing, self.refused("GET", next(self.services)))
        self.assertIn(f"This leader cannot sign certificates: {missing}", "\n".join(self.log))
        self.done("PUT", "/v1/kv/a", b"1")
        self.cluster.advance(15)
        job = statuses(self.cluster.leader() or self.fail("no leader"))["ca_maintenance", ""]
        self.assertEqual((job.is_failing, missing in job.last_error), (True, True))
        self.assertIn("ForceWithoutCrossSigning", self.refused("PUT", CONFIGURATION, {"Provider": "consul"}))
        self.assertEqual((self.roots(), self.stored_keys()), (roots, ["plugin/labelled/a"]))
        self.done("PUT", CONFIGURATION, {"Provider": "consul", "ForceWithoutCrossSigning": True})
        self.assert_signs(self.roots()[0])

    def test_failedChange(self) -> None:
        """
        When the CA plugin fails during a change of settings, the error names the cause without the exception's text,
        and the old root keeps its key and still signs.
        """
        self.start(1, [self.factory], LABELLED)
        roots = self.roots()
        for faults, label, words in (
            ({}, None, "error configuring provider: Label is missing"),
            ({"root": crash}, "first", '"labelled" failed with KeyError'),
            ({"root": hang}, "first", '"labelled" did not respond within 30 s'),
            ({"root": ignore_cancellation}, "first", "did not respond"),
            ({"root": returning(None)}, "first", "invalid root certificate: expected a str"),
            ({"root": returning("text")}, "first", "contains no certificate"),
            ({"cross_sign": crash}, "second", "cross-sign the new root"),
            ({"cross_sign": returning(FOREIGN_ROOT)}, "second", "it is for another key"),
        ):
            self.factory.faults = faults
            config = {"Label": label, "LeafCertTTL": "2h"}
            error = self.refused("PUT", CONFIGURATION, {"Provider": "labelled", "Config": config})
            self.assertIn(words, error)
            self.assertNotIn("hunter2", error)
            self.assertEqual((self.roots(), self.stored_keys()), (roots, ["plugin/labelled/first"]))
        self.assert_signs(roots[0])

    def test_wrongLeaves(self) -> None:
        """
        A request for a certificate fails with the reason if the plugin raises, hangs, or returns one with another key,
        other names, another issuer or the rights of a CA.
        """
        self.start(1, [self.factory], LABELLED)
        other = self.done("GET", next(self.services))["CertPEM"]

        def foreign(names: Any = None) -> Any:
            async def sign(request: Any, asked: Any) -> str:
                issuer = read_certificate(FOREIGN_ROOT)
                return signing.leaf(names or asked, request.public_key(), issuer, key(1), 2, 1e9, 1e9)

            return sign

        for sign, words in (
            (crash, "failed with KeyError"),
            (hang, "did not respond"),
            (returning(other), "it is for another key"),
            (returning(self.roots()[0]["RootCert"]), "it is a CA certificate"),
            (foreign(x509.SubjectAlternativeName([x509.DNSName("server.dc1.consul")])), "it has other names"),
            (foreign(), "not issued under the active root"),
        ):
            self.factory.faults = {"sign": sign}
            self.assertIn(words, self.refused("GET", next(self.services)))

    def test_keyIsNotPublished(self) -> None:
        """A private key that a plugin returns with its root does not get into the list of roots."""
        self.factory.faults = {"root": returning(FOREIGN_ROOT + signing.new_key("ec", 256, bytes)[1])}
        self.start(1, [self.factory], LABELLED)
        self.assertEqual(self.roots()[0]["RootCert"], FOREIGN_ROOT)

    def test_firstConfigurationFails(self) -> None:
        """
        While the first CA plugin hangs, the cluster accepts writes but has no root. Changing to the built-in CA makes
        it sign.
        """
        self.factory.faults = {"root": hang}
        self.start(1, [self.factory], LABELLED)
        self.done("PUT", "/v1/kv/a", b"1")
        self.cluster.advance(100)
        self.assertIn("CA has not finished initializing", self.refused("GET", "/v1/connect/ca/roots"))
        self.done("PUT", CONFIGURATION, {"Provider": "consul"})
        self.assert_signs(*self.roots())

    def test_firstProviderUnavailable(self) -> None:
        """A cluster whose first CA plugin reports its service as down can change to the built-in CA, and then signs."""
        self.factory.faults = {"root": lambda *_: fail(Unavailable("the service is down"))}
        self.start(1, [self.factory], LABELLED)
        self.done("PUT", CONFIGURATION, {"Provider": "consul"})
        self.assert_signs(*self.roots())

    def test_sameRootInPlugin(self) -> None:
        """When a plugin takes over the built-in root, its private key leaves the replicated state."""
        self.start(1, [self.factory], {})
        self.cluster.advance(2)
        table = self.cluster.leader().agent.server.store.tables.ca_builtin
        (row,) = table.rows.values()
        self.factory.faults = {"root": returning(row.root_cert)}
        self.done("PUT", CONFIGURATION, {"Provider": "labelled", "Config": {"Label": "a"}})
        self.assertNotIn(row.private_key, [other.private_key for other in table.rows.values()])

    def test_incomplete(self) -> None:
        """A provider without all methods is refused before it is used."""
        self.factory.provider = lambda config, context: object()
        self.start(1, [self.factory], {})
        error = self.refused("PUT", CONFIGURATION, {"Provider": "labelled", "Config": {"Label": "a"}})
        self.assertIn('the CA provider "labelled" is broken', error)

    def test_settingsOfFiles(self) -> None:
        """
        An agent does not start with invalid settings for its CA plugin, or with an unknown or unsupported provider.
        C{/v1/agent/self} hides the values of a plugin's own settings.
        """
        for connect, words in (
            ({"ca_provider": "labelled"}, "Label is missing"),
            ({"ca_provider": "labeled"}, "labeled is not a valid CA provider; installed: consul, labelled"),
            ({"ca_provider": "aws-pca"}, "aws-pca is not supported in this release"),
        ):
            cluster = MemoryCluster(configuration={"connect": connect}, plugins=[self.factory])
            self.assertIn(words, str(self.assertRaises(ConfigurationError, cluster.start)))
        self.factory.name = "vault"
        connect = {"ca_provider": "vault", "ca_config": {"Label": "secret", "leaf_cert_ttl": "2h"}}
        self.start(1, [self.factory], {"connect": connect})
        self.assert_signs(*self.roots())
        shown = self.done("GET", "/v1/agent/self")["DebugConfig"]["ConnectCAConfig"]
        self.assertEqual(shown, {"Label": "hidden", "LeafCertTTL": "2h"})


@slow
class AuthMethodTests(ClusterCase):
    """C{Type} of auth methods."""

    headers = {"X-Consul-Token": "root"}
    METHOD = {"Name": "m", "Type": "password", "Config": {"Passwords": {"ada": "1", "bob": "2"}}}

    def setUp(self) -> None:
        self.factory = PasswordFactory()
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}
        self.start(3, [self.factory], {"acl": acl})
        self.cluster.advance(5)
        self.done("PUT", "/v1/acl/auth-method", self.METHOD)

    def rule(self, name: str, selector: str = "") -> dict[str, str]:
        return {"AuthMethod": "m", "BindType": "service", "BindName": name, "Selector": selector}

    def login(self, token: str) -> Any:
        return self.leader.request("POST", "/v1/acl/login", {"AuthMethod": "m", "BearerToken": token})

    def test_bindingRules(self) -> None:
        """Selectors and bind names use the plugin's fields, also at the next leader."""
        selector = '"admins" in user.groups and extra.team == db and user.name matches "^a"'
        self.done("PUT", "/v1/acl/binding-rule", self.rule("${extra.team}-${user.name}", selector))
        self.assertIn("Selector is invalid", self.refused("PUT", "/v1/acl/binding-rule", self.rule("a", "user.x == 1")))
        self.assertIn("invalid BindName", self.refused("PUT", "/v1/acl/binding-rule", self.rule("${user.groups}")))
        self.leader.kill()
        token = json.loads(self.cluster.result(self.login("ada:1")).body)
        self.assertEqual(token["ServiceIdentities"], [{"ServiceName": "db-ada"}])
        self.assertEqual([self.cluster.result(self.login(token)).status for token in ("bob:2", "ada:2")], [403, 403])

    def test_nobodyLogsIn(self) -> None:
        """
        A login fails with 500 and creates no token if the plugin raises, hangs or returns an invalid identity, even
        with a binding rule that matches everybody. The exception's text is neither returned nor logged.
        """
        self.done("PUT", "/v1/acl/binding-rule", self.rule("anyone"))
        valid = {"user.name": "ada", "user.groups": [], "extra": {}}
        nonsense = (None, True, {}, ValueError(), {**valid, "more": ""}, {**valid, "user.name": None})
        nonsense += ({**valid, "user.groups": "admins"},)
        faults = (crash, hang, ignore_cancellation, lambda token: True, *map(returning, nonsense))
        for number, identify in enumerate(faults):
            self.factory.faults = {"identify": identify}
            self.done("PUT", "/v1/acl/auth-method/m", {**self.METHOD, "Description": str(number)})
            response = self.cluster.result(self.login("ada:1"))
            self.assertEqual(response.status, 500)
            self.assertIn('the auth method type "password"', response.text)
            self.assertNotIn("hunter2", response.text)
        self.assertEqual(self.done("GET", "/v1/acl/tokens?authmethod=m"), [])
        self.assertNotIn("hunter2", "".join(self.log))

    def test_replacedDuringLogin(self) -> None:
        """A login is denied if its auth method is deleted and created again while the plugin identifies the user."""
        identified: Deferred[object] = Deferred()
        self.factory.faults = {"identify": lambda token: identified}
        login = self.login("ada:1")
        self.cluster.advance(1)
        self.done("DELETE", "/v1/acl/auth-method/m")
        self.done("PUT", "/v1/acl/auth-method", self.METHOD)
        self.done("PUT", "/v1/acl/binding-rule", self.rule("anyone"))
        identified.callback({"user.name": "ada", "user.groups": [], "extra": {}})
        self.assertEqual(self.cluster.result(login).status, 403)

    def test_refusedDefinitions(self) -> None:
        """A method is not stored if its configuration is invalid, or its plugin is broken."""
        self.assertIn("Passwords is missing", self.refused("PUT", "/v1/acl/auth-method/m", {"Type": "password"}))
        for faults, words in (
            ({"check": hang}, "did not respond"),
            ({"identify": None}, "is broken"),
            ({"fields": {}}, "not empty"),
            ({"fields": {"a": int}}, "unsupported type"),
            ({"fields": {"a": str, "a.b": str}}, "prefix of another"),
            ({"variables": ["user.groups"]}, "not a string among the fields"),
        ):
            self.factory.faults = faults
            self.assertIn(words, self.refused("PUT", "/v1/acl/auth-method/m", self.METHOD))

    def test_unknownType(self) -> None:
        """
        Several writes with unknown auth method types cause only one search for plugins. A plugin that is installed
        later is found after C{SEARCH_INTERVAL_SECONDS}.
        """
        searches: list[str] = []
        installed: list[tuple[str, object]] = []
        self.patch(PluginKind, "installed", lambda kind: searches.append(kind.noun) or iter(installed))
        for name in ("a", "b", "late"):
            error = self.refused("PUT", "/v1/acl/auth-method", {"Name": "n", "Type": name})
            self.assertEqual(error, "Invalid Auth Method: Type should be one of: [jwt kubernetes oidc password]")
        self.assertEqual(searches, ["auth method type"])
        installed.append(("late", PasswordFactory()))
        self.cluster.advance(SEARCH_INTERVAL_SECONDS)
        self.done("PUT", "/v1/acl/auth-method", {**self.METHOD, "Name": "n", "Type": "late"})


class MetricSinkTests(ClusterCase):
    """C{telemetry.sinks}."""

    def test_independent(self) -> None:
        """
        Metric sinks that raise or hang are logged once and shown as failing jobs, without their secrets. Another sink
        still gets every interval.
        """
        calls: list[object] = []
        good = ListFactory()
        slow = ListFactory("slow", send=lambda metrics: calls.append(metrics) or ignore_cancellation())
        plugins = [ListFactory("raising", send=crash, close=crash), slow, good]
        self.start(1, plugins, {"telemetry": {"sinks": ["raising url=http://u:hunter2@h", "slow", "list"]}})
        good.intervals.clear()
        self.cluster.advance(100)
        self.assertEqual((len(good.intervals), len(calls)), (10, 1))
        self.assertIn("ms", {metric.kind for interval in good.intervals for metric in interval if metric.values})
        errors = [line.partition(" error=")[0] for line in self.log if line.startswith("cannot send metrics")]
        self.assertEqual(errors, [f"cannot send metrics: sink={sink}" for sink in ("raising entry=1", "slow entry=2")])
        self.assertNotIn("hunter2", json.dumps([self.log, self.done("GET", "/v1/agent/self")]))
        self.cluster.advance(40)
        jobs = [job for job in statuses(self.cluster["server1"]).values() if job.name == "metric_sink"]
        self.assertEqual([job.is_failing for job in jobs], [False, True, True])
        self.assertNotIn("hunter2", repr(jobs))

    def test_hangsAtStart(self) -> None:
        """With C{retry_failed_connection} off, an agent fails to start if a metric sink does not respond."""
        telemetry = {"sinks": ["list"], "retry_failed_connection": False}
        cluster = MemoryCluster(configuration={"telemetry": telemetry}, plugins=[ListFactory(connect=hang)])
        cluster["server1"].start()
        cluster.advance(60)
        self.assertIn("sink=list entry=1 error=no response within", cluster["server1"].failure.getErrorMessage())

    def test_refused(self) -> None:
        """
        An invalid entry of C{telemetry.sinks} is refused with the reason, and the error does not show a secret option's
        value.
        """
        for entry, words in (
            ("nosuch", "unknown metric sink 'nosuch'; installed: broken, dogstatsd, list, statsd, statsite"),
            ("list token=hunter2", "entry 2 (list): the only option is url"),
            ("url=hunter2", "must begin with the name of a metric sink"),
            ("statsd", "the option address is missing"),
            ("statsite address=host:70000", "(statsite)"),
            ("broken", 'the metric sink "broken" is broken'),
        ):
            keys = {"bind_addr": "127.0.0.1", "telemetry": {"sinks": ["list", entry]}}
            plugins = [ListFactory(), ListFactory("broken", send=None)]
            configuration = load(agent_flags(["-dev"]), defaults=keys, plugins=plugins)
            error = str(self.assertRaises(ConfigurationError, validate_configuration, configuration, global_reactor()))
            self.assertIn(words, error)
            self.assertNotIn("hunter2", error)
