"""JWTs for C{auto_config}, and the settings of servers that accept them."""

from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from simulation.agents_tls import openssl_time

KEY = ec.generate_private_key(ec.SECP256R1())
_DAY = 86400


def authorization(**static: object) -> dict[str, Any]:
    """The block C{auto_config} of a server. @param static: settings that are added or replaced."""
    public = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    usual = {
        "jwt_validation_pub_keys": [public],
        "bound_issuer": "provisioning",
        "bound_audiences": ["dc1"],
        "claim_mappings": {"sub": "node_name"},
        "claim_assertions": ['value.node_name == "${node}"'],
    }
    return {"authorization": {"enabled": True, "static": usual | static}}


def intro_token(node: str, key: ec.EllipticCurvePrivateKey = KEY, **claims: object) -> str:
    """A JWT that is valid from yesterday until tomorrow. @param claims: added or replaced; None to leave one out."""
    now = int(openssl_time())
    usual = {"iss": "provisioning", "aud": "dc1", "sub": node, "nbf": now - _DAY, "exp": now + _DAY}
    return jwt.encode({name: value for name, value in (usual | claims).items() if value is not None}, key, "ES256")
