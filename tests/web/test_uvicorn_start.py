"""What L{txconsul.client.web.uvicorn} refuses before it serves, and what L{caller_of} refuses without it."""

from __future__ import annotations

import uvicorn
from twisted.trial.unittest import SynchronousTestCase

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
        """Headers of proxies count only if the user asks for that."""
        for options in ((), ("--proxy-headers",)):
            self.assertRaises(SystemExit, run_command_line, ["main:app", *options], service="web")
        run("main:app", service="web")
        self.assertEqual([options["proxy_headers"] for options in self.started], [False, True, False])

    def test_olderRelease(self):
        """A release without a factory for TLS contexts is refused."""
        self.patch(mesh_uvicorn, "_CONFIG_PARAMETERS", {})
        self.assertIn("0.47", str(self.assertRaises(UnsafeServer, run, "main:app", service="web")))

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


class CallerTests(SynchronousTestCase):
    def test_unverified(self):
        """No header and no text stands for a verified caller."""
        header = "URI=spiffe://x.consul/ns/default/dc/dc1/svc/bank"
        scope = {"headers": [(b"x-forwarded-client-cert", header.encode())]}
        for request in (scope, {"HTTP_X_FORWARDED_CLIENT_CERT": header}, {KEY: ("bank", "dc1")}):
            self.assertRaises(UnverifiedCaller, caller_of, request)
