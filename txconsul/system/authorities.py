"""The certificate authorities that the system trusts."""

from __future__ import annotations

import os
from contextlib import suppress

from txconsul.language.pem import certificate_blocks
from txconsul.system import IS_LINUX

#: Where macOS has them as a file. The OpenSSL in cryptography's wheels cannot read the keychain.
BUNDLE = "/etc/ssl/cert.pem"
#: Where Linux distributions have them. Python's OpenSSL knows these paths only if the distribution has built it.
_FILES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", BUNDLE)
_DIRECTORY = "/etc/ssl/certs"


def extra_authorities_file() -> str | None:
    """A file to trust in addition to OpenSSL's default paths. None if those suffice, or if the user has set them."""
    if IS_LINUX or "SSL_CERT_FILE" in os.environ or "SSL_CERT_DIR" in os.environ:
        return None
    return BUNDLE if os.path.isfile(BUNDLE) else None


def system_authorities() -> bytes | None:
    """
    Read the system's authorities as PEM, for a library that takes only one file. This blocks.

    As in Go, C{SSL_CERT_FILE} replaces the system's file, and C{SSL_CERT_DIR} its directory.

    @return: None if the system has none, and the user has set neither variable.
    """
    import ssl

    defaults = ssl.get_default_verify_paths()
    file, directories = os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")
    paths = [file] if file else [defaults.openssl_cafile, *_FILES]
    for directory in directories.split(os.pathsep) if directories else (defaults.openssl_capath, _DIRECTORY):
        with suppress(OSError):
            paths += [os.path.join(directory, name) for name in os.listdir(directory)]
    blocks: set[bytes] = set()
    for path in filter(os.path.isfile, {*map(os.path.realpath, paths)}):
        with suppress(OSError), open(path, "rb") as opened:
            blocks.update(certificate_blocks(opened.read()))
    # One damaged certificate would make OpenSSL refuse the whole file.
    context, usable = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), []
    for block in sorted(blocks):
        with suppress(ssl.SSLError, ValueError):
            context.load_verify_locations(cadata=block.decode("ascii"))
            usable.append(block)
    return b"\n".join(usable) if usable or file or directories else None
