"""Certificates of agents, their files, and the settings that verify them."""

import contextlib
import os
from typing import Any

from OpenSSL import SSL, crypto
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.net.tls.certificates import Identity, pair

CA = authority("Agents' CA")
SERVER = authority("server.dc1.consul", CA)
FOREIGN_SERVER = authority("server.dc2.consul", CA)
CLIENT = authority("client.dc1.consul", CA)
MESH = authority("Mesh CA")
#: A server's name in a certificate from the service mesh CA, which any client can request.
PRETENDER = authority("server.dc1.consul", MESH)

VERIFIED = {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}


def shown(who: tuple[Any, Any], *trusted: tuple[Any, Any]) -> Identity:
    """Return the identity of a certificate."""
    authorities = tuple(crypto.X509.from_cryptography(one[0]) for one in trusted)
    return pair(certificate_pem(who[0]), key_pem(who[1]))._replace(trusted=authorities)


class Files(SynchronousTestCase):
    """Writes certificate files."""

    def files(self, who: tuple[Any, Any] | None = None, trusted: tuple[Any, Any] = CA) -> dict[str, str]:
        """Return the keys of C{tls.defaults} for a certificate, or without one."""
        directory = self.mktemp()
        os.makedirs(directory)
        found = {"ca_file": certificate_pem(trusted[0])}
        if who is not None:
            found |= {"cert_file": certificate_pem(who[0]), "key_file": key_pem(who[1])}
        for name, data in found.items():
            with open(os.path.join(directory, name), "wb") as file:
                file.write(data)
        return {name: os.path.join(directory, name) for name in found}


#: The error of the agents' clocks in seconds, a little less than an hour. OpenSSL uses the real time, at which
#: certificates that are issued later in these tests must already be valid.
BEHIND = 3400


def shake(caller: InternalTLS, called: InternalTLS, datacenter: str = "dc1", *, insecure: bool = False) -> Any:
    """
    Do a handshake without a network.

    @return: both connections; the first one has the reason if it does not trust the other.
    """

    class Verifying:
        """Fails if the name is wrong."""

        def failVerification(self, reason: Any) -> None:
            """See L{twisted.protocols.tls.TLSMemoryBIOProtocol}."""

    creator = caller.outgoing(datacenter)
    assert creator is not None
    client = creator.clientConnectionForTLS(Verifying())
    options = called.insecure if insecure else called.incoming
    assert options is not None
    server = SSL.Connection(options.getContext(), None)
    client.set_connect_state()
    server.set_accept_state()
    for _ in range(4):
        for one, other in ((client, server), (server, client)):
            with contextlib.suppress(SSL.WantReadError):
                one.do_handshake()
            with contextlib.suppress(SSL.WantReadError):
                other.bio_write(one.bio_read(1 << 16))
    for one in (client, server):  # TLS 1.3 refuses a client when that one is content already
        with contextlib.suppress(SSL.WantReadError):
            one.recv(1)
    return client, server
