"""
The JSON web tokens that intentions require, as conditions of Envoy's role based access control.

The filter of L{txconsul.features.envoy.resources.builders.jwt_providers} refuses nothing. It stores the claims of each
valid token as metadata, under the name of the provider that has verified it. So without that provider, no request meets
a condition.

Source: Consul's documentation of C{service-intentions} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from txconsul.connect.envoy_validation import header_problem
from txconsul.connect.proxies.envoy_protobuf import Message, declare
from txconsul.records.config_entry.intentions import IntentionJWTProvider, IntentionJWTRequirement
from txconsul.records.mesh.intentions import Intention

declare("""
Permission: 7 metadata MetadataMatcher
Principal: 7 metadata MetadataMatcher
MetadataMatcher: 1 filter, 2 path MetadataPathSegment*, 3 value ValueMatcher
MetadataPathSegment: 1 key
ValueMatcher: 3 string_match StringMatcher, 5 present_match bool, 6 list_match ListMatcher, 7 or_match OrMatcher
ListMatcher: 1 one_of ValueMatcher
OrMatcher: 1 value_matchers ValueMatcher*
""")

#: Envoy has the same conditions for principals and for permissions, with these words in their names.
PRINCIPAL, PERMISSION = "id", "rule"
_METADATA = "envoy.filters.http.jwt_authn"


def payload_key(provider: str) -> str:
    """The key of a provider's claims in the metadata."""
    return f"jwt_payload_{provider}"


def accepted_providers(requirement: IntentionJWTRequirement | None) -> list[IntentionJWTProvider]:
    """The providers of which one must have issued the token; none if no token is required."""
    return [provider for provider in (requirement and requirement.providers) or () if provider is not None]


def providers_of(intention: Intention) -> list[IntentionJWTProvider]:
    """The providers in an intention and in its permissions."""
    requirements = [intention.jwt, *(permission.jwt for permission in intention.permissions or () if permission)]
    return [provider for requirement in requirements if requirement for provider in accepted_providers(requirement)]


def provider_names(intentions: Iterable[Intention]) -> list[str]:
    """The names of the C{jwt-provider} entries that intentions need, sorted."""
    return sorted({provider.name for intention in intentions for provider in providers_of(intention)})


def claims_problem(providers: Iterable[IntentionJWTProvider]) -> str:
    """Why Envoy would reject the required claims; empty if it would not."""
    for claim in (claim for provider in providers for claim in provider.verify_claims or () if claim is not None):
        if not claim.path or not all(claim.path):
            return "VerifyClaims has an empty Path, or an empty key in it"
        if problem := header_problem("".join([*claim.path, claim.value])):
            return f"VerifyClaims {problem}"
    return ""


def token_condition(
    requirement: IntentionJWTRequirement | None, issuers: Mapping[str, str], kind: str
) -> Message | None:
    """
    Matches requests with a required token; None if there is no requirement.

    @param issuers: those of the providers that verify tokens, by name; empty for a provider that accepts any.
    @param kind: L{PRINCIPAL} or L{PERMISSION}.
    """
    providers = accepted_providers(requirement)
    if not providers:
        return None
    alternatives = [
        _combine("and", kind, _claim_conditions(provider, issuers[provider.name]))
        for provider in providers
        if provider.name in issuers
    ]
    return _combine("or", kind, alternatives) if alternatives else {f"not_{kind}": {"any": True}}


def _claim_conditions(provider: IntentionJWTProvider, issuer: str) -> list[Message]:
    if issuer:
        conditions = [_metadata(provider.name, ["iss"], {"string_match": {"exact": issuer}})]
    else:
        conditions = [_metadata(provider.name, [], {"present_match": True})]
    for claim in filter(None, provider.verify_claims or ()):
        text = {"string_match": {"exact": claim.value}}
        text_or_list = {"or_match": {"value_matchers": [text, {"list_match": {"one_of": text}}]}}
        conditions.append(_metadata(provider.name, claim.path or (), text_or_list))
    return conditions


def _metadata(provider: str, path: Sequence[str], value: Mapping[str, object]) -> Message:
    return metadata_condition(_METADATA, (payload_key(provider), *path), value)


def metadata_condition(namespace: str, path: Sequence[str], value: Mapping[str, object]) -> Message:
    """Return a principal or permission that matches a value in the metadata that an earlier filter has written."""
    return {"metadata": {"filter": namespace, "path": [{"key": key} for key in path], "value": value}}


def _combine(operator: str, kind: str, conditions: list[Message]) -> Message:
    return conditions[0] if len(conditions) == 1 else {f"{operator}_{kind}s": {f"{kind}s": conditions}}
