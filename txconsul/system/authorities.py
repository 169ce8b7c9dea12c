"""
The certificate authorities that the system trusts.

They are those of the distribution, whatever OpenSSL has: a Python from conda and the wheels of cryptography bring
their own paths, which the machine's administrator does not maintain.
"""

from __future__ import annotations

import os
import ssl
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from txconsul.language.pem import certificate_blocks

#: Where systems have them in one file: Debian, Fedora, older Red Hat, SUSE, and Alpine and macOS.
_FILES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
_DIRECTORY = "/etc/ssl/certs"


class AuthorityPaths(NamedTuple):
    """Where the system's authorities are. The paths need not exist."""

    file: str
    directories: list[str]

    def load(self, load_verify_locations: Callable[[str | None, str | None], object], error: type[Exception]) -> None:
        """Pass each path to this method of a TLS context. One for which it raises this error adds nothing."""
        for file, directory in [(self.file, None), *[(None, directory) for directory in self.directories]]:
            with suppress(error):
                load_verify_locations(file, directory)


def authority_paths() -> AuthorityPaths:
    """
    Return the paths of the distribution, or those of Python if the system has no such file.

    As in Go, C{SSL_CERT_FILE} replaces the file, and C{SSL_CERT_DIR} the directory.
    """
    if file := next(filter(os.path.isfile, _FILES), None):
        directory = _DIRECTORY
    else:
        defaults = ssl.get_default_verify_paths()
        file, directory = defaults.openssl_cafile, defaults.openssl_capath
    directories = (os.environ.get("SSL_CERT_DIR") or directory).split(os.pathsep)
    return AuthorityPaths(os.environ.get("SSL_CERT_FILE") or file, directories)


def trust_system(context: ssl.SSLContext) -> None:
    """Let a context of Python trust the system's authorities."""
    if sys.platform == "win32":  # it has them in a store instead of files
        context.load_default_certs()
    else:
        authority_paths().load(context.load_verify_locations, OSError)


def system_authorities() -> bytes | None:
    """
    Read the system's authorities as PEM, for a library that takes only one file. This blocks.

    @return: None if the system has none, and the user has set neither variable.
    """
    file, directories = authority_paths()
    paths = [file]
    for directory in directories:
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
    is_named = os.environ.get("SSL_CERT_FILE") or os.environ.get("SSL_CERT_DIR")
    return b"\n".join(usable) if usable or is_named else None
