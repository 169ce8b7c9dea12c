"""
The parameter C{state} of a login: all that its second request needs, encrypted and authenticated.

So the servers store nothing for a login that has only begun. The nonce and the PKCE verifier are derived from its ID.
"""

from __future__ import annotations

import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256
from uuid import UUID

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from txconsul.records.acl.oidc import PendingLogin

_ID_BYTES = 16
#: Each state is encrypted with a key of its own, so all can have the same nonce.
_CIPHER_NONCE = bytes(12)


def _encode(data: bytes) -> str:
    return urlsafe_b64encode(data, padded=False).decode()


def _derive(key: bytes, purpose: bytes, id: str) -> bytes:
    return hmac.digest(key, b"%b %b" % (purpose, id.encode()), "sha256")


def encrypt_state(key: bytes, login: PendingLogin, client_nonce: str) -> str:
    """The state of a login. It is valid only together with the client nonce, which is not in it."""
    fields = msgspec.msgpack.encode(msgspec.structs.astuple(login)[1:])
    cipher = AESGCM(_derive(key, b"state", login.id))
    return _encode(UUID(login.id).bytes + cipher.encrypt(_CIPHER_NONCE, fields, _to_bytes(client_nonce)))


def decrypt_state(key: bytes, state: str, client_nonce: str) -> PendingLogin | None:
    """Return the login that an OAuth state holds, or None if it was not made with this key and client nonce."""
    try:
        data = urlsafe_b64decode(state)
        id = str(UUID(bytes=data[:_ID_BYTES]))
        fields = AESGCM(_derive(key, b"state", id)).decrypt(_CIPHER_NONCE, data[_ID_BYTES:], _to_bytes(client_nonce))
    except ValueError, InvalidTag:
        return None
    return PendingLogin(id, *msgspec.msgpack.decode(fields)) if _encode(data) == state else None


def _to_bytes(client_nonce: str) -> bytes:
    return client_nonce.encode("utf-8", "surrogatepass")


def nonce_of(key: bytes, login: PendingLogin) -> str:
    """The nonce that the ID token must have."""
    return _encode(_derive(key, b"nonce", login.id))


def verifier_of(key: bytes, login: PendingLogin) -> str:
    """The code verifier of PKCE."""
    return _encode(_derive(key, b"verifier", login.id))


def challenge_of(verifier: str) -> str:
    """
    The code challenge of the method C{S256}. The example is that of RFC 7636.

    >>> challenge_of("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk")
    'E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM'
    """
    return _encode(sha256(verifier.encode()).digest())
