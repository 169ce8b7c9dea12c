"""An issuer of JWTs, and the fields that require them."""

import json
import time
from base64 import b64encode, urlsafe_b64encode
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

ISSUER = "https://login.example.com"


def base64url(data: bytes) -> str:
    """Encode without padding."""
    return urlsafe_b64encode(data, padded=False).decode()


class Issuer:
    """A new key. All use the same C{iss}."""

    def __init__(self) -> None:
        self._key = Ed25519PrivateKey.generate()
        key = {"kty": "OKP", "crv": "Ed25519", "x": base64url(self._key.public_key().public_bytes_raw())}
        self.key_set = json.dumps({"keys": [key]}).encode()
        self.local = {"Local": {"JWKS": b64encode(self.key_set).decode()}}

    def token(self, **claims: Any) -> str:
        """Sign a token, by default a valid one."""
        claims = {"iss": ISSUER, "aud": "api", "exp": int(time.time()) + 3600, **claims}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
        return f"{signed}.{base64url(self._key.sign(signed.encode()))}"

    def bearer(self, **claims: Any) -> dict[str, str]:
        """The header with a token."""
        return {"authorization": f"Bearer {self.token(**claims)}"}


def requiring(*providers: str) -> dict[str, Any]:
    """The field of an entry or a permission."""
    return {"JWT": {"Providers": [{"Name": name} for name in providers]}}
