"""
Converts C{jwt-provider} entries to Envoy's filter that verifies tokens, and to clusters for remote key sets.

Source: Consul's documentation of C{jwt-provider} entries; Envoy's API reference.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping
from urllib.parse import urlsplit

from txconsul.connect.envoy_validation import UINT32_MAX, header_problem
from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration, prebuilt, typed
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.connect.rbac.jwt_requirements import payload_key
from txconsul.features.envoy.resources.builders.addresses import address, is_ip, lookup_family
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster
from txconsul.features.envoy.resources.builders.endpoints import fixed_endpoint
from txconsul.features.envoy.resources.builders.filters import envoy_filter
from txconsul.features.envoy.resources.builders.routes import ANY_PATH
from txconsul.features.envoy.resources.called_clusters import KEY_SERVER
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND
from txconsul.language.go.base64 import BadBase64, decode_base64
from txconsul.records.config_entry.jwt_provider import (
    CLOCK_SKEW_SECONDS,
    JWKSCluster,
    JWKSRetryPolicy,
    JWKSTLSCertificate,
    JWTProviderConfigEntry,
    LocalJWKS,
    RemoteJWKS,
)

declare("""
JwtAuthentication = envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication: 1 providers map JwtProvider,
    2 rules JwtRule*
JwtProvider: 1 issuer, 2 audiences *, 3 remote_jwks RemoteJwks, 4 local_jwks DataSource, 5 forward bool,
    6 from_headers JwtHeader*, 7 from_params *, 8 forward_payload_header, 9 payload_in_metadata,
    10 clock_skew_seconds uint32, 11 pad_forward_payload_header bool, 12 jwt_cache_config JwtCacheConfig,
    13 from_cookies *
JwtHeader: 1 name, 2 value_prefix
JwtCacheConfig: 1 jwt_cache_size uint32
RemoteJwks: 1 http_uri HttpUri, 2 cache_duration Duration, 3 async_fetch JwksAsyncFetch, 4 retry_policy JwksRetryPolicy
HttpUri: 1 uri, 2 cluster, 3 timeout Duration
JwksAsyncFetch: 1 fast_listener bool
JwksRetryPolicy: 1 retry_back_off JwksBackoff, 2 num_retries UInt32Value
JwksBackoff: 1 base_interval Duration, 2 max_interval Duration
JwtRule: 1 match RouteMatch, 2 requires JwtRequirement
JwtRequirement: 1 provider_name, 3 requires_any JwtRequirements, 4 requires_all JwtRequirements,
    5 allow_missing_or_failed JwtOptional
JwtRequirements: 1 requirements JwtRequirement*
JwtOptional
DataSource: 2 inline_bytes bytes, 4 environment_variable
""")

#: The entries that a service's intentions name; None while one is unknown, and an empty one if it does not exist.
JWTProviders = Mapping[str, JWTProviderConfigEntry | None]

#: The default timeout of a request for keys. A listener with new intentions may be waiting for it.
_FETCH_SECONDS = 5
_MILLISECOND = SECOND // 1000
_PORTS = {"http": 80, "https": 443}
_LOOKUP_FAMILIES = {"STRICT_DNS": "V4_PREFERRED", "LOGICAL_DNS": "ALL"}


def add_jwt_providers(out: Output, entries: JWTProviders) -> dict[str, Message]:
    """Add the clusters of providers, and return Envoy's C{JwtProvider} for each one that can be used."""
    providers = {name: out.part(_add_provider, f"jwt-provider {name}", name, entry) for name, entry in entries.items()}
    return {name: provider for name, provider in providers.items() if provider is not None}


def jwt_filters(providers: Mapping[str, Message]) -> list[Message]:
    """The HTTP filter, if there are providers. Each of them is tried, and the intentions decide afterwards."""
    if not providers:
        return []
    optional = [
        {"requires_any": {"requirements": [{"provider_name": name}, {"allow_missing_or_failed": {}}]}}
        for name in providers
    ]
    requires = optional[0] if len(optional) == 1 else {"requires_all": {"requirements": optional}}
    rules = [{"match": ANY_PATH, "requires": requires}]
    return [envoy_filter("http.jwt_authn", "JwtAuthentication", providers=providers, rules=rules)]


def _add_provider(out: Output, name: str, entry: JWTProviderConfigEntry | None) -> Message | None:
    try:
        if entry is None:
            raise BadSetting("the entry is not known yet")
        return prebuilt("JwtProvider", _key_fields(out, name, entry) | _token_fields(name, entry))
    except BadSetting as error:
        out.problem(f"no token of the jwt-provider {name} is accepted: {error}")
        return None


def _token_fields(name: str, entry: JWTProviderConfigEntry) -> Message:
    locations, forwarding = [*filter(None, entry.locations or ())], entry.forwarding
    headers = [location.header for location in locations if location.header]
    texts = [forwarding.header_name if forwarding else "", *(header.name + header.value_prefix for header in headers)]
    if problem := header_problem("".join(texts)):
        raise BadSetting(f"a header {problem}")
    cache_size = entry.cache_config.size if entry.cache_config else 0
    return {
        "issuer": entry.issuer,
        "audiences": [*(entry.audiences or ())],
        "payload_in_metadata": payload_key(name),
        "from_headers": [{"name": header.name, "value_prefix": header.value_prefix} for header in headers],
        "from_params": [location.query_param.name for location in locations if location.query_param],
        "from_cookies": [location.cookie.name for location in locations if location.cookie],
        "forward": any(header.forward for header in headers),
        "forward_payload_header": forwarding and forwarding.header_name,
        "pad_forward_payload_header": forwarding and forwarding.pad_forward_payload_header,
        "clock_skew_seconds": max(entry.clock_skew_seconds or CLOCK_SKEW_SECONDS, 1),  # to Envoy, 0 means 60
        "jwt_cache_config": {"jwt_cache_size": min(cache_size, UINT32_MAX)} if cache_size > 0 else None,
    }


# ---- keys ----


def _key_fields(out: Output, name: str, entry: JWTProviderConfigEntry) -> Message:
    keys = entry.json_web_key_set
    if keys and keys.local:
        return {"local_jwks": _local_keys(keys.local)}
    if keys and keys.remote:
        return {"remote_jwks": _remote_keys(keys.remote, _add_key_server(out, name, keys.remote))}
    raise BadSetting("the entry does not exist")


def _local_keys(local: LocalJWKS) -> Message:
    if not local.jwks:
        return {"filename": local.filename}
    try:
        text = decode_base64(local.jwks).decode()
        keys = json.loads(text)["keys"]
        has_key = any(key["kty"] in ("RSA", "EC", "OKP", "oct") for key in keys)
    except BadBase64, KeyError, RecursionError, TypeError, ValueError:
        has_key = False
    if not has_key:
        raise BadSetting("JWKS is no JSON web key set")
    return {"inline_string": text}


def _remote_keys(remote: RemoteJWKS, cluster: str) -> Message:
    timeout = min(remote.request_timeout_ms, UINT32_MAX) * _MILLISECOND
    timeout = timeout if timeout > 0 else _FETCH_SECONDS * SECOND
    return {
        "http_uri": {"uri": remote.uri, "cluster": cluster, "timeout": duration(timeout)},
        "cache_duration": duration(max(remote.cache_duration, SECOND)) if remote.cache_duration > 0 else None,
        "async_fetch": {"fast_listener": remote.fetch_asynchronously},
        "retry_policy": remote.retry_policy and _retry_policy(remote.retry_policy),
    }


def _retry_policy(policy: JWKSRetryPolicy) -> Message:
    fields: Message = {"num_retries": min(max(policy.num_retries, 0), UINT32_MAX)}
    if pauses := policy.retry_policy_back_off:
        longest = max(pauses.max_interval, _MILLISECOND) if pauses.max_interval > 0 else None
        first = max(pauses.base_interval, _MILLISECOND) if pauses.base_interval > 0 else min(SECOND, longest or SECOND)
        fields["retry_back_off"] = {"base_interval": duration(first), "max_interval": longest and duration(longest)}
    return fields


def _add_key_server(out: Output, provider: str, remote: RemoteJWKS) -> str:
    """Add the cluster from which Envoy fetches the keys, and return its name."""
    name, url, settings = KEY_SERVER + provider, parsed(urlsplit, remote.uri), remote.jwks_cluster or JWKSCluster()
    if url.scheme not in _PORTS or not url.hostname or not remote.uri.isascii() or " " in remote.uri:
        raise BadSetting("URI must be an http or https URL in ASCII, without spaces")
    host, tls = url.hostname, None
    if url.scheme == "https":
        if settings.tls_certificates is None:  # otherwise the agent has filled in the system's
            raise BadSetting(
                f"the agent's system has no CA certificates with which to verify {host}. Set TrustedCA, or install"
                " them and restart the agent"
            )
        context = {"validation_context": _validation_context(settings.tls_certificates, host)}
        sni = host if remote.use_sni and not is_ip(host) else None
        tls = {"name": "tls", "typed_config": typed("UpstreamTlsContext", common_tls_context=context, sni=sni)}
    elif settings.tls_certificates:
        out.missing(f"jwt-provider {provider}: TLSCertificates has no effect, because URI is not https")
    discovery = fixed_endpoint(name, address(host, parsed(lambda parts: parts.port, url) or _PORTS[url.scheme]))
    if settings.discovery_type in _LOOKUP_FAMILIES:
        discovery["type"] = settings.discovery_type
    elif settings.discovery_type not in ("", discovery["type"]):
        out.problem(f"jwt-provider {provider}: DiscoveryType {settings.discovery_type} cannot find {host}; ignored")
    if (kind := discovery["type"]) in _LOOKUP_FAMILIES:
        discovery["dns_lookup_family"] = lookup_family(kind, out.options.dual_stack, _LOOKUP_FAMILIES[kind])
    add_cluster(out, Cluster(name=name, connect_timeout=settings.connect_timeout, tls=tls), discovery)
    out.calls(name)
    return name


def _validation_context(certificates: JWKSTLSCertificate, host: str) -> Message:
    """The name is verified too: a public authority also signs for everybody else."""
    ca = certificates.trusted_ca
    if ca is None:
        raise BadSetting("Envoy does not implement CaCertificateProviderInstance; use TrustedCA")
    source = {
        "filename": ca.filename or None,
        "environment_variable": ca.environment_variable or None,
        "inline_string": ca.inline_string or None,
        "inline_bytes": b64encode(ca.inline_bytes).decode() if ca.inline_bytes else None,
    }
    name = {"san_type": "IP_ADDRESS" if is_ip(host) else "DNS", "matcher": {"exact": host}}
    return {"trusted_ca": source, "match_typed_subject_alt_names": [name]}
