"""C{txconsul troubleshoot}, with a mock of Envoy's admin interface. tests/mesh has tests with real Envoys."""

import json
import socket
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote_plus

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from tests.real.process import own_address
from txconsul.cli.commands.troubleshoot import ports
from txconsul.cli.commands.troubleshoot.checks import STATISTICS

VALID = {"valid_from": "2020-01-01T00:00:00Z", "expiration_time": "2999-01-01T00:00:00Z"}


def chain(cluster: str, *addresses: str) -> dict[str, Any]:
    """A filter chain for TCP."""
    match = {"prefix_ranges": [{"address_prefix": address, "prefix_len": 32} for address in addresses]}
    return {"filter_chain_match": match, "filters": [{"typed_config": {"@type": "v3.TcpProxy", "cluster": cluster}}]}


def listener(name: str, *chains: dict[str, Any], **more: str) -> dict[str, Any]:
    """An active listener."""
    return {"name": name, "active_state": {"listener": {"filter_chains": chains, **more}}}


LISTENERS = [
    listener("public_listener:0.0.0.0:21000", chain("local_app")),
    listener("exposed_path_health:0.0.0.0:21500", traffic_direction="INBOUND"),
    listener("prepared_query:near:127.0.0.1:1", chain("missing")),
    {"name": "busy:127.0.0.1:2", "error_state": {}},
    listener("outbound_listener:127.0.0.1:15001", chain("db", "10.0.0.1", "240.0.0.1"), chain("direct", "10.0.0.2")),
]
CLUSTERS = [{"cluster": {"name": "db", "type": "EDS"}}, {"cluster": {"name": "direct", "type": "ORIGINAL_DST"}}]


class TroubleshootTests(SynchronousTestCase):
    """A transparent proxy with further upstreams."""

    def run_command(
        self,
        *words: str,
        certificate: dict[str, str] | None = VALID,
        warming: tuple[str, ...] = (),
        rejected: int = 0,
        health: Mapping[str, object] = {"eds_health_status": "HEALTHY"},
    ) -> str:
        """The output of a command that must succeed."""
        configs = [
            {"dynamic_listeners": LISTENERS},
            {"dynamic_active_clusters": CLUSTERS},
            {"dynamic_warming_secrets": [{"name": name} for name in warming]},
        ]
        pages = {
            "/config_dump": {"configs": configs},
            "/certs": {"certificates": [{"ca_cert": [VALID], "cert_chain": [certificate]}] * 2 if certificate else []},
            f"/stats?filter={quote_plus(STATISTICS)}&format=json": {
                "stats": [{"name": "sds.leaf.update_rejected", "value": rejected}, {"histograms": {}}]
            },
            "/clusters?format=json": {
                "cluster_statuses": [{"name": "db", "host_statuses": [{"health_status": health}]}]
            },
        }
        self.envoy = FakeAgent({f"GET {path}": answer(json.dumps(page)) for path, page in pages.items()})
        environment = {"CONSUL_HTTP_TOKEN": "secret", "ENVOY_ADMIN_ENDPOINT": "127.0.0.9:1"}
        outcome = invoke("troubleshoot", *words, agent=self.envoy, environment=environment)
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        return outcome.out.decode()

    def test_upstreams(self) -> None:
        """
        C{troubleshoot upstreams} lists Envoy's upstreams by name and by IP address, including a listener that Envoy has
        rejected, but no inbound listeners. The request to Envoy does not contain the ACL token.
        """
        expected = (
            "==> Upstreams (explicit upstreams only) (2)\n\n  busy\n  prepared_query:near\n"
            "==> Upstream IPs (transparent proxy only) (2)\n"
            "IPs                \tVirtual \tCluster Names\n"
            "10.0.0.1, 240.0.0.1\ttrue    \tdb\n"
            "10.0.0.2           \tfalse   \tdirect\n"
        )
        self.assertEqual(self.run_command("upstreams")[: len(expected)], expected)
        (request,) = self.envoy.requests
        self.assertEqual(request.url, "http://127.0.0.9:1/config_dump")
        self.assertNotIn("secret", repr(request))

    def test_upstreamsAsJSON(self) -> None:
        """The document has the explicit upstreams, and those of the transparent proxy."""
        transparent = [
            {"IPs": ["10.0.0.1", "240.0.0.1"], "Virtual": True, "ClusterNames": ["db"]},
            {"IPs": ["10.0.0.2"], "Virtual": False, "ClusterNames": ["direct"]},
        ]
        self.assertEqual(
            json.loads(self.run_command("upstreams", "-format=json")),
            {"Upstreams": ["busy", "prepared_query:near"], "UpstreamIPs": transparent},
        )

    def test_checksAsJSON(self) -> None:
        """The document marks the checks that have failed."""
        checks = json.loads(self.run_command("proxy", "-format=json", "-upstream-ip=240.0.0.2"))
        succeeded = {check["Message"]: check["Success"] for check in checks}
        self.assertIs(succeeded['No listener for upstream "240.0.0.2"'], False)
        self.assertIn(True, succeeded.values())

    def test_addresses(self) -> None:
        """
        C{troubleshoot proxy -upstream-ip} reports on the cluster to which Envoy routes that address, or says that there
        is none. The closing advice is printed only for the addresses that have a cluster.
        """
        for address, line in (
            ("240.0.0.1", ' ✓ Healthy endpoints for cluster "db" for upstream "240.0.0.1" found\n'),
            ("10.0.0.2", ' ✓ Cluster "direct" is a passthrough cluster'),
            ("240.0.0.2", ' ! No listener for upstream "240.0.0.2"\n'),
            ("::1", " ! No clusters found on route or listener\n"),
        ):
            output = self.run_command("proxy", f"-upstream-ip={address}")
            self.assertIn(line, output)
            self.assertEqual("If you are still experiencing issues" in output, "✓" in line)

    def test_failures(self) -> None:
        """
        C{troubleshoot proxy} prints exactly one line with C{!} for a bad or missing certificate, for rejected
        configurations, and for unhealthy endpoints. An upstream without a listener or cluster is reported too.
        """
        for changes, line in (
            ({"certificate": None}, "No certificates found"),
            ({"certificate": {**VALID, "expiration_time": "2021-01-01T00:00:00Z"}}, "Certificate chain is expired"),
            ({"certificate": {**VALID, "valid_from": "2998-01-01T00:00:00Z"}}, "Certificate chain is not valid yet"),
            ({"warming": ("leaf",)}, 'Certificate "leaf" has not arrived'),
            ({"rejected": 2}, "Envoy has 2 rejected configurations"),
            (
                {"health": {"failed_outlier_check": True}},
                'No healthy endpoints for cluster "db" for upstream "10.0.0.1"',
            ),
        ):
            output = self.run_command("proxy", "-upstream-ip=10.0.0.1", **changes)
            self.assertEqual([one for one in output.splitlines() if one.startswith(" !")], [f" ! {line}"])
        self.assertIn(' ! No listener for upstream "busy"', self.run_command("proxy", "-upstream-envoy-id=busy"))
        self.assertIn(' ! No cluster "missing"', self.run_command("proxy", "-upstream-envoy-id=prepared_query:near"))

    def test_mistakes(self) -> None:
        """Wrong flags, and an Envoy that does not respond, are errors."""
        for words, message in (
            (["proxy"], "-upstream-envoy-id OR -upstream-ip is required."),
            (["proxy", "-upstream-ip=db"], "-upstream-ip: 'db' does not appear"),
            (["proxy", "-upstream-envoy-id=db"], "cannot connect to Envoy"),
            (["upstreams", "-envoy-admin-endpoint=here"], "Invalid Envoy Admin endpoint: address here: missing port"),
        ):
            outcome = invoke("troubleshoot", *words)
            self.assertEqual((outcome.status, outcome.out), (1, b""))
            self.assertIn(message, outcome.err)


class PortsTests(SynchronousTestCase):
    """C{troubleshoot ports}."""

    def test_json(self) -> None:
        """The document says of each port whether it is open."""
        self.patch(ports, "_is_open", lambda host, port: port == 2)
        outcome = invoke("troubleshoot", "ports", "-format=json", "-host=a", "-ports=1,2")
        self.assertEqual(
            json.loads(outcome.out), [{"Host": "a", "Port": 1, "Open": False}, {"Host": "a", "Port": 2, "Open": True}]
        )

    def test_openAndClosed(self) -> None:
        """The results are in the order of the ports. The host may come from a URL in the environment."""
        host = own_address()[0]
        with socket.create_server((host, 0)) as listening, socket.socket() as bound:
            bound.bind((host, 0))
            closed, opened = bound.getsockname()[1], listening.getsockname()[1]
            expected = (
                f"TCP: Port {closed} on {host} is closed, unreachable, or the connection timed out.\n"
                f"TCP: Port {opened} on {host} is open.\n"
            )
            for flags, address in (([f"-host={host}"], ""), ([], f"https://{host}:{opened}")):
                words = ("troubleshoot", "ports", f"-ports={closed},{opened}", *flags)
                outcome = invoke(*words, environment={"CONSUL_HTTP_ADDR": address})
                self.assertEqual((outcome.status, outcome.out.decode()), (0, expected))

    def test_mistakes(self) -> None:
        """C{troubleshoot ports} exits with 1 for a missing or unknown host, a Unix socket, or a port out of range."""

        def unknown(*_: object) -> None:
            raise socket.gaierror()

        self.patch(socket, "create_connection", unknown)
        for flags, message in (
            ([], "-host is required"),
            (["-host=unix:///agent.sock"], "a Unix socket has no ports"),
            (["-host=db.invalid", "-ports=1,70000"], "'70000' is not a port"),
            (["-host=db.invalid"], "Cannot look up db.invalid"),
        ):
            outcome = invoke("troubleshoot", "ports", *flags)
            self.assertEqual((outcome.status, outcome.out), (1, b""))
            self.assertIn(message, outcome.err)
