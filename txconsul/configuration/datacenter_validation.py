"""
Validates the settings that depend on the names of the agent's datacenter and of the primary one.

A secured agent may learn these names only from its invitation or its data directory. No setting is judged against the
default of such a name.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.host.info import HostInfo
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.mesh_validation import ca_problem
from txconsul.configuration.sections.kv_replication import replications_of
from txconsul.configuration.secured import is_invited, is_set_up
from txconsul.errors import InvalidRequest

#: The first labels of DNS queries.
_QUERY_LABELS = ("service", "connect", "node", "query", "addr")


class DatacenterNames(NamedTuple):
    """The names of an agent's datacenter and of the primary one. A name that is not known yet is empty."""

    own: str = ""
    primary: str = ""

    @property
    def is_primary(self) -> bool | None:
        """Whether both are the same; None if that is not known."""
        return self.own == self.primary if self.own and self.primary else None

    def overridden_by(self, configuration: AgentConfiguration) -> DatacenterNames:
        """Return these names, but with those that a file, a flag or the agent's credentials have set."""
        origins = configuration.origins
        return DatacenterNames(
            configuration.datacenter if "datacenter" in origins else self.own,
            configuration.primary_datacenter if "primary_datacenter" in origins else self.primary,
        )


def known_names(configuration: AgentConfiguration, values: MergedValues, host: HostInfo) -> DatacenterNames:
    """Return the names in a configuration, without defaults that an invitation or the data directory will replace."""
    if configuration.is_secured and (is_invited(values, host) or is_set_up(configuration.data_dir, host)):
        return DatacenterNames().overridden_by(configuration)
    return DatacenterNames(configuration.datacenter, configuration.primary_datacenter)


def validate_with_learned_names(configuration: AgentConfiguration, names: DatacenterNames) -> list[str]:
    """
    Validate a loaded configuration with the names in an invitation or a data directory, and return new warnings.

    @raise ConfigurationError: for the first invalid setting.
    """
    values = MergedValues({}, dict(configuration.origins))
    validate_for_datacenter(configuration, values, names.overridden_by(configuration))
    return [warning for warning in values.warnings if warning not in configuration.warnings]


def validate_for_datacenter(configuration: AgentConfiguration, values: MergedValues, names: DatacenterNames) -> None:
    """
    Refuse what is wrong whatever the unknown names are.

    @param values: collects the warnings.
    @raise ConfigurationError: for the first invalid setting.
    """
    labels = [*_QUERY_LABELS, *filter(None, [names.own])]
    values.refuse_if(
        configuration.alt_domain.startswith(tuple(f"{label}." for label in labels)),
        f"alt_domain cannot start with {{{','.join(labels)}}}",
        "alt_domain",
    )
    values.refuse_if(
        configuration.primary_gateways and names.is_primary,
        "'primary_gateways' should only be configured in a secondary datacenter",
        "primary_gateways",
    )
    values.warn_if(
        configuration.dial_out and names.is_primary,
        "dial_out is set in the primary datacenter, so no new datacenter and none that dials out can reach it",
    )
    try:
        replications_of(configuration.kv_replication, names.own)
    except InvalidRequest as error:
        raise values.refusal(str(error), "kv_replication") from None
    if configuration.connect.ca_provider:
        roles = (True, False) if names.is_primary is None else (names.is_primary,)
        problems = [_ca_problem(configuration, is_primary) for is_primary in roles]
        values.refuse_if(all(problems), problems[-1], "connect.ca_provider", "connect.ca_config")
    values.warn_if(
        configuration.config_entries and names.is_primary is False,
        "config_entries.bootstrap has no effect outside the primary datacenter",
    )


def _ca_problem(configuration: AgentConfiguration, is_primary: bool) -> str:
    connect, plugins = configuration.connect, configuration.plugins
    return ca_problem(connect.ca_provider, connect.ca_config, is_primary, plugins, is_server=configuration.server)
