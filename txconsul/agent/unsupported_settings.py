"""
Settings that this release does not support.

A setting without effect causes a warning. A setting that users rely on, such as one that protects them, is an error.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from txconsul.api.http.body_limits import BODY_BYTES_MAX
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.schema import SETTINGS
from txconsul.system.process.plugin_loading import CA_PROVIDERS


def check(configuration: AgentConfiguration) -> AgentConfiguration:
    """
    Check for unsupported settings. @return: the configuration, with a warning that lists those without effect.

    @raise ConfigurationError: the agent would not do what a setting promises.
    """
    values, connect = MergedValues({}, dict(configuration.origins)), configuration.connect
    values.refuse_if(
        configuration.server
        and connect.enabled
        and connect.ca_provider
        and CA_PROVIDERS.including(configuration.plugins).find(connect.ca_provider) is None,
        f"connect.ca_provider: {connect.ca_provider} is not supported in this release of txconsul;"
        " use consul, the servers' own certificate authority, or install a plugin with this name",
        "connect.ca_provider",
    )
    values.warn_if(
        configuration.limits.http_max_request_body_size > BODY_BYTES_MAX,
        f"limits.http_max_request_body_size: above {BODY_BYTES_MAX} bytes it is without effect",
    )
    ignored = keys_without_effect(configuration.origins, configuration.raw)
    values.warn_if(ignored, f"without effect in this release of txconsul: {', '.join(ignored)}")
    return msgspec.structs.replace(configuration, warnings=(*configuration.warnings, *values.warnings))


def keys_without_effect(origins: Mapping[str, str], values: Mapping[str, object]) -> list[str]:
    """
    The keys that were set to ask for something that does not happen. What is empty asks for nothing.

    @param origins: dotted keys that were set, by files or flags.
    @param values: all values by dotted key.
    """
    keys = []
    for key in sorted(origins):
        setting, value = SETTINGS.get(key), values.get(key)
        if setting is None or setting.help or setting.fixed:
            continue
        if value not in (None, "", [], (), {}) and (setting.neutral is None or value != setting.neutral):
            keys.append(key)
    return keys
