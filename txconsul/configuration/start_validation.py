"""
Errors that Consul's agent reports only when it starts, not in C{consul validate}.

Source: the errors of Consul's agent at its start.
"""

from __future__ import annotations

import base64
import re

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.references import has_reference
from txconsul.configuration.sections.cluster import TLSProtocol
from txconsul.language.uuids import UUID_TEXT
from txconsul.net.tls.certificates import TLSUnusable, identity

_LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERR", "ERROR")
_UUID_CHARACTERS = 36
#: AES keys for gossip, in bytes.
_GOSSIP_KEY_BYTES = (16, 24, 32)
_PROTOCOLS = (2, 3)


def validate_for_start(configuration: AgentConfiguration) -> None:
    """
    Validate the settings that only a starting agent validates, such as the log level and the node ID.

    @raise ConfigurationError: for the first invalid setting.
    """
    values, level = MergedValues({}, dict(configuration.origins)), configuration.log.level
    values.refuse_if(
        level.upper() not in _LEVELS,
        f"Invalid log level: {level}. Valid log levels are: [{' '.join(_LEVELS)}]",
        "log_level",
    )
    node_id = configuration.node_id
    if node_id and not UUID_TEXT.fullmatch(node_id):
        reason = "uuid string is wrong length" if len(node_id) != _UUID_CHARACTERS else "uuid is improperly formatted"
        raise values.refusal(f"failed to setup node ID: specified NodeID is invalid: {reason}", "node_id")
    if configuration.encrypt:
        length = len(base64.b64decode(configuration.encrypt))
        values.refuse_if(length not in _GOSSIP_KEY_BYTES, "key size must be 16, 24 or 32 bytes", "encrypt")
    acl = configuration.acl
    values.refuse_if(
        acl.enabled and acl.default_policy not in ("allow", "deny"),
        f"Unsupported default ACL policy: {acl.default_policy}",
        "acl.default_policy",
    )
    values.refuse_if(
        acl.enabled and acl.down_policy not in ("allow", "deny", "async-cache", "extend-cache"),
        f"Unsupported down ACL policy: {acl.down_policy}",
        "acl.down_policy",
    )
    if configuration.default_intention_policy not in ("", "allow", "deny"):
        policy = configuration.default_intention_policy
        raise values.refusal(f"Unsupported default intention policy: {policy}", "default_intention_policy")
    low, high = _PROTOCOLS
    if not low <= configuration.protocol <= high:
        side = "low" if configuration.protocol < low else "high"
        raise values.refusal(
            f"Protocol version '{configuration.protocol}' too {side}. Must be in range: [{low}, {high}]", "protocol"
        )
    mode = configuration.unix_sockets.mode
    values.refuse_if(
        mode and not re.fullmatch("[0-7]{1,4}", mode), f"invalid specified mode: {mode}", "unix_sockets.mode"
    )


def refuse_unexpanded_tokens(configuration: AgentConfiguration) -> None:
    """
    Refuse a reference that is not expanded in a token to which this agent gives permissions. Its text is no secret.

    @raise ConfigurationError: for the first such token.
    """
    if not configuration.acl.enabled or configuration.references.is_enabled:
        return
    values = MergedValues({}, dict(configuration.origins))
    for name in ("initial_management", "agent_recovery") if configuration.server else ("agent_recovery",):
        key = f"acl.tokens.{name}"
        values.refuse_if(
            has_reference(configuration.acl.tokens.get(name, "")),
            f"{key} has a reference, whose own text would become the token. Add the flag -config-expand",
            key,
        )


def validate_tls(configuration: AgentConfiguration) -> None:
    """
    Validate the TLS settings, including their files.

    @raise ConfigurationError: for the first invalid setting.
    """
    values = MergedValues({}, dict(configuration.origins))
    for name in ("internal_rpc", "https", "grpc"):
        _validate_tls_protocol(values, getattr(configuration.tls, name), f"tls.{name}", configuration)


def _validate_tls_protocol(
    values: MergedValues, protocol: TLSProtocol, section: str, configuration: AgentConfiguration
) -> None:
    has_ca = bool(protocol.ca_file or protocol.ca_path) or configuration.is_secured
    has_key_pair = bool(protocol.cert_file and protocol.key_file)
    if not has_ca:
        for flag, word in (("verify_incoming", "VerifyIncoming"), ("verify_outgoing", "VerifyOutgoing")):
            values.refuse_if(
                getattr(protocol, flag),
                f"{word} set but no CA certificates were provided",
                *_key_and_default(section, flag),
            )
    values.refuse_if(
        protocol.verify_incoming and not has_key_pair and not configuration.tls.automatic,
        "VerifyIncoming requires either a Cert and Key pair in the configuration file, or auto_encrypt/auto_config"
        " be enabled",
        *_key_and_default(section, "verify_incoming"),
    )
    try:
        identity(protocol.cert_file, protocol.key_file, protocol.ca_file, protocol.ca_path)
    except TLSUnusable as error:
        raise values.refusal(f"{section}: {error}", *_key_and_default(section, "cert_file")) from None


def _key_and_default(section: str, name: str) -> tuple[str, str]:
    """The key in a section, and the one in C{tls.defaults}."""
    return f"{section}.{name}", f"tls.defaults.{name}"
