"""
TLS between agents: which connections are accepted and which settings are used, also with whole agents on a simulated
network.
"""

import json
from typing import Any

from OpenSSL import SSL, crypto
from twisted.logger import formatEvent, globalLogPublisher

from tests import slow
from tests.agent.certificates.issued import (
    CA,
    CLIENT,
    FOREIGN_SERVER,
    MESH,
    PRETENDER,
    SERVER,
    VERIFIED,
    Files,
    shake,
    shown,
)
from tests.agent.configuring import ConfigurationTestCase
from tests.net.tls.issued import STRANGER, certificate_pem
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.configuration import AgentConfiguration
from txconsul.net.tls.certificates import TLSUnusable
from txconsul.net.tls.errors import untrusted_reason
from txconsul.testing import MemoryCluster


class SettingsTests(ConfigurationTestCase, Files):
    """The effects of a configuration."""

    def settings(self, who: tuple[Any, Any] | None = None, **values: object) -> AgentConfiguration:
        """Return the configuration of a server in dc1, with this C{tls.internal_rpc}."""
        rpc = json.dumps({**self.files(who), **values})
        return self.load("-server", hcl=f'{{"tls": {{"internal_rpc": {rpc}}}}}')

    def tls(self, who: tuple[Any, Any] | None = None, **values: object) -> InternalTLS:
        """Return its TLS settings."""
        return InternalTLS(self.settings(who, **values))

    def test_inClear(self) -> None:
        """
        Without C{verify_outgoing}, connections to servers do not use TLS; the server port supports TLS as soon as there
        is a certificate.
        """
        self.assertIsNone(self.tls().outgoing("dc1"))
        self.assertIsNone(self.tls().incoming)
        served = self.tls(SERVER)
        self.assertIsNotNone(served.incoming)
        self.assertFalse(served.required)
        self.assertTrue(self.tls(SERVER, verify_incoming=True).required)

    def test_otherListenersStay(self) -> None:
        """A listener is still called after another one has stopped."""
        tls, seen = self.tls(SERVER), []
        tls.listen(lambda: seen.append("kept"))
        tls.listen(lambda: seen.append("stopped"))()
        tls.trust(())
        self.assertEqual(seen, ["kept"])

    def test_clientCertificates(self) -> None:
        """
        With C{verify_incoming}, a server refuses a caller without a certificate or with one from another CA. Only the
        insecure kind of connection, on which clients ask for their first certificate, needs none.
        """
        server = self.tls(SERVER, verify_incoming=True)
        shake(self.tls(CLIENT, verify_outgoing=True), server)
        anonymous = self.tls(verify_outgoing=True)
        self.assertRaises(SSL.Error, shake, anonymous, server)
        shake(anonymous, server, insecure=True)
        self.assertRaises(SSL.Error, shake, self.tls(STRANGER, verify_outgoing=True), server)

    def test_anotherAuthority(self) -> None:
        """A server whose C{ca_file} holds two CAs accepts certificates from both."""
        both = self.files()["ca_file"]
        with open(both, "ab") as file:
            file.write(certificate_pem(MESH[0]))
        server = self.tls(SERVER, verify_incoming=True, ca_file=both)
        for who in (CLIENT, PRETENDER):
            shake(self.tls(who, verify_outgoing=True), server)

    def test_serverNames(self) -> None:
        """C{verify_server_hostname} requires the name of a server in the requested datacenter."""
        for names, untrusted in ((False, ""), (True, "certificate is not valid for server.dc1.consul")):
            caller = self.tls(CLIENT, verify_outgoing=True, verify_server_hostname=names)
            for who in (CLIENT, FOREIGN_SERVER):
                client, _ = shake(caller, self.tls(who))
                self.assertEqual(untrusted_reason(client), untrusted)
            client, server = shake(caller, self.tls(FOREIGN_SERVER), "dc2")
            self.assertEqual(untrusted_reason(client), "")
            self.assertEqual(server.get_servername(), b"server.dc2.consul" if names else None)

    def test_strangers(self) -> None:
        """A server with a certificate from an unknown CA is refused."""
        self.assertRaises(SSL.Error, shake, self.tls(CLIENT, verify_outgoing=True), self.tls(STRANGER))

    def test_versions(self) -> None:
        """A caller with TLS 1.3 as its C{tls_min_version} connects with TLS 1.3."""
        modern = self.tls(SERVER, tls_min_version="TLSv1_3", verify_outgoing=True)
        client, _ = shake(modern, self.tls(SERVER))
        self.assertEqual(client.get_protocol_version_name(), "TLSv1.3")

    def test_onlyServersInRaft(self) -> None:
        """
        If names are verified, Raft is only for servers of this datacenter, with certificates of the agents' own CA: a
        certificate from the service mesh CA is never a server's, whatever its name is.
        """
        server = self.tls(SERVER, **VERIFIED)
        server.trust([crypto.X509.from_cryptography(MESH[0])])
        name = "its certificate is not valid for server.dc1.consul"
        for who, problem in (
            (SERVER, ""),
            (CLIENT, name),
            (FOREIGN_SERVER, name),
            (PRETENDER, "its certificate is not from a CA for servers: unable to get local issuer certificate"),
        ):
            _, connection = shake(self.tls(who, verify_outgoing=True), server)
            self.assertEqual(server.server_problem(connection), problem)
        lenient = self.tls(SERVER, verify_incoming=True)
        _, connection = shake(self.tls(CLIENT, verify_outgoing=True), lenient)
        self.assertEqual(lenient.server_problem(connection), "")

    def test_misnamed(self) -> None:
        """
        A server that verifies host names logs one message if its own certificate lacks the name of a server, and none
        if it has the name or does not verify names.
        """
        said: list[str] = []
        observer = lambda event: said.append(formatEvent(event))  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)
        self.tls(SERVER, **VERIFIED)
        self.tls(CLIENT, verify_incoming=True)
        self.assertEqual(said, [])
        self.tls(CLIENT, **VERIFIED)
        self.assertEqual(len(said), 1)
        self.assertIn("The certificate of this server is not valid for server.dc1.consul", said[0])

    def test_given(self) -> None:
        """
        A client with C{auto_encrypt} can make only insecure connections until it receives a certificate. Then it makes
        verified ones, and refuses servers of another datacenter or CA.
        """
        client = InternalTLS(self.load(hcl="auto_encrypt { tls = true }"))
        server = self.tls(SERVER, verify_incoming=True)
        shake(client, server, insecure=True)
        self.assertRaises(SSL.Error, shake, client, server)
        client.receive(shown(CLIENT, CA, MESH), shown(CLIENT, CA).trusted, verify_server_hostname=True)
        self.assertEqual(untrusted_reason(shake(client, server)[0]), "")
        other = self.tls(FOREIGN_SERVER, verify_incoming=True)
        self.assertIn("not valid for server.dc1.consul", untrusted_reason(shake(client, other)[0]))
        self.assertRaises(SSL.Error, shake, client, self.tls(STRANGER))

    def test_pretender(self) -> None:
        """
        Agents refuse a server whose certificate is from the service mesh CA, which signs any requested name. A client
        accepts it only if the servers have no CA of their own.
        """
        client = InternalTLS(self.load(hcl="auto_encrypt { tls = true }"))
        client.receive(shown(CLIENT, CA, MESH), shown(CLIENT, CA).trusted, verify_server_hostname=True)
        server = self.tls(SERVER, **VERIFIED)
        server.trust([crypto.X509.from_cryptography(MESH[0])])
        for one in (client, server):
            shake(one, self.tls(SERVER))
            self.assertRaises(SSL.Error, shake, one, self.tls(PRETENDER))
        # The servers have no CA of their own.
        client.receive(shown(CLIENT, MESH), (), verify_server_hostname=True)
        shake(client, self.tls(PRETENDER))

    def test_prepared(self) -> None:
        """
        New TLS settings take effect only when the function that C{prepare} returns is called. Invalid settings are
        refused and change nothing.
        """
        tls = self.tls(SERVER)
        before = tls.incoming
        good, bad = self.settings(SERVER, **VERIFIED), self.settings(SERVER, cert_file="x")
        take_up = tls.prepare(good)
        self.assertFalse(tls.required)
        take_up()
        self.assertTrue(tls.required)
        self.assertIsNot(tls.incoming, before)
        with self.assertRaises(TLSUnusable):
            tls.prepare(bad)
        self.assertTrue(tls.required)


class ClusterTests(Files):
    """Whole agents."""

    def cluster(self, **numbers: Any) -> MemoryCluster:
        """Return a cluster where every agent has its own certificate and verifies everything."""
        cluster = MemoryCluster(**numbers)
        for agent in (*cluster.servers, *cluster.clients):
            datacenter = agent.configuration["datacenter"]
            server = SERVER if datacenter == "dc1" else FOREIGN_SERVER
            who = server if agent in cluster.servers else CLIENT
            agent.configuration["tls"] = {"defaults": {**self.files(who), **VERIFIED}}
        return cluster

    @slow
    def test_cluster(self) -> None:
        """Three servers replicate, and a client agent writes through them; all data is encrypted."""
        cluster = self.cluster(servers=3, clients=1).start()
        client = cluster["client1"]
        cluster.until(lambda: client.ask("PUT", "/v1/kv/a", b"secret").body == b"true")
        cluster.advance(1.0)
        for agent in cluster.servers:
            self.assertEqual(agent.ask("GET", "/v1/kv/a?stale&raw").body, b"secret")
        tags = client.ask("GET", "/v1/agent/members").json()
        self.assertEqual({one["Tags"].get("use_tls") for one in tags if one["Tags"]["role"] == "consul"}, {"1"})
        cluster.stop()

    @slow
    def test_datacenters(self) -> None:
        """The servers of another datacenter are verified with their own name."""
        cluster = self.cluster(servers=1, datacenters=("dc1", "dc2")).start()
        ask = cluster["server1"].ask
        cluster.until(lambda: ask("PUT", "/v1/kv/a?dc=dc2", b"there").body == b"true")
        self.assertEqual(cluster["dc2-server1"].ask("GET", "/v1/kv/a?raw").body, b"there")
        cluster.stop()

    @slow
    def test_impostor(self) -> None:
        """
        A client's certificate is not accepted for a server: connections to it fail, and it cannot join the Raft group.
        """
        cluster = self.cluster(servers=3)
        impostor = cluster["server3"]
        impostor.configuration["tls"] = {"defaults": {**self.files(CLIENT), **VERIFIED}}
        impostor.configuration["bootstrap_expect"] = 0
        for agent in cluster.servers[:2]:
            agent.configuration["bootstrap_expect"] = 2
            agent.start()
        cluster.until(lambda: cluster.leader() is not None)  # with the impostor, they might first ask it for a minute
        impostor.start()
        cluster["server1"].ask("PUT", "/v1/kv/a", b"secret")
        cluster.advance(60.0)
        self.assertEqual(impostor.ask("GET", "/v1/kv/a?stale&raw").status, 500)
        cluster.stop()
