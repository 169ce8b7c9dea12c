"""The checks of other agents' certificates and requests, without a network."""

import contextlib
import json
from pathlib import Path
from random import Random
from ssl import DER_cert_to_PEM_cert
from types import SimpleNamespace
from unittest.mock import Mock

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from OpenSSL import SSL
from twisted.internet.defer import Deferred, fail
from twisted.logger import capturedLogs

from tests.agent.certificates.issued import CA, CLIENT, SERVER, VERIFIED, Files, shown
from tests.agent.configuring import ConfigurationTestCase
from tests.agent.secure.authorities import cluster_of
from tests.leader.secure.founded import NOW, caller, key_of
from txconsul.agent.certificates import acceptance, internal_tls
from txconsul.agent.certificates.acceptance import Acceptance, AcceptanceCheck
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.certificates.mutual_tls import identity_problem
from txconsul.agent.secure.tls import SecuredTLS
from txconsul.agent.secure.trust import Trust
from txconsul.connect.ca.agents_authority import credentials_for, sign_agent
from txconsul.connect.ca.certificate_parsing import read_certificate, read_key
from txconsul.connect.ca.signing import certificate_builder
from txconsul.errors import CallLost, RemoteError, ServerUnreachable
from txconsul.net.tls.certificates import TLSUnusable
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.errors import untrusted_reason


def resigned(certificate, key, *extensions):
    """Return a certificate with the same names and dates, signed by another key, and with further extensions."""
    start = certificate.not_valid_before_utc.timestamp()
    builder = certificate_builder(certificate.subject, certificate.issuer, certificate.public_key(), 1, start, 86400)
    for extension in (*(one.value for one in certificate.extensions), *extensions):
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(key, SHA256())


def refusal(calling, called):
    """Return why one side of a handshake refuses the other; empty if none does."""
    client, server = calling.clientConnectionForTLS(Mock(transport=None)), called.serverConnectionForTLS(None)
    client.set_connect_state()
    server.set_accept_state()
    for one, other in ((client, server), (server, client)) * 2:
        try:
            one.do_handshake()
        except SSL.WantReadError:
            pass
        except SSL.Error:
            return untrusted_reason(one) or "refused"
        with contextlib.suppress(SSL.WantReadError):
            other.bio_write(one.bio_read(1 << 16))
    return untrusted_reason(client) or ""


def showing(certificate, key):
    """Return a caller that shows a certificate, and verifies nothing."""
    return ClientTLS(shown((certificate, key)), verify=False).creator(None)


class PeerTests(ConfigurationTestCase, Files):
    """Agents with certificates from files, or from a secured cluster."""

    def tls(self, who=SERVER, server=True, **values):
        rpc = {**self.files(who), **VERIFIED, **values}
        return InternalTLS(self.load(hcl=json.dumps({"server": server, "tls": {"internal_rpc": rpc}})))

    def test_forgedSignature(self):
        """A certificate with the right names and issuer is refused if another key has signed it."""
        called = self.tls().mutual("servers")
        self.assertEqual(refusal(showing(resigned(SERVER[0], CA[1]), SERVER[1]), called), "")
        self.assertIn("unknown authority", refusal(showing(resigned(SERVER[0], SERVER[1]), SERVER[1]), called))
        self.assertIn("not valid for server.", refusal(showing(*CLIENT), called))

    def test_unreadableAuthority(self):
        """A further authority whose name only OpenSSL can read does not keep the others from working."""
        name = x509.Name.from_rfc4514_string("CN=odd")
        odd = certificate_builder(name, name, CA[1].public_key(), 1, NOW, 86400).sign(CA[1], SHA256())
        encoded = odd.public_bytes(Encoding.DER).replace(b"\x0c\x03odd", b"\x13\x03R&D")  # "&" in a PrintableString
        path = Path(self.mktemp())
        path.write_bytes(CA[0].public_bytes(Encoding.PEM) + DER_cert_to_PEM_cert(encoded).encode())
        tls = self.tls(ca_file=str(path))
        self.assertEqual(refusal(showing(*SERVER), tls.mutual("servers")), "")
        self.assertIn(CA[0], tls.authorities)

    def test_forgedSignatureWhenSecured(self):
        """
        An agent with C{-secure} refuses a certificate that the cluster's key has not signed. A connection without a
        handshake does not count as a server's, since it has no certificate.
        """
        cluster, key = cluster_of("dc1"), key_of("a")
        pem = sign_agent(cluster, "server", "a", caller("a").public_key, (), NOW, Random(1).randbytes)
        credentials = credentials_for(cluster, "server", pem, "dc1", "", "", ())
        secured = Mock(credentials=credentials, trust=Trust(credentials, lambda: NOW), file=Mock(private_key=key))
        tls = SecuredTLS(self.load("-server", "-secure"), secured)
        for signer, is_refused in ((cluster.private_key, False), (key, True)):
            certificate = resigned(read_certificate(pem), read_key(signer))
            self.assertEqual(bool(refusal(showing(certificate, read_key(key)), tls.incoming)), is_refused)
        for connection in (tls.incoming.serverConnectionForTLS(None), SSL.Connection(SSL.Context(SSL.TLS_METHOD))):
            self.assertEqual(tls.server_problem(connection), "it has no certificate")

    def test_usages(self):
        """
        A certificate with extended key usages is valid for an agent with both server and client authentication, but not
        with server authentication alone.
        """
        both = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        for usages in (both, both[:1]):
            certificate = resigned(SERVER[0], CA[1], x509.ExtendedKeyUsage(usages))
            self.assertEqual(bool(identity_problem(shown((certificate, SERVER[1]), CA))), usages != both)

    def test_names(self):
        """
        An outgoing connection verifies the server's name only with C{verify_server_hostname}. A connection from a
        remote server through a mesh gateway needs a server's name in either case.
        """
        for verifies in (True, False):
            tls, client = self.tls(verify_server_hostname=verifies), self.tls(CLIENT).mutual("datacenter")
            self.assertEqual(bool(refusal(tls.as_configured("dc1"), client)), verifies)
            self.assertIn("not valid for server.", refusal(showing(*CLIENT), tls.of_remote_servers(())))

    def test_raft(self):
        """Raft needs a certificate only if incoming connections are verified."""
        connection = SimpleNamespace(get_peer_certificate=lambda: None)
        problems = [self.tls(verify_incoming=verifies).server_problem(connection) for verifies in (True, False)]
        self.assertEqual(problems, ["it has no certificate", ""])

    def test_ownName(self):
        """Only a server with a certificate warns of a wrong name in it."""
        for who, server, count in ((CLIENT, True, 1), (CLIENT, False, 0), (None, True, 0)):
            with capturedLogs() as events:
                self.tls(who, server, verify_incoming=False)
            self.assertEqual(len(events), count)

    def test_automatic(self):
        """A client agent that will get its certificate from the servers needs none for a transport, or a reload."""
        configuration = self.load(hcl="auto_encrypt { tls = true }")
        tls = InternalTLS(configuration)
        tls.mutual("datacenter")
        tls.prepare(configuration)

    def test_acceptance(self):
        """
        The check whether servers accept TLS stops at the first server that responds, and asks none if it is no longer
        needed. A lost call outweighs unreachable servers in the result.
        """
        errors = {"lost": CallLost(), "off": ServerUnreachable(), "no roots": RemoteError("")}
        self.patch(acceptance, "one_shot_call", lambda dialer, clock, peer, *call: fail(errors[peer.address]))
        for addresses, is_needed, result in (
            (["off"], True, Acceptance.NO_RESPONSE),
            (["off", "lost", "off"], True, Acceptance.REFUSED),
            (["no roots", "not asked"], True, Acceptance.NO_ROOTS),
            (["not asked"], False, Acceptance.NO_RESPONSE),
        ):
            running = AcceptanceCheck("dc1", None, None).run(addresses, "", is_needed.__bool__)
            self.assertEqual(self.successResultOf(Deferred.fromCoroutine(running)), result)

    def test_contexts(self):
        """Connections share their context, so that a handshake does not load the certificates again."""
        tls = self.tls()
        for create in (lambda: tls.mutual("servers"), lambda: tls.of_remote_servers(())):
            first, second = (create().serverConnectionForTLS(None).get_context() for _ in range(2))
            self.assertIs(first, second)

    def test_curves(self):
        """Curves that cannot be used stop the start, also those that only a later connection would need."""
        self.patch(internal_tls, "curves_problem", lambda curves: "why")
        self.assertRaises(TLSUnusable, self.tls)
