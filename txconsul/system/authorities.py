"""
The certificate authorities that the system trusts.

They are those of the distribution, whatever OpenSSL has: a Python from conda and the wheels of cryptography bring
their own paths, which the machine's administrator does not maintain.
"""

from __future__ import annotations

import os
import re
import ssl
import sys
from collections.abc import Callable, Iterable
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
#: The names of the links that C{openssl rehash} makes. Unlike Go, OpenSSL looks for no others in a directory.
_HASHED = re.compile(r"[0-9a-f]{8}\.\d+")


class AuthorityPaths(NamedTuple):
    """Where the system's authorities are. The paths need not exist."""

    file: str
    directories: list[str]

    def load(self, load_verify_locations: Callable[[str | None, str | None], object], error: type[Exception]) -> None:
        """Pass each path to this method of a TLS context. One for which it raises this error adds nothing."""
        for file, directory in [(self.file, None), *[(None, directory) for directory in self.directories]]:
            with suppress(error):
                load_verify_locations(file, directory)

    def other_certificates(self) -> list[bytes]:
        """Return, as PEM, the certificates of the directories that a context may not find after L{load}."""
        paths = {path for directory in self.directories for path in _unlinked_files(directory)}
        blocks = _certificates_in(paths - {os.path.realpath(self.file)})
        return sorted(blocks and blocks - _certificates_in([self.file]))


def _unlinked_files(directory: str) -> set[str]:
    """
    Return the files of a directory. In that of the distribution, leave out those that its tools have linked under a
    hashed name or collected in one file: reading them would slow each command down.
    """
    try:
        names = set(os.listdir(directory))
    except OSError:
        return set()
    collections: set[str] = set()
    if os.path.realpath(directory) == os.path.realpath(_DIRECTORY):
        for name in [*filter(_HASHED.fullmatch, names)]:
            with suppress(OSError):  # it is no link
                names -= {name, os.readlink(os.path.join(directory, name))}
                collections = collections or {*map(os.path.realpath, _FILES)}
    return {os.path.realpath(os.path.join(directory, name)) for name in names} - collections


def _certificates_in(paths: Iterable[str]) -> set[bytes]:
    """Return the PEM blocks of the certificates in those paths that are readable files."""
    blocks: set[bytes] = set()
    for path in filter(os.path.isfile, paths):
        with suppress(OSError), open(path, "rb") as opened:
            blocks.update(certificate_blocks(opened.read()))
    return blocks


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
        return
    paths = authority_paths()
    paths.load(context.load_verify_locations, OSError)
    for block in paths.other_certificates():
        with suppress(ssl.SSLError, ValueError):  # a damaged one
            context.load_verify_locations(cadata=block.decode("ascii"))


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
    blocks = _certificates_in({*map(os.path.realpath, paths)})
    # One damaged certificate would make OpenSSL refuse the whole file.
    context, usable = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), []
    for block in sorted(blocks):
        with suppress(ssl.SSLError, ValueError):
            context.load_verify_locations(cadata=block.decode("ascii"))
            usable.append(block)
    is_named = os.environ.get("SSL_CERT_FILE") or os.environ.get("SSL_CERT_DIR")
    return b"\n".join(usable) if usable or is_named else None
