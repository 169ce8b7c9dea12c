"""The format of reported results."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.watches import result_fields


class ShapeTests(SynchronousTestCase):
    """Comparison with recorded output of C{consul watch}."""

    def test_check(self) -> None:
        """A check has its whole definition, even if the agent leaves it out."""
        found = result_fields.CHECKS(
            [{"Node": "s1", "CheckID": "c", "ServiceTags": [], "PeerName": "", "Definition": {}}]
        )[0]
        expected = {
            "Interval": "0s",
            "Timeout": "0s",
            "DeregisterCriticalServiceAfter": "0s",
            "HTTP": "",
            "Header": None,
            "Method": "",
            "Body": "",
            "TLSServerName": "",
            "TLSSkipVerify": False,
            "TCP": "",
            "TCPUseTLS": False,
            "UDP": "",
            "GRPC": "",
            "OSService": "",
            "GRPCUseTLS": False,
        }
        self.assertEqual(found["Definition"], expected)
        self.assertEqual(list(found["Definition"]), list(expected))
        self.assertNotIn("PeerName", found)
        self.assertEqual(result_fields.CHECKS([{}])[0]["Definition"], expected)

    def test_durations(self) -> None:
        """Durations are strings, for both names that the agent uses."""
        definition = {
            "Interval": "90s",
            "TimeoutDuration": 1_500_000_000,
            "DeregisterCriticalServiceAfterDuration": "1h",
        }
        found = result_fields.CHECKS([{"Definition": definition}])[0]["Definition"]
        durations = [found[name] for name in ("Interval", "Timeout", "DeregisterCriticalServiceAfter")]
        self.assertEqual(durations, ["1m30s", "1.5s", "1h0m0s"])

    def test_service(self) -> None:
        """
        A watch reports an instance in the format of C{consul watch}: empty objects stay, and the empty C{SocketPath},
        C{PeerName} and C{Mode} are left out.
        """
        service = {
            "ID": "web",
            "Service": "web",
            "Tags": ["v1"],
            "Meta": None,
            "Port": 80,
            "Address": "",
            "SocketPath": "",
            "Weights": {"Passing": 1, "Warning": 1},
            "EnableTagOverride": False,
            "Proxy": {"Mode": "", "MeshGateway": {}, "Expose": {}},
            "Connect": {},
            "PeerName": "",
            "CreateIndex": 15,
            "ModifyIndex": 15,
        }
        found = result_fields.SERVICE([{"Node": {"Node": "s1", "PeerName": ""}, "Service": service, "Checks": []}])[0]
        expected: dict[str, Any] = {**service, "Proxy": {"MeshGateway": {}, "Expose": {}}}
        for name in ("SocketPath", "PeerName"):
            del expected[name]
        self.assertEqual(found["Service"], expected)
        self.assertEqual(found["Checks"], [])
        self.assertEqual(
            list(found["Node"]),
            ["ID", "Node", "Address", "Datacenter", "TaggedAddresses", "Meta", "CreateIndex", "ModifyIndex"],
        )

    def test_upstreams(self) -> None:
        """An upstream without C{MeshGateway} is reported with an empty object in that field."""
        proxy = {"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9}]}
        found = result_fields.AGENT_SERVICE({"ID": "p", "Proxy": proxy})["Proxy"]
        self.assertEqual(found["Upstreams"], [{"DestinationName": "db", "LocalBindPort": 9, "MeshGateway": {}}])

    def test_null(self) -> None:
        """Null and values that are not objects do not change."""
        self.assertIsNone(result_fields.KEYS(None))
        self.assertEqual(result_fields.NODES([7]), [7])
