"""
Lets Envoy verify the key server of a JWT provider that has no C{TrustedCA}, with the authorities of the agent's system.

Envoy has no default for them. A file name would not do: Envoy rejects the cluster if its machine lacks that file.
"""

from __future__ import annotations

from functools import cache, partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.door.read_responses import ReadResponse
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.records.config_entry.jwt_provider import (
    JWKSCluster,
    JWKSTLSCertificate,
    JWKSTLSCertTrustedCA,
    JWTProviderConfigEntry,
)
from txconsul.storage.disk_thread import Worker
from txconsul.system.authorities import system_authorities


def with_system_trust(queries: Queries, entry: JWTProviderConfigEntry | None) -> JWTProviderConfigEntry | None:
    """
    Return a provider with the system's authorities as its C{TrustedCA}, if it needs them and the system has any.

    @return: None while the entry or the authorities are unknown.
    """
    keys = None if entry is None else entry.json_web_key_set
    if entry is None or keys is None or keys.remote is None or not keys.remote.needs_system_authorities:
        return entry
    authorities = queries.result("the system's CAs", partial(_read_once, queries.sources.worker), is_list=True)
    if not authorities:
        return None if authorities is None else entry
    certificates = JWKSTLSCertificate(trusted_ca=JWKSTLSCertTrustedCA(inline_string=authorities))
    cluster = replace(keys.remote.jwks_cluster or JWKSCluster(), tls_certificates=certificates)
    remote = replace(keys.remote, jwks_cluster=cluster, use_sni=True)
    return replace(entry, json_web_key_set=replace(keys, remote=remote))


def _read_once(worker: Worker, index: int) -> Deferred[ReadResponse[str]]:
    """Answer a blocking query whose result never changes."""
    return Deferred() if index else worker.run(lambda: ReadResponse(index=1, value=_authorities()))


@cache
def _authorities() -> str:
    return (system_authorities() or b"").decode()
