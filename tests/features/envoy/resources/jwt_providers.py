"""Entries of JWT providers."""

from typing import Any

from txconsul.records.config_entry import jwt_provider as records


def remote(uri: str = "http://keys.example/jwks", **fields: Any) -> records.JWTProviderConfigEntry:
    """Return a provider with remote keys."""
    keys = records.JSONWebKeySet(remote=records.RemoteJWKS(uri=uri, **fields))
    return records.JWTProviderConfigEntry(name="login", json_web_key_set=keys)


def trusting(**fields: Any) -> records.JWKSCluster:
    """Return the settings of a cluster with TLS."""
    return records.JWKSCluster(tls_certificates=records.JWKSTLSCertificate(**fields))
