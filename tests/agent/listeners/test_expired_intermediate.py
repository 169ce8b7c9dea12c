"""Each TLS port ignores an intermediate certificate in C{ca_file} that expires while the agent runs."""

import contextlib
import json
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

from OpenSSL import SSL
from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import CA, VERIFIED, Files, shown
from tests.agent.certificates.reissued import BELOW, MIDDLE, reissue
from tests.agent.configuring import ConfigurationTestCase
from tests.net.tls.issued import authority, certificate_pem
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.listeners.grpc_tls import GRPCTLSPort
from txconsul.agent.listeners.https import HTTPSOptions
from txconsul.metrics.metrics import Metrics
from txconsul.net.tls import authorities
from txconsul.net.tls.certificates import ANONYMOUS
from txconsul.net.tls.contexts import RenewableOptions, server_options

PEERING = authority("peering")


def accepts(port, *chain, name=b"localhost"):
    """Return whether a port completes the handshake with a client that presents this chain."""
    context = SSL.Context(SSL.TLS_METHOD)
    if chain:
        shown(chain[0]).load_into(context)
        for certificate, _ in chain[1:]:
            context.add_extra_chain_cert(certificate)
    client, server = SSL.Connection(context, None), port.serverConnectionForTLS(None)
    client.set_tlsext_host_name(name)
    client.set_connect_state()
    server.set_accept_state()
    try:
        for one, other in [(client, server), (server, client)] * 3:
            with contextlib.suppress(SSL.WantReadError):
                one.do_handshake()
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(1 << 16))
        server.do_handshake()
    except SSL.Error:
        return False
    return True


@slow
class ExpiryTests(ConfigurationTestCase, Files):
    """The ports were opened before the expiry. For OpenSSL, which has the real time, it is past already."""

    def setUp(self):
        self.time = SimpleNamespace(time=lambda: openssl_time() - 120)
        self.patch(authorities, "time", self.time)
        self.old, files = reissue(MIDDLE, CA, ends_in=-60), self.files(BELOW)
        for name, content in ("cert_file", [BELOW, MIDDLE]), ("ca_file", [self.old, CA]):
            Path(files[name]).write_bytes(b"".join(certificate_pem(one[0]) for one in content))
        tls = {"defaults": {**files, "verify_incoming": True}, "internal_rpc": VERIFIED}
        configuration = self.load("-server", hcl=json.dumps({"tls": tls}))
        network = SimpleNamespace(clock=Clock(), listen=lambda *_: succeed(Mock()))
        grpc, internal = GRPCTLSPort(configuration, network, Metrics()), InternalTLS(configuration)
        envoys = RenewableOptions(grpc.envoy_options(configuration, ANONYMOUS))
        peers = RenewableOptions(server_options(shown(PEERING), verify_incoming=False))
        self.successResultOf(Deferred.fromCoroutine(grpc.serve_envoys(envoys, Mock())))
        self.successResultOf(Deferred.fromCoroutine(grpc.serve_peers(peers, Mock(), "peering")))
        self.ports = {
            "HTTPS": HTTPSOptions(configuration),
            "gRPC": grpc,
            "server port": RenewableOptions(internal.incoming),
            "transport for agents": internal.mutual("datacenter"),
            "transport for servers": internal.mutual("servers"),
            "through mesh gateways": internal.of_remote_servers((b"consul/rpc-single",)),
        }
        self.assertEqual(self.accepting(BELOW, MIDDLE), [], "the old copy is in use")
        self.time.time = openssl_time

    def accepting(self, *chain):
        return [name for name, port in self.ports.items() if accepts(port, *chain)]

    def test_renewed(self):
        """
        After the intermediate certificate in C{ca_file} expires, each TLS port accepts a client that presents a renewed
        copy of it.
        """
        self.assertEqual(self.accepting(BELOW, MIDDLE), [*self.ports])

    def test_others(self):
        """
        No TLS port accepts a client that presents no certificate, only its own, or its own with the expired
        intermediate.
        """
        for chain in (), (BELOW,), (BELOW, self.old):
            self.assertEqual(self.accepting(*chain), [], len(chain))

    def test_clusterPeers(self):
        """The gRPC port still accepts cluster peers, which ask for their name and have no certificate."""
        self.assertTrue(accepts(self.ports["gRPC"], name=b"peering"))
