"""The check of other agents' certificates, in real handshakes."""

import contextlib
from random import Random
from types import SimpleNamespace

from msgspec.structs import replace
from OpenSSL import SSL

from tests import slow
from tests.agent.configuring import ConfigurationTestCase
from tests.transports.tls.hosts import refusal
from txconsul.agent.secure.tls import SecuredTLS
from txconsul.agent.secure.trust import Trust
from txconsul.connect.ca import agents_authority as authority
from txconsul.net.tls.errors import untrusted_reason
from txconsul.records.secure.cluster import CLIENT, SERVER, KnownDatacenter

NOW = 1_700_000_000.0


@slow
class HandshakeTests(ConfigurationTestCase):
    def setUp(self) -> None:
        self.entropy, self.now = Random(1).randbytes, NOW
        self.configuration = self.load("-server", "-secure")
        self.dc1, self.dc2 = self.new_cluster("dc1"), self.new_cluster("dc2")
        self.dc1 = replace(self.dc1, datacenters=(KnownDatacenter(authority=self.dc2.authority),))
        self.dc2 = replace(self.dc2, datacenters=(KnownDatacenter(authority=self.dc1.authority),))
        self.server = self.agent(self.dc1, SERVER)

    def new_cluster(self, name):
        return authority.new_founding(
            name, "consul", "n", "", authority.new_private_key(self.entropy), NOW, self.entropy
        ).cluster

    def agent(self, cluster, role, signer=None):
        """The TLS of an agent. It trusts what a server does, so that only the other side decides."""
        key = authority.new_private_key(self.entropy)
        public = authority.public_key_of(key)
        certificate = authority.sign_agent(signer or cluster, role, "n", public, (), self.now, self.entropy)
        credentials = authority.credentials_for(cluster, SERVER, certificate, "dc1", "", "", ())
        secured = SimpleNamespace(
            credentials=credentials,
            trust=Trust(credentials, lambda: self.now),
            file=SimpleNamespace(private_key=key),
            listen=lambda callback: None,
        )
        tls = SecuredTLS(self.configuration, secured)
        tls.trust_object, tls.key = secured.trust, authority.fingerprint(key)
        return tls

    def handshake(self, outgoing, incoming):
        """Return why one side refuses the other, and the server's connection."""
        client, server = outgoing.clientConnectionForTLS(None), incoming.serverConnectionForTLS(None)
        client.set_connect_state()
        server.set_accept_state()
        for one, other in ((client, server), (server, client)) * 2:
            try:
                one.do_handshake()
            except SSL.WantReadError:
                pass
            except SSL.Error:
                return untrusted_reason(one) or "refused", server
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(65536))
        return "", server

    def calls(self, caller, incoming=None):
        """Shake hands with the server, whose check without a handshake must give the same results."""
        for peers in ("servers", "datacenter"):
            problem, _ = self.handshake(caller.to_server("dc1"), self.server.mutual(peers))
            self.assertEqual(bool(refusal(self.server, peers, *caller.identity.chain)), bool(problem))
        return self.handshake(caller.to_server("dc1"), incoming or self.server.incoming)

    def test_roles(self) -> None:
        """Own agents and other datacenters' servers may call. Only own servers get Raft, and only servers the WAN."""
        for cluster, role, port, raft, wan, lan in (
            (self.dc1, SERVER, True, True, True, True),
            (self.dc1, CLIENT, True, False, False, True),
            (self.dc2, SERVER, True, False, True, False),
            (self.dc2, CLIENT, False, False, False, False),
        ):
            caller = self.agent(cluster, role)
            problem, connection = self.calls(caller)
            found = [not problem, not self.server.server_problem(connection)]
            found += [not self.calls(caller, self.server.mutual(peers))[0] for peers in ("servers", "datacenter")]
            self.assertEqual(found, [port, raft, wan, lan], (cluster.authority.datacenter, role))
            self.assertEqual(not self.calls(caller, self.server.of_remote_servers(()))[0], wan)

    def test_called(self) -> None:
        """
        A caller refuses the called agent's certificate if it is that of a client agent, or of another datacenter's
        server.
        """
        self.assertIn("not that of a server", self.calls(self.server, self.agent(self.dc1, CLIENT).incoming)[0])
        self.assertIn("agent of dc1", self.calls(self.server, self.agent(self.dc2, SERVER).incoming)[0])

    def test_roots(self) -> None:
        """A root counts only for its own datacenter. A new root is accepted by its link."""
        posing = replace(self.dc2, authority=replace(self.dc2.authority, datacenter="dc1"))
        self.assertIn("not valid for server.dc2", self.calls(self.agent(self.dc1, SERVER, posing))[0])
        self.assertIn("unknown authority", self.calls(self.agent(self.dc1, SERVER, self.new_cluster("dc1")))[0])
        self.assertEqual(self.calls(self.agent(authority.with_new_root(self.dc1, NOW, self.entropy), SERVER))[0], "")

    def test_expired(self) -> None:
        """An expired certificate is refused in both directions."""
        old = self.server
        self.now += authority.CERTIFICATE_SECONDS + 1
        self.server = self.agent(self.dc1, SERVER)
        self.assertIn("expired", self.calls(old)[0])
        self.assertIn("expired", self.calls(self.server, old.incoming)[0])

    def test_removed(self) -> None:
        """A removed key is refused, also when an open connection is checked again."""
        client, changes = self.agent(self.dc1, CLIENT), []
        _, connection = self.calls(client)
        self.server.trust_object.listen(lambda: changes.append(self.server.server_problem(connection)))
        self.server.trust_object.refuse([client.key])
        self.assertEqual(changes, ["certificate is that of an agent that was removed"])
        self.assertIn("removed", self.calls(client)[0])
