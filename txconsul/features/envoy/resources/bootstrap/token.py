"""
How Envoy sends its token to the agent.

Envoy's admin interface shows the whole bootstrap configuration, except the values of secrets. So the token is a secret,
and a filter of the agent's cluster adds it to each request.

Source: Envoy's documentation of the credential injector.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.features.envoy.resources.bootstrap.options import BootstrapOptions, Message, typed_config

#: The first version of Envoy that has this filter for clusters.
FIRST_VERSION = (1, 34)
_HEADER, _SECRET = "x-consul-token", "consul_token"
_INJECTOR = "envoy.extensions.filters.http.credential_injector.v3.CredentialInjector"
_GENERIC = "envoy.extensions.http.injected_credentials.generic.v3.Generic"
_CODEC = "envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec"


class TokenParts(NamedTuple):
    """
    The parts of a bootstrap configuration that have to do with the token.

    @ivar metadata: for the gRPC service, where the admin interface shows it.
    @ivar filters: for the agent's cluster.
    """

    metadata: list[Message]
    secrets: list[Message]
    filters: list[Message]


def token_parts(options: BootstrapOptions) -> TokenParts:
    """Return the parts that send the token, as a secret if Envoy can do that."""
    if not options.token or options.shows_token:
        return TokenParts([{"key": _HEADER, "value": options.token}], [], [])
    source = typed_config(_GENERIC, credential={"name": _SECRET}, header=_HEADER)
    credential = {"name": "envoy.http.injected_credentials.generic", "typed_config": source}
    # If someone has emptied the secret, the agent decides, as for any Envoy without a token.
    injector = typed_config(_INJECTOR, credential=credential, allow_request_without_credential=True)
    filters = [
        {"name": "envoy.filters.http.credential_injector", "typed_config": injector},
        {"name": "envoy.filters.http.upstream_codec", "typed_config": typed_config(_CODEC)},
    ]
    return TokenParts([], [{"name": _SECRET, "generic_secret": {"secret": {"inline_string": options.token}}}], filters)
