"""The certificate authorities that the system trusts."""

from __future__ import annotations

import os

from txconsul.system import IS_LINUX

#: Where macOS has them as a file. The OpenSSL in cryptography's wheels cannot read the keychain.
BUNDLE = "/etc/ssl/cert.pem"


def extra_authorities_file() -> str | None:
    """A file to trust in addition to OpenSSL's default paths. None if those suffice, or if the user has set them."""
    if IS_LINUX or "SSL_CERT_FILE" in os.environ or "SSL_CERT_DIR" in os.environ:
        return None
    return BUNDLE if os.path.isfile(BUNDLE) else None
