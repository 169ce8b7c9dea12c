"""Built-in proxies at a client agent, while no server runs."""

from tests import long_search, slow
from tests.agent.cluster.memory_mesh import ACL
from tests.cli.proxy.callers import CallersTestCase
from txconsul.cli.proxy.listeners import REFRESH_SECONDS
from txconsul.cli.proxy.settings import BuiltinProxySettings, UpstreamPort


@slow
class PreparedQueryTests(CallersTestCase):
    def run_proxy(self, number, **arguments):
        """Start a proxy for C{web} with a new token, and return its host."""
        token = self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]}).json()["SecretID"]
        return super().run_proxy(number, token, **arguments)

    @long_search
    def test_ownTokens(self):
        """
        Three proxies with their own tokens follow a prepared query's instance when it moves, and still reach the last
        known instance after the server is killed.
        """
        self.start(acl=ACL)
        self.ask("POST", "query", {"Name": "near", "Service": {"Service": "db"}})
        upstream = {"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 9000}
        sidecar = {"Proxy": {"Upstreams": [upstream], "Config": {"bind_address": "127.0.0.1"}}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        flags = BuiltinProxySettings("web", None, (UpstreamPort("near", 9000, is_query=True),))
        hosts = [self.run_proxy(1, settings=flags), *(self.run_proxy(n, id="web-sidecar-proxy") for n in (2, 3))]
        for port in (81, 82):
            self.run_instance("db", port)
            self.cluster.advance(REFRESH_SECONDS)
            self.assertEqual(self.visit(hosts), [port] * 3)
        self.cluster["server1"].kill()
        self.assertEqual(self.visit(hosts), [82] * 3)
        self.cluster.advance(60)
        self.assertEqual(self.visit(hosts), [82] * 3)
