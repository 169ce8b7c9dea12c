"""External checks with real sockets, on loopback."""

from twisted.internet import reactor
from twisted.internet.protocol import Factory

from tests.agent.certificates.issued import Files
from tests.agent.checks.peers import Page, PeerCase
from tests.net.tls.issued import CA, CLIENT
from txconsul.features.external_checks.ping import CannotPing, ping
from txconsul.testing import TestServer


class LoopbackTests(PeerCase):
    async def test_traffic(self):
        """
        External TCP and HTTPS checks pass over real sockets. The check of a server that demands a client certificate is
        critical, because external checks do not present the agent's certificate.
        """
        files = Files.files(self, CLIENT, CA)
        settings = {"enabled": True, "allowed_cidrs": ["127.0.0.1/32"], "ca_file": files["ca_file"]}
        configuration = {"external_checks": settings, "enable_agent_tls_for_checks": True}
        server = await TestServer(reactor, configuration | {"tls": {"internal_rpc": files}}).start()
        self.addCleanup(server.stop)
        plain, secure, demanding = [
            await self.listen(Factory.forProtocol(Page), tls=tls, client_needed=needed)
            for tls, needed in ((False, False), (True, False), (True, True))
        ]
        definitions = {
            "tcp": {"TCP": plain},
            "https": {"HTTP": f"https://{secure}/", "TLSServerName": "localhost"},
            "demanding": {"HTTP": f"https://{demanding}/", "TLSServerName": "localhost"},
        }
        checks = [{"CheckID": id, "Status": "warning", "Definition": definitions[id]} for id in definitions]
        node = {"Node": "db", "Address": "127.0.0.1", "NodeMeta": {"external-node": "true"}, "Checks": checks}
        await server.request("PUT", "/v1/catalog/register", node)
        index, statuses = "0", {"": "warning"}
        while "warning" in statuses.values():
            response = await server.request("GET", f"/v1/health/node/db?index={index}")
            index, statuses = (
                response.headers["x-consul-index"],
                {row["CheckID"]: row["Status"] for row in response.json()},
            )
        self.assertEqual(statuses, {"tcp": "passing", "https": "passing", "demanding": "critical"}, response.body)
        self.forget_tls_errors()

    async def test_ping(self):
        """L{ping} of 127.0.0.1 gets a reply. If it left its socket open, trial would report that."""
        try:
            replied = ping(reactor, "127.0.0.1")
        except CannotPing as error:
            self.skipTest(str(error))
        self.assertIsNone(await replied)
