"""
The configuration of an agent under C{twist}.

Its defaults make C{--server --dc dc1} a working server: without agents to join it elects itself, its data directory is
C{./txconsul-data}, and it serves the web UI.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from twisted.logger import Logger

from txconsul.agent.lifecycle.loopback_mark import (
    choice_warning,
    loopback_settings,
)
from txconsul.assembly.startup import (
    Reread,
    default_data_dir,
)
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import AgentConfiguration, load
from txconsul.configuration.flags import AgentFlags
from txconsul.configuration.own_files import has_agent_files
from txconsul.configuration.references import escape_references
from txconsul.configuration.tls import resolve_tls_paths
from txconsul.language.go.quote import quote
from txconsul.language.ip_addresses import parse_ip
from txconsul.system.reactor_types import global_reactor

_log = Logger("txconsul.agent")


class TwistConfiguration:
    """
    Loads the configuration for the flags of C{twist txconsul}.

    @ivar configuration: what results from the flags and the files that they name.
    @ivar reread: a function that reads the configuration files again and returns the new configuration, for a reload.
    """

    def __init__(self, flags: AgentFlags) -> None:
        """
        Load and validate the configuration.

        @raise TxconsulError: the configuration is invalid.
        """
        self._flags = flags
        self.reread: Reread = partial(_load, flags, global_reactor())
        self.configuration = self.reread()

    def resolve_paths(self, directory: str) -> None:
        """
        Make the paths of configuration files, TLS files and the data directory absolute, because C{twistd} has changed
        the working directory for C{--rundir}. This replaces C{configuration}, and also C{reread}, so that a reload uses
        the same paths.

        Earlier releases of txconsul wrote some files of a relative data directory below the new working directory. If
        such files exist, the data directory stays relative, and a warning asks the operator to move them.

        @param directory: the original working directory, to which the paths are relative.
        """
        flags, configuration = (
            replace(self._flags, directory=directory),
            resolve_tls_paths(self.configuration, directory),
        )
        files = tuple(os.path.join(directory, path) for path in configuration.files)
        self.configuration = configuration = msgspec.structs.replace(configuration, files=files)
        flags = replace(flags, config_files=tuple(os.path.join(directory, path) for path in flags.config_files))
        # `data_dir` is the data directory seen from the original working directory, and `in_rundir` is the same setting
        # seen from the new one. They differ only for a relative path.
        data_dir, in_rundir = Path(directory, configuration.data_dir), Path(configuration.data_dir).resolve()
        if configuration.data_dir and data_dir.resolve() != in_rundir:
            if has_agent_files(in_rundir):
                text = "Because of --rundir, some files are in {other}. Stop the agent, and move them to {data_dir}"
                _log.warn(text, other=in_rundir, data_dir=data_dir)
            else:
                # With -config-expand, text such as ${env:NAME} in a value is replaced. The path must stay as it is.
                value = escape_references(str(data_dir)) if flags.config_expand else str(data_dir)
                # A reload reads the relative path again. One more -hcl flag overrides it with the absolute path.
                flags = replace(flags, hcl=(*flags.hcl, f"data_dir = {quote(value)}"))
                # `raw` holds the merged settings by their keys in the files, and must have the same path.
                raw = {**configuration.raw, "data_dir": str(data_dir)}
                self.configuration = msgspec.structs.replace(configuration, data_dir=str(data_dir), raw=raw)
        self._flags = flags
        self.reread = partial(_load, flags, global_reactor())

    def stay_on_loopback(self) -> None:
        """Replace C{configuration} and C{reread}, so that RPC and gossip listen only on loopback."""
        flags = replace(self._flags, values={**self._flags.values, **loopback_settings(self.configuration)})
        warning = choice_warning(self.configuration)

        def reread(received: Mapping[str, object] = {}) -> AgentConfiguration:
            loaded = _load(flags, global_reactor(), received)
            warnings = (*loaded.warnings, warning) if warning else loaded.warnings
            return msgspec.structs.replace(loaded, is_loopback_only=True, warnings=warnings)

        self.reread = reread
        self.configuration = reread()


def _load(flags: AgentFlags, reactor: Any, received: Mapping[str, object] = {}) -> AgentConfiguration:
    """
    Load and validate the configuration, with the defaults of C{twist}: there is a data directory, a lone server elects
    itself, and the web UI is served if HTTP listens only on loopback addresses.

    @param received: the settings that the servers have sent to this agent, if it gets its configuration from them
        (C{auto_config}). Files and flags override these settings.
    """
    defaults = {} if flags.dev else {"data_dir": default_data_dir()}
    configuration = _with_bootstrap(load_and_validate(flags, reactor, received, defaults=defaults))
    if configuration.ui.is_served or not _is_only_local(configuration):
        return configuration
    # Load again with the web UI on by default, so that a file or flag can still turn it off. The setting has two names:
    # `ui_config.enabled`, and the deprecated `ui`. The default uses `ui`, so that a user's false under either name
    # overrides it.
    ui = load(flags, defaults={**defaults, "ui": True}, received=received).ui
    return msgspec.structs.replace(configuration, ui=ui)


def _is_only_local(configuration: AgentConfiguration) -> bool:
    """Return whether HTTP and HTTPS listen only on loopback addresses, and no load balancer is in front of them."""
    return all(
        (ip := parse_ip(address.host)) is not None and ip.is_loopback and not address.is_proxied
        for address in (*configuration.http_addresses, *configuration.https_addresses)
    )


def _with_bootstrap(configuration: AgentConfiguration) -> AgentConfiguration:
    """
    Return the configuration with C{bootstrap} set if it describes a lone server, which then elects itself as the
    leader.

    The configuration is returned unchanged for a client agent, for a server that expects or joins other agents, and for
    a read replica (a server that does not vote). It is also unchanged in a secured cluster, where a server finds out
    from its credentials whether it is the first one.
    """
    joins_others = configuration.bootstrap_expect or configuration.retry_join or configuration.retry_join_wan
    if joins_others or configuration.is_secured or configuration.read_replica or not configuration.server:
        return configuration
    return msgspec.structs.replace(configuration, bootstrap=True)
