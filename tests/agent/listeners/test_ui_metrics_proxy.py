"""What an agent sends to the metrics server of the web UI."""

from twisted.internet.protocol import Factory
from twisted.protocols.basic import LineOnlyReceiver
from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster


class MetricsServer(LineOnlyReceiver):
    """Responds with the lines of the request."""

    head = b""

    def lineReceived(self, line):
        self.head += line + b"\n"
        if not line:
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(self.head), self.head))


class HeaderTests(SynchronousTestCase):
    """The setting C{add_headers}."""

    def test_host(self):
        """A configured C{Host} replaces that of the URL, since servers refuse a request with two."""
        proxy = {"base_url": "http://10.9.0.1:9090", "add_headers": [{"name": "Host", "value": "metrics.example"}]}
        ui = {"enabled": True, "metrics_provider": "prometheus", "metrics_proxy": proxy}
        with MemoryCluster(configuration={"ui_config": ui}) as cluster:
            cluster.wire.host("metrics", "10.9.0.1").listen("tcp:9090", Factory.forProtocol(MetricsServer))
            lines = cluster["server1"].ask("GET", "/v1/internal/ui/metrics-proxy/api/v1/query").text.splitlines()
        self.assertEqual([line for line in lines if line.startswith("Host:")], ["Host: metrics.example"])
