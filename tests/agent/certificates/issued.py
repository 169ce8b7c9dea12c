"""Certificates of agents, their files, and the settings that verify them."""

from __future__ import annotations

import os
from typing import Any

from OpenSSL import crypto
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import authority, certificate_pem, key_pem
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
