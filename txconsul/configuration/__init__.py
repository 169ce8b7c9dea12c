"""
The agent's configuration: defaults, files (HCL and JSON) and flags in one frozen L{AgentConfiguration}.

C{agent_flags} reads the command line, L{load} everything else::

    configuration = load(agent_flags(["-server", "-data-dir=/var/lib/consul", "-config-dir=/etc/consul.d"]))
    configuration.http_addresses, configuration.warnings
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from txconsul.configuration.addresses import ListenAddress
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.build import build
from txconsul.configuration.flags import AGENT_FLAGS, AgentFlags, agent_flags
from txconsul.configuration.host.info import HostInfo
from txconsul.configuration.references import References
from txconsul.configuration.sources import collect
from txconsul.configuration.start_validation import refuse_unexpanded_tokens, validate_for_start
from txconsul.configuration.tls import resolve_tls_paths
from txconsul.configuration.validation import validate
from txconsul.errors import ConfigurationError, mask_secrets

__all__ = [
    "AGENT_FLAGS",
    "AgentConfiguration",
    "AgentFlags",
    "ConfigurationError",
    "HostInfo",
    "ListenAddress",
    "agent_flags",
    "load",
]


def load(
    flags: AgentFlags,
    *,
    host: HostInfo | None = None,
    defaults: Mapping[str, object] | None = None,
    settings: str = "",
    received: Mapping[str, object] = {},
    for_start: bool = False,
    may_expand_later: bool = False,
    plugins: Iterable[object] = (),
) -> AgentConfiguration:
    """
    Read, merge, resolve and validate a configuration.

    @param host: host name, interfaces and limits; those of this machine by default.
    @param defaults: keys and values as in a file, overridden by any file or flag.
    @param settings: JSON from a program that runs an agent; it counts as the last file.
    @param received: keys and values that the servers sent for C{auto_config}, overridden by all of the above.
    @param for_start: also validate what only a starting agent validates, such as the log level.
    @param may_expand_later: the caller cannot know whether the agent gets C{-config-expand}, so C{for_start} accepts
        references in tokens.
    @param plugins: that the agent can use although they are not installed.
    @raise ConfigurationError: it cannot be used. The message names the key, and the file or flag that set it.
    """
    if flags.rest:
        raise ConfigurationError(f"Unexpected extra arguments: [{' '.join(flags.rest)}]")
    host = host or HostInfo()
    references = References(flags.config_expand, host.environment)
    with references.explaining_errors():
        sources = collect(flags, references, defaults or {}, settings, received)
        configuration, values = build(sources, flags.dev, host)
        configuration = msgspec.structs.replace(configuration, plugins=tuple(plugins))
        configuration = resolve_tls_paths(configuration, flags.directory)
        validate(configuration, values, host)
        if for_start:
            validate_for_start(configuration)
            if not may_expand_later:
                refuse_unexpanded_tokens(configuration)
    if references.files:
        references.private_contents.hide_in_log()
    warnings = [*map(references.hide_in_message, values.warnings), *references.hints.values()]
    return msgspec.structs.replace(
        configuration, warnings=tuple(map(mask_secrets, warnings)), warning_codes=frozenset(values.warning_codes)
    )
