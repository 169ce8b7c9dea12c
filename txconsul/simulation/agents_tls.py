"""Certificate files for simulated agents that gossip over TLS."""

from __future__ import annotations

import atexit
import os
import shutil
import time
from collections.abc import Sequence
from functools import cache
from tempfile import mkdtemp

from cryptography import x509

from txconsul.connect import signing
from txconsul.connect.certificate_parsing import read_certificate
from txconsul.connect.spiffe import AuthorityID

#: OpenSSL verifies certificates with the real time, so they are valid from yesterday on, for longer than any run.
_DAY, _LIFETIME = 86400.0, 3650 * 86400.0


def tls_configuration(datacenters: Sequence[str]) -> dict[str, object]:
    """The settings of agents that use the transport C{tls} for all gossip, and TLS for calls."""
    verified = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
    return {
        "transports": {"lan": "tls", "wan": "tls"} if len(datacenters) > 1 else {"lan": "tls"},
        "tls": {"internal_rpc": {**_write_files(tuple(datacenters)), **verified}},
    }


@cache
def _write_files(datacenters: tuple[str, ...]) -> dict[str, str]:
    """Write a CA, and one certificate for all agents. The files last as long as the process."""
    start = time.time() - _DAY
    ca_key, _ = signing.new_key("ec", 256, os.urandom)
    ca = signing.root(ca_key, 1, "Simulation CA", AuthorityID("simulation.consul"), start, _LIFETIME)
    key, key_pem = signing.new_key("ec", 256, os.urandom)
    names = x509.SubjectAlternativeName([x509.DNSName(f"server.{datacenter}.consul") for datacenter in datacenters])
    certificate = signing.leaf(names, key.public_key(), read_certificate(ca), ca_key, 2, start, _LIFETIME)
    directory = mkdtemp(prefix="txconsul-simulation-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    paths = {}
    for setting, pem in (("ca_file", ca), ("cert_file", certificate), ("key_file", key_pem)):
        paths[setting] = os.path.join(directory, setting)
        with open(paths[setting], "w") as file:
            file.write(pem)
    return paths
