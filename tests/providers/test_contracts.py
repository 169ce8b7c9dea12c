"""The contract tests, for the built-in certificate authority, auth methods and metric exporters, and for plugins."""

import json
from typing import Any

import jwt
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.trial.reporter import TestResult
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.providers.jwt_keys import KEY, PUBLIC
from tests.providers.sample_plugins import LabelledCA, LabelledCAFactory, ListFactory, PasswordFactory, crash, returning
from txconsul.net.reactor import ReactorNetwork
from txconsul.providers.fetcher import Fetcher
from txconsul.system.process.plugin_loading import AUTH_METHODS, CA_PROVIDERS, METRIC_EXPORTERS
from txconsul.system.reactor_types import global_reactor
from txconsul.testing.contracts.auth_methods import AuthMethodContract
from txconsul.testing.contracts.authorities import CAProviderContract
from txconsul.testing.contracts.exporters import MetricExporterContract


class BuiltinCATests(CAProviderContract, TestCase):
    """The authority C{consul}."""

    other_config, invalid_config = {"PrivateKeyBits": 384}, {"RootCert": "without a key"}

    def make_factory(self) -> Any:
        return CA_PROVIDERS.get("consul")


class PluginCATests(CAProviderContract, TestCase):
    """An authority that keeps its key in the storage, on a real reactor."""

    config, other_config, invalid_config = {"Label": "a"}, {"Label": "b"}, {}

    def make_factory(self) -> Any:
        return LabelledCAFactory()

    def make_network(self) -> Any:
        return ReactorNetwork(global_reactor())


class JWTTests(AuthMethodContract, TestCase):
    """The type C{jwt}."""

    config = {"JWTValidationPubKeys": [PUBLIC], "ClaimMappings": {"sub": "name", "absent": "other"}}
    invalid_config = {}
    expected_variables = {"value.name": "ada", "value.other": ""}

    def make_factory(self) -> Any:
        return AUTH_METHODS.get("jwt")

    def make_token(self) -> str:
        return jwt.encode({"sub": "ada", "iat": 1, "exp": 2**37}, KEY, "ES256")


class KubernetesTests(AuthMethodContract, TestCase):
    """The type C{kubernetes}, with a substitute for the API server."""

    config = {"Host": "https://k8s", "CACert": "x", "ServiceAccountJWT": "a.b.c"}
    invalid_config = {"Host": "https://k8s"}
    expected_variables = {"serviceaccount.name": "web", "serviceaccount.namespace": "ns", "serviceaccount.uid": "u"}

    def setUp(self) -> None:
        self.patch(Fetcher, "__init__", lambda *_: None)
        self.patch(Fetcher, "document", self._respond)

    async def _respond(self, url: str, body: bytes, **_: object) -> object:
        is_valid = bool(body) and json.loads(body)["spec"]["token"] == self.make_token()
        return {"status": {"authenticated": is_valid, "user": {"username": "system:serviceaccount:ns:web", "uid": "u"}}}

    def make_factory(self) -> Any:
        return AUTH_METHODS.get("kubernetes")

    def make_token(self) -> str:
        return "d.e.f"


class PluginAuthMethodTests(AuthMethodContract, TestCase):
    """A type with passwords."""

    config, invalid_config = {"Passwords": {"ada": "secret"}}, {}
    expected_variables = {"user.name": "ada", "extra.team": "db"}

    def make_factory(self) -> Any:
        return PasswordFactory()

    def make_token(self) -> str:
        return "ada:secret"


class _Receiver(Protocol):
    def __init__(self, data: bytearray) -> None:
        self._data = data

    def dataReceived(self, data: bytes) -> None:
        self._data += data


class StatsdTests(MetricExporterContract, TestCase):
    """The sink C{statsd}."""

    name, options = "statsd", {"address": "test:8125"}

    def setUp(self) -> None:
        self.data = bytearray()
        self.network.listen("tcp:8125", Factory.forProtocol(lambda: _Receiver(self.data)))
        receiver = DatagramProtocol()
        receiver.datagramReceived = lambda datagram, address: self.data.extend(datagram)
        self.network.datagrams("udp:8125:interface=0.0.0.0", receiver)

    def make_factory(self) -> Any:
        return METRIC_EXPORTERS.get(self.name)

    def received(self) -> str:
        return self.data.decode()


class DogStatsDTests(StatsdTests):
    """The sink C{dogstatsd}."""

    name, options = "dogstatsd", {"address": "test", "tags": "team:a,b"}


class StatsiteTests(StatsdTests):
    """The sink C{statsite}."""

    name = "statsite"


class PluginExporterTests(MetricExporterContract, TestCase):
    """A sink that fills a list."""

    def setUp(self) -> None:
        self.factory = ListFactory()

    def make_factory(self) -> Any:
        return self.factory

    def received(self) -> str:
        return " ".join(metric.name for interval in self.factory.intervals for metric in interval)


class ContractTests(SynchronousTestCase):
    """The contracts find faults."""

    def test_faults(self) -> None:
        """
        The contract tests fail for a CA plugin that returns no certificate, and for an auth method that accepts every
        token.
        """
        authority, passwords = LabelledCAFactory(), PasswordFactory()
        authority.faults = {"sign": returning("")}
        passwords.faults = {"identify": returning({})}
        for case, factory in (
            (PluginCATests("test_sign"), authority),
            (PluginAuthMethodTests("test_invalidTokens"), passwords),
        ):
            case.make_factory, result = lambda factory=factory: factory, TestResult()
            case.run(result)
            self.assertFalse(result.wasSuccessful())


class _OnlyForPrimaries(LabelledCAFactory):
    def validate(self, config: Any, is_primary: bool) -> None:
        if not is_primary:
            raise ValueError("only for primaries")


class _KeepsFirstKey(LabelledCA):
    """Signs with its first intermediate certificate, also after a renewal."""

    async def sign(self, request: Any, names: Any) -> str:
        storage = self._context.storage
        if storage.get("first") is None:
            await storage.put("first", storage.get(self._label))
        return await LabelledCA("first", self._context).sign(request, names)


class SecondaryContractTests(SynchronousTestCase):
    """The contract finds the faults of an authority that show in a secondary datacenter."""

    def complaint(self, factory: LabelledCAFactory, **attributes: object) -> str:
        """Run the test of secondaries, and return its errors."""
        attributes |= {"config": {"Label": "a"}, "make_factory": lambda _: factory}
        result = TestResult()
        type("Tests", (CAProviderContract, TestCase), attributes)("test_secondaryDatacenter").run(result)
        return "".join(repr(failure.value) for _, failure in result.errors + result.failures)

    def test_onlyForPrimaries(self) -> None:
        """
        The contract accepts a CA plugin that refuses to run in a secondary datacenter, if the test gives no
        C{secondary_config}.
        """
        self.assertEqual(self.complaint(_OnlyForPrimaries()), "")

    def test_refusedSecondaryConfiguration(self) -> None:
        """The contract fails if the CA plugin refuses the C{secondary_config} that the test gives."""
        self.assertIn("only for primaries", self.complaint(_OnlyForPrimaries(), secondary_config={"Label": "b"}))

    def test_signsNoIntermediate(self) -> None:
        """The contract fails if the CA plugin raises an error when it signs an intermediate certificate."""
        factory = _OnlyForPrimaries()
        factory.faults = {"sign_intermediate": crash}
        self.assertIn("KeyError", self.complaint(factory))

    def test_missingMethod(self) -> None:
        """
        The contract's test of secondary datacenters fails for a provider without C{cross_sign}, and names that method.
        """
        factory = LabelledCAFactory()
        factory.faults = {"cross_sign": None}
        self.assertIn("cross_sign", self.complaint(factory))

    def test_keepsFirstKey(self) -> None:
        """
        The contract fails for a CA plugin that still signs with its first intermediate certificate after a renewal.
        """
        factory = LabelledCAFactory()
        factory.provider = lambda config, context: _KeepsFirstKey(config["Label"], context)
        self.assertRegex(self.complaint(factory), "InvalidSignature|does not match")
