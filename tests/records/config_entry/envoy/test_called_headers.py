"""Percent signs in the header values for the services that extensions call."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.methods.mesh.entry_warnings import entry_warnings
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.called_headers import header_format, percent_warning
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.steps import finish


class PercentTests(SynchronousTestCase):
    """What Envoy gets for a value, and whether the write warns."""

    def test_escapes(self) -> None:
        """
        L{header_format} doubles the percent signs of URL escapes, so that Envoy sends them as text, even if two escapes
        look like a variable. There is no warning.
        """
        for value in ("Basic%20abc", "a%3D%3D", "%C3%A9", "%c3%a9", "%20ABC%20", "%CEL%20"):
            self.assertEqual((header_format(value), percent_warning(value)), (value.replace("%", "%%"), ""))

    def test_variables(self) -> None:
        """L{header_format} leaves Envoy's variables and doubled percent signs unchanged, and there is no warning."""
        for value in ("100%%", "%%20", "%REQ(x-id):8%%PROTOCOL%", "%ACCESS_LOG_TYPE%", "%START_TIME(%s.%3f)%"):
            self.assertEqual((header_format(value), percent_warning(value)), (value, ""))

    def test_mixed(self) -> None:
        """
        L{header_format} doubles the percent signs of URL escapes directly beside a variable, and leaves the variable
        unchanged.
        """
        self.assertEqual(header_format("%20%HOSTNAME%%3D"), "%%20%HOSTNAME%%%3D")

    def test_otherSigns(self) -> None:
        """
        L{header_format} doubles percent signs that are neither a URL escape nor a valid variable, and a warning says
        that they are sent as text.
        """
        for value in ("100%", "%2", "%REQUEST_ID%", "%REQ%", "%PROTOCOL(a)%", "%PROTOCOL:3%", "%REQ(a"):
            self.assertEqual(header_format(value), value.replace("%", "%%"))
            self.assertIn("sent as text", percent_warning(value))

    def test_doubtfulArguments(self) -> None:
        """A variable whose argument may be invalid stays, with a warning."""
        for value in ("%CEL(size(request.path))%", "%REQ(a?b?c)%", "%REQ()%", "%START_TIME(%n)%"):
            self.assertEqual(header_format(value), value)
            self.assertIn("can abort", percent_warning(value))

    def test_write(self) -> None:
        """The warning about an entry names the header, but not its value."""
        headers = [{"Key": "fine", "Value": "a%20b"}, {"Key": "x-key", "Value": "secret%"}]
        target = {"Target": {"URI": "127.0.0.1:9191"}}
        grpc = {"GrpcService": {**target, "InitialMetadata": headers}}
        http = {"HttpService": {**target, "AuthorizationRequest": {"HeadersToAdd": headers}}}
        for name, config in (("otel-access-logging", grpc), ("ext-authz", grpc), ("ext-authz", http)):
            extensions = (EnvoyExtension(name=f"builtin/{name}", arguments={"Config": config}),)
            for kind in (ProxyConfigEntry, ServiceConfigEntry):
                (warning,) = finish(entry_warnings(kind(name="global", envoy_extensions=extensions)))
                self.assertIn('"x-key"', warning)
                self.assertNotIn("secret", warning)
