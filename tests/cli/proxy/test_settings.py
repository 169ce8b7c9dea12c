"""The settings of a proxy, from its flags and its registration."""

import contextlib
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.proxy.settings import BuiltinProxySettings, Public, UpstreamPort, read_service, read_upstream
from txconsul.errors import InvalidRequest


def registration(**proxy: Any) -> dict[str, Any]:
    """Return a sidecar's registration as the agent shows it."""
    proxy = {"DestinationServiceName": "web", "LocalServiceAddress": "127.0.0.1", "LocalServicePort": 80, **proxy}
    return {"Kind": "connect-proxy", "ID": "web-sidecar-proxy", "Address": "", "Port": 21000, "Proxy": proxy}


class UpstreamTests(SynchronousTestCase):
    """The flag C{-upstream}."""

    def test_read(self) -> None:
        """C{-upstream} has a name, which may be that of a query, optionally an address, and a port."""
        for text, upstream in (
            ("db:8181", UpstreamPort("db", 8181)),
            ("db.service:127.0.0.9:0x10", UpstreamPort("db", 16, "127.0.0.9")),
            ("near.query:8181", UpstreamPort("near", 8181, is_query=True)),
            ("db:[::1]:81", UpstreamPort("db", 81, "::1")),
        ):
            self.assertEqual(read_upstream(text), upstream)

    def test_refused(self) -> None:
        """L{read_upstream} raises L{InvalidRequest} for invalid text, and the message quotes that text."""
        for text in ("", "db", "db:", "db:x", "db:0", "db:70000", ":80", "db.other:80", f"db:{'9' * 300}"):
            self.assertIn(repr(text), str(self.assertRaises(InvalidRequest, read_upstream, text)))

    @given(st.text())
    def test_anything(self, text: str) -> None:
        """For any text, L{read_upstream} either returns an upstream with a name or raises L{InvalidRequest}."""
        with contextlib.suppress(InvalidRequest):
            self.assertTrue(read_upstream(text).name)


class ServiceTests(SynchronousTestCase):
    """The settings of a registration."""

    def test_defaults(self) -> None:
        """
        A sidecar's registration without options gives settings with the service's name, a listener on the sidecar's
        port that forwards to the local service, and no problems.
        """
        public = Public("", 21000, ("127.0.0.1", 80))
        self.assertEqual(read_service(registration()), (BuiltinProxySettings("web", public), []))

    def test_all(self) -> None:
        """
        L{read_service} reads the timeouts of a registration, converted from milliseconds to seconds, and its upstreams,
        which may be services or prepared queries.
        """
        config = {"local_connect_timeout_ms": 500, "handshake_timeout_ms": 2000}
        rows = [
            {"DestinationName": "db", "LocalBindPort": 81, "Config": {"connect_timeout_ms": 700}},
            {"DestinationName": "q", "DestinationType": "prepared_query", "LocalBindPort": 82, "Datacenter": "dc2"},
        ]
        settings, problems = read_service(registration(Config=config, Upstreams=rows))
        self.assertEqual(problems, [])
        self.assertEqual(settings.public, Public("", 21000, ("127.0.0.1", 80), 0.5, 2.0))
        upstreams = (UpstreamPort("db", 81, seconds=0.7), UpstreamPort("q", 82, is_query=True, datacenter="dc2"))
        self.assertEqual(settings.upstreams, upstreams)

    def test_problems(self) -> None:
        """Unsupported settings are reported, and the others are applied."""
        rows = [
            {"DestinationName": "a", "LocalBindSocketPath": "/tmp/a"},
            {"DestinationName": "b", "LocalBindPort": 80, "DestinationPeer": "east"},
            {"DestinationName": "c"},
            {"DestinationName": "d", "LocalBindPort": 80},
        ]
        settings, problems = read_service(registration(Upstreams=rows, LocalServiceSocketPath="/tmp/web"))
        self.assertEqual(
            [problem.partition(":")[0] for problem in problems[1:]], ["upstream a", "upstream b", "upstream c"]
        )
        self.assertEqual(settings, BuiltinProxySettings("web", None, (UpstreamPort("d", 80),)))

    def test_invalidValues(self) -> None:
        """
        An upstream with an invalid port is left out, while an invalid timeout or connection limit keeps its default.
        Each of the three is reported as a problem.
        """
        rows = [
            {"DestinationName": "a", "LocalBindPort": 70000},
            {"DestinationName": "b", "LocalBindPort": 80, "Config": {"connect_timeout_ms": "soon"}},
        ]
        settings, problems = read_service(registration(Config={"max_inbound_connections": "many"}, Upstreams=rows))
        self.assertEqual(
            settings, BuiltinProxySettings("web", Public("", 21000, ("127.0.0.1", 80)), (UpstreamPort("b", 80),))
        )
        self.assertEqual(len(problems), 3)

    def test_bindAddress(self) -> None:
        """The listener has the configured address, and stays closed if its port is invalid."""
        settings, _ = read_service(registration(Config={"bind_address": "127.0.0.2", "bind_port": "22"}))
        self.assertEqual(settings.public, Public("127.0.0.2", 22, ("127.0.0.1", 80)))
        for port in ("x", 70000):
            settings, problems = read_service(registration(Config={"bind_port": port}))
            self.assertEqual((settings.public, len(problems)), (None, 1))

    def test_ownListener(self) -> None:
        """
        A registration with its own Envoy listener gets no public listener, and a problem says so. The Envoy
        configuration may contain restrictions that this proxy does not support.
        """
        settings, problems = read_service(registration(Config={"Envoy_Public_Listener_JSON": "{}"}))
        self.assertIsNone(settings.public)
        self.assertEqual(problems, ["envoy_public_listener_json is not supported: no incoming connections"])

    def test_onlyForEnvoy(self) -> None:
        """
        Settings that only Envoy supports are reported as ignored. An upstream with its own Envoy listener is left out,
        and reported too.
        """
        rows = [{"DestinationName": "a", "LocalBindPort": 80, "Config": {"envoy_listener_json": "{}"}}]
        config = {"protocol": "http", "local_request_timeout_ms": 5}
        service = registration(Mode="transparent", Expose={"Checks": True}, Config=config, Upstreams=rows)
        settings, (ignored, upstream) = read_service(service)
        self.assertIn("ignores Mode transparent, Expose, Config.local_request_timeout_ms;", ignored)
        self.assertEqual((settings.upstreams, upstream), ((), "upstream a: envoy_listener_json is not supported"))

    def test_noProxy(self) -> None:
        """A service that is not a proxy has no settings."""
        for service in ({}, {"Kind": "connect-proxy"}, {**registration(), "Kind": "mesh-gateway"}):
            self.assertRaises(InvalidRequest, read_service, service)
