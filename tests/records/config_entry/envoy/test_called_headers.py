"""Percent signs in the header values for the services that extensions call."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.mesh.entry_warnings import entry_warnings
from txconsul.basics.steps import finish
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.called_headers import format_for_version, header_format, percent_warning
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry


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


class VersionTests(SynchronousTestCase):
    """Variables that only later releases of Envoy have."""

    def test_releases(self) -> None:
        """A variable is text up to the last release that lacks it, and stays for the next and for an unknown one."""
        for value, name, last, first in (
            ("%REQUEST_HEADER(x)%", "REQUEST_HEADER", "1.36.4", "1.37.0"),
            ("%DYNAMIC_METADATA(a):3%", "DYNAMIC_METADATA", "1.36.4", "1.37.0"),
            ("%SPAN_ID%", "SPAN_ID", "1.37.9", "1.38.0"),
            ("%UPSTREAM_LOCAL_ADDRESS_WITHOUT_PORT(24)%", "UPSTREAM_LOCAL_ADDRESS_WITHOUT_PORT", "1.37.0", "1.38.2"),
            ("%UPSTREAM_SERVER_NAME%", "UPSTREAM_SERVER_NAME", "1.38.3", "1.39.0"),
            *[
                (f"%{name}%", name, "1.39.3", "1.40.0")
                for name in ("DOWNSTREAM_CX_RTT", "LISTENER_NAME", "ROUTE_RESOLUTION_COUNT", "ROUTE_RESOLUTION_TIME_US")
            ],
        ):
            self.assertEqual(format_for_version(f"a {value}", last), (f"a %{value}%", [name]))
            for version in (first, "2.0.0", ""):
                self.assertEqual(format_for_version(value, version), (value, []))

    def test_similar(self) -> None:
        """Older variables with similar names stay, and escaped ones are not escaped again."""
        value = "%REQUEST_HEADERS_BYTES% %QUERY_PARAM(a)% %DYNAMIC_METADATA(a:3)% %REQUESTED_SERVER_NAME% %%SPAN_ID%%"
        self.assertEqual(format_for_version(value, "1.36.2"), (value, []))
