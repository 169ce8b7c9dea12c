"""Certificate files for simulated agents that gossip over TLS."""

import atexit
import os
import shutil
import time
from collections.abc import Sequence
from functools import cache
from tempfile import mkdtemp

from cryptography import x509

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import PrivateKey, read_certificate
from txconsul.connect.ca.spiffe import AuthorityID
from txconsul.testing.memory_agent import BEGAN_UTC

_DAY, _HOUR = 86400.0, 3600.0
#: OpenSSL verifies certificates with the real time, and the doctor with the simulated one. They are valid at both.
_START, _REMAINING = BEGAN_UTC - 365 * _DAY, 3650 * _DAY


def tls_configuration(datacenters: Sequence[str]) -> dict[str, object]:
    """The settings of agents that use the transport C{tls} for all gossip, and TLS for calls."""
    verified = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
    return {
        "transports": {"lan": "tls", "wan": "tls"} if len(datacenters) > 1 else {"lan": "tls"},
        "tls": {"internal_rpc": {**certificate_files(tuple(datacenters)), **verified}},
    }


def openssl_time() -> float:
    """
    Return the real time, with which OpenSSL compares a certificate's dates in a handshake. Its clock cannot be
    replaced, so certificates, and the clocks of agents that issue them, must be near it. Simulations and tests in
    memory read the real date only here.
    """
    return time.time()


def present_offset() -> float:
    """The C{wall_offset} that puts an agent's clock a few hours before the real time, by which OpenSSL verifies."""
    return (openssl_time() // _HOUR - 3) * _HOUR - BEGAN_UTC


def _lifetime() -> float:
    return openssl_time() - _START + _REMAINING


@cache
def _authority(name: str) -> tuple[str, PrivateKey]:
    key, _ = signing.new_key("ec", 256, os.urandom)
    return signing.root(key, 1, name, AuthorityID("simulation.consul"), _START, _lifetime()), key


@cache
def certificate_files(datacenters: tuple[str, ...], kind: str = "valid") -> dict[str, str]:
    """
    Write a CA, and one certificate for all agents. The files last as long as the process.

    @param kind: of the certificate: C{valid}, C{expired}, or C{foreign} for one that another CA has signed.
    @return: the paths by their settings.
    """
    ca, _ = _authority("Simulation CA")
    issuer, issuer_key = _authority("Another CA" if kind == "foreign" else "Simulation CA")
    start, lifetime = (openssl_time() - 20 * _DAY, 10 * _DAY) if kind == "expired" else (_START, _lifetime())
    key, key_pem = signing.new_key("ec", 256, os.urandom)
    names = x509.SubjectAlternativeName([x509.DNSName(f"server.{datacenter}.consul") for datacenter in datacenters])
    certificate = signing.leaf(names, key.public_key(), read_certificate(issuer), issuer_key, 2, start, lifetime)
    directory = mkdtemp(prefix="txconsul-simulation-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    paths = {}
    for setting, pem in (("ca_file", ca), ("cert_file", certificate), ("key_file", key_pem)):
        paths[setting] = os.path.join(directory, setting)
        with open(paths[setting], "w") as file:
            file.write(pem)
    return paths
