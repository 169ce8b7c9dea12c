"""Ingress gateways: valid and refused entries. The texts are Consul's."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.records.config_entry.judging import problem, stored


def listener(protocol: str = "http", **service: Any) -> dict[str, Any]:
    """Return a listener for one service."""
    return {"Port": 80, "Protocol": protocol, "Services": [{"Name": "a"} | service]}


def sds(cluster: str = "", resource: str = "") -> dict[str, Any]:
    """Return the source of a certificate."""
    return {"TLS": {"SDS": {"ClusterName": cluster, "CertResource": resource}}}


class IngressGatewayTests(SynchronousTestCase):
    """C{ingress-gateway}."""

    def test_listeners(self) -> None:
        """
        Each invalid listener of an ingress gateway is refused with its exact error text, and cases with an empty text
        are accepted. The host C{*} is refused when TLS is enabled.
        """
        here = "(listener on port 80)"
        there = '(service "a" on listener on port 80)'
        several = listener() | {"Services": [{"Name": "a"}, {"Name": "b"}]}
        for given, text in (
            ([listener(), listener()], "port 80 declared on two listeners"),
            ([listener("udp")], "protocol must be 'tcp', 'http', 'http2', or 'grpc'. 'udp' is an unsupported protocol"),
            ([listener() | {"Services": []}], "No service declared for listener with port 80"),
            (
                [several | {"Protocol": ""}],
                "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' "
                + here,
            ),
            ([listener("tcp", Name="*")], f"Wildcard service name is only valid for protocol = 'http' {here}"),
            (
                [listener("tcp", Hosts=["x"])],
                f"Associating hosts to a service is not supported for the tcp protocol {here}",
            ),
            (
                [listener("tcp", RequestHeaders={"Remove": ["x"]})],
                f"request headers only valid for http, http2 and grpc protocols {there}",
            ),
            (
                [listener("tcp", ResponseHeaders={"Add": {"x": "y"}})],
                f"response headers only valid for http, http2 and grpc protocols {there}",
            ),
            ([listener(Name="")], f"Service name cannot be blank {here}"),
            ([listener(Name="*", Hosts=["x"])], f"Associating hosts to a wildcard service is not supported {here}"),
            (
                [listener() | {"Services": [{"Name": "a"}, {"Name": "a"}]}],
                f"Service a cannot be added multiple times {here}",
            ),
            ([listener(Hosts=["x", "x"])], f"Hosts must be unique within a specific listener {here}"),
            ([listener(Hosts=["a..b"])], 'Host "a..b" must be a valid DNS hostname'),
            (
                [listener(Hosts=["a.*"])],
                'Host "a.*" is not valid, a wildcard specifier is only allowed as the leftmost label',
            ),
            (
                [listener() | {"TLS": {"TLSMinVersion": "TLSv1_3", "TLSMaxVersion": "TLSv1_2"}}],
                "configuring max version TLSv1_2 less than the configured min version TLSv1_3 is invalid",
            ),
            ([listener("tcp", RequestHeaders={}), several | {"Port": 81}], ""),
            ([listener(Hosts=["*", "*.x", "x"])], ""),
        ):
            self.assertEqual(problem("ingress-gateway", Listeners=given), text)
        found = problem("ingress-gateway", TLS={"Enabled": True}, Listeners=[listener(Hosts=["*"])])
        self.assertTrue(found.startswith("Host '*' is not allowed when TLS is enabled"))

    def test_certificates(self) -> None:
        """
        An ingress gateway's SDS certificate needs both C{CertResource} and C{ClusterName}, and the cluster name may be
        inherited from the gateway. A service with its own certificate also needs C{Hosts}.
        """
        here, there = "(listener on port 80)", '(service "a" on listener on port 80)'
        for gateway, own, service, text in (
            (sds("", "r"), {}, {}, "TLS.SDS.ClusterName is required if CertResource is set"),
            (sds("c"), {}, {}, f"TLS.SDS.CertResource is required if ClusterName is set for gateway {here}"),
            ({}, sds("c"), {}, f"TLS.SDS.CertResource is required if ClusterName is set for listener {here}"),
            ({}, sds("", "r"), {}, f"TLS.SDS.ClusterName is required if CertResource is set {here}"),
            (
                sds("c", "r"),
                {},
                sds("", "r"),
                f"A service specifying TLS.SDS.CertResource must have at least one item in Hosts {there}",
            ),
            (
                {},
                {},
                sds("", "r") | {"Hosts": ["x"]},
                f"TLS.SDS.ClusterName is required if CertResource is set {there}",
            ),
            (sds("c"), sds("", "r"), sds("", "r") | {"Hosts": ["x"]}, ""),
            ({}, {}, sds("c", "r") | {"Hosts": ["x"]}, ""),
        ):
            self.assertEqual(problem("ingress-gateway", Listeners=[listener(**service) | own], **gateway), text)

    def test_filledIn(self) -> None:
        """A listener without a protocol is stored with C{tcp}, and a given protocol is stored in lower case."""
        found = stored("ingress-gateway", Listeners=[listener(""), listener("HTTP")])
        self.assertEqual([one["Protocol"] for one in found["Listeners"]], ["tcp", "http"])
