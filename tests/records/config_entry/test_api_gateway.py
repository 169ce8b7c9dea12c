"""API gateways: valid and refused entries. The texts are Consul's."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem, stored

HTTP = {"Name": "a", "Port": 80, "Protocol": "http"}
TCP = {"Name": "b", "Port": 81, "Protocol": "tcp"}


def with_certificate(**reference: Any) -> dict[str, Any]:
    """Return a listener with one certificate."""
    return HTTP | {"TLS": {"Certificates": [reference]}}


class APIGatewayTests(SynchronousTestCase):
    """C{api-gateway}."""

    def test_good(self) -> None:
        """Listeners may share a port if they have the same host and protocol."""
        listeners = [HTTP, HTTP | {"Name": "a2.b-c"}, TCP, with_certificate(Name="c") | {"Name": "z", "Port": 65535}]
        self.assertEqual(problem("api-gateway", Listeners=listeners), "")

    def test_refused(self) -> None:
        """
        An API gateway without listeners, or with an invalid listener name, port, protocol, host name or TLS setting, is
        refused with an error that names the problem.
        """
        for listeners, text in (
            ([], "api gateway must have at least one listener"),
            ([HTTP | {"Name": "A"}], 'listener name "A" is invalid, must be at least 1 character and contain only'),
            ([HTTP | {"Name": "a-"}], 'listener name "a-" is invalid'),
            ([HTTP, HTTP], 'found multiple listeners with the name "a"'),
            ([HTTP, TCP | {"Port": 80}], 'listeners "a" and "b" cannot be merged'),
            ([HTTP, HTTP | {"Name": "b", "Hostname": "x"}], 'listeners "a" and "b" cannot be merged'),
            (
                [HTTP | {"Protocol": "udp"}],
                "unsupported listener protocol \"udp\", must be one of 'tcp', 'http', 'http2', or 'grpc'",
            ),
            ([TCP | {"Hostname": "x"}], "hostname specification is not supported when using TCP"),
            ([TCP | {"Port": 0}], "listener port 0 not in the range 1-65535"),
            ([TCP | {"Port": 65536}], "listener port 65536 not in the range 1-65535"),
            ([HTTP | {"Hostname": "a.*"}], 'host "a.*" is not valid, a wildcard specifier is only allowed as the left'),
            ([with_certificate(Kind="x", Name="c")], 'unsupported certificate kind: "x", must be'),
            ([with_certificate()], "certificate reference must have a name"),
            ([HTTP | {"TLS": {"MinVersion": "3"}}], "no matching TLS version found for 3"),
        ):
            found = problem("api-gateway", Listeners=listeners)
            self.assertTrue(found.startswith(text), f"{found!r} is not {text!r}")

    def test_filledIn(self) -> None:
        """
        A listener's protocol is stored in lower case, and a certificate reference without a kind gets
        C{inline-certificate}.
        """
        (listener,) = stored("api-gateway", Listeners=[with_certificate(Name="c") | {"Protocol": "HTTP"}])["Listeners"]
        self.assertEqual(listener["Protocol"], "http")
        self.assertEqual(
            listener["TLS"]["Certificates"], [{"Kind": "inline-certificate", "Name": "c", "SectionName": ""}]
        )
