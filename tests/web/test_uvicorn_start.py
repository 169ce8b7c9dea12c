"""What L{txconsul.client.web.uvicorn} refuses before it serves, and what L{caller_of} refuses without it."""

from unittest.mock import Mock

import uvicorn
from twisted.trial.unittest import SynchronousTestCase
from uvicorn.protocols.http import h11_impl

from txconsul.client.web import exposed_server, native_app
from txconsul.client.web import uvicorn as mesh_uvicorn
from txconsul.client.web.caller import KEY, UnverifiedCaller, caller_of
from txconsul.client.web.uvicorn import UnsafeServer, run, run_command_line

REFUSED = (
    *("--ssl-certfile=c", "--ssl-keyfile=k", "--ssl-ca-certs=a", "--ssl-cert-reqs=1", "--ssl-ciphers=ALL"),
    *("--uds=socket", "--fd=3", "--http=my:Protocol", "--ws=my:Protocol", "--port=0"),
)


class StartTests(SynchronousTestCase):
    def setUp(self):
        self.started = []
        self.patch(uvicorn, "run", lambda app, **options: self.started.append(options))

    def test_refusedOptions(self):
        """An option that would bypass the checks is refused by its name."""
        for option in REFUSED:
            error = self.assertRaises(UnsafeServer, run_command_line, ["main:app", option], service="web")
            self.assertIn(option.partition("=")[0], str(error))
        self.assertRaises(UnsafeServer, run, "main:app", service="web", ssl_context_factory=print)
        self.assertEqual(self.started, [])

    def test_proxyHeaders(self):
        """uvicorn is started with C{proxy_headers} only if the user gives C{--proxy-headers}."""
        for options in ((), ("--proxy-headers",)):
            self.assertRaises(SystemExit, run_command_line, ["main:app", *options], service="web")
        run("main:app", service="web")
        self.assertEqual([options["proxy_headers"] for options in self.started], [False, True, False])

    def test_olderRelease(self):
        """A release of uvicorn without a factory for TLS contexts is refused with an error that names version 0.47."""
        self.patch(mesh_uvicorn, "_CONFIG_PARAMETERS", {})
        self.assertIn("0.47", str(self.assertRaises(UnsafeServer, run, "main:app", service="web")))

    def test_changedSupervisor(self):
        """
        A release of uvicorn whose supervisor has no method C{terminate_all} is refused with an error that names it.
        """
        self.patch(mesh_uvicorn._main, "Multiprocess", object)
        self.assertIn("terminate_all", str(self.assertRaises(UnsafeServer, run, "main:app", service="web")))

    def test_otherConfiguration(self):
        """If uvicorn has not used our configuration, which has the checks, its worker does not start."""
        run("main:app", service="web")
        config = uvicorn.Config(lambda: None, log_config=None, **self.started[0])
        self.assertRaises(UnsafeServer, config.load)

    def test_changedProtocol(self):
        """A protocol that would not take the guarded application, or not pass on the connection, is refused."""

        class WithoutState:
            def __init__(self, config, server_state):
                self.app = config.loaded_app

        class WithOwnApp:
            def __init__(self, config, server_state, app_state):
                self.app = config.app

        for protocol in (WithoutState, WithOwnApp):
            self.assertRaises(UnsafeServer, mesh_uvicorn._check_protocols, protocol, None)

    def test_changedCycle(self):
        """A release is refused if it lacks a name by which a stream of HTTP/2 is ended."""
        fields = {"__module__": h11_impl.__name__, "alpn_protocols": ["h2"]}
        error = self.assertRaises(
            UnsafeServer, mesh_uvicorn._check_endings, type("H2", (h11_impl.H11Protocol,), fields)
        )
        self.assertIn("abort_stream", str(error))


class ExposedApplicationTests(SynchronousTestCase):
    """What a worker gives to the server of the exposed port."""

    def setUp(self):
        self.app, self.make_server = lambda scope, receive, send: None, Mock()
        self.patch(native_app, "NativeService", Mock())
        self.patch(exposed_server, "ExposedServer", self.make_server)

    def load(self, exposure, **options):
        options = {"interface": "asgi3", "http": "h11", "ws": "none", "log_config": None, **options}
        (config := mesh_uvicorn._MeshConfig({}, exposure, self.app, **options)).load()
        return config.loaded_app

    def test_onlyIfExposed(self):
        """A worker's application is wrapped to run the exposed port's server only if paths are exposed."""
        with_server = self.make_server.return_value.during_lifespan.return_value
        self.assertEqual([self.load(exposure) is with_server for exposure in (None, Mock())], [False, True])

    def test_asgi(self):
        """
        The exposed port's server gets the ASGI application itself, without uvicorn's middleware for proxy headers.
        """
        for proxy_headers in (False, True):
            self.load(Mock(), proxy_headers=proxy_headers)
            self.assertIs(self.make_server.call_args.args[0], self.app)

    def test_wsgi(self):
        """For a WSGI application, the exposed port's server gets an adapter that wraps the application directly."""
        self.load(Mock(), interface="wsgi")
        self.flushWarnings()  # uvicorn prefers a2wsgi
        self.assertIs(self.make_server.call_args.args[0].app, self.app)

    def test_changedProtocol(self):
        """The exposed port's server uses h11, so that protocol is checked even if the mesh's server has another one."""

        class Other:
            def __init__(self, config, server_state, app_state):
                self.app = config.loaded_app

        self.patch(mesh_uvicorn, "_check_endings", Mock())
        self.patch(h11_impl.H11Protocol, "__init__", lambda protocol, config, server_state: None)
        self.load(None, http=Other)
        self.assertRaises(UnsafeServer, self.load, Mock(), http=Other)


class CallerTests(SynchronousTestCase):
    def test_unverified(self):
        """
        L{caller_of} raises L{UnverifiedCaller} for a request that has only a client certificate header, or a plain
        tuple in place of a verified caller.
        """
        header = "URI=spiffe://x.consul/ns/default/dc/dc1/svc/bank"
        scope = {"headers": [(b"x-forwarded-client-cert", header.encode())]}
        for request in (scope, {"HTTP_X_FORWARDED_CLIENT_CERT": header}, {KEY: ("bank", "dc1")}):
            self.assertRaises(UnverifiedCaller, caller_of, request)
