"""The part that runs checks of nodes without an agent, while the configuration enables it."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace
from twisted.application.service import Service

from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.reloadable import Change
from txconsul.agent.tokens.default_token import WatchableCaller
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.external_checks import ExternalChecksSection
from txconsul.system.scheduling.timers import ReportingMultiService


class ExternalCheckParts(ReportingMultiService):
    """Has the agent's share of these checks, or no service. It has no parent yet: it needs the servers."""

    def __init__(self, basic: BasicParts, door: WatchableCaller) -> None:
        super().__init__()
        self._basic = basic
        self._door = door
        self._settings: object = None
        self.prepare(basic.configuration)()

    def prepare(self, configuration: AgentConfiguration) -> Change:
        """Return a function that applies a reload. @raise TLSUnusable: the file of authorities is invalid."""
        section = configuration.external_checks
        values = [getattr(section, name) for name in ExternalChecksSection.__struct_fields__]
        settings = (values, configuration.discard_check_output)
        if settings == self._settings and not section.ca_file:
            return lambda: None
        share = None
        if section.enabled:
            from txconsul.features.external_checks.share import ExternalCheckShare

            basic = self._basic
            configuration = replace(  # all other settings, such as the node's name, need a restart
                basic.configuration, external_checks=section, discard_check_output=configuration.discard_check_output
            )
            share = ExternalCheckShare(
                configuration, self._door, basic.tokens, basic.network, basic.environment, basic.rng, basic.servers_back
            )
        return partial(self._replace, settings, share)

    def _replace(self, settings: object, share: Service | None) -> None:
        self._settings = settings
        for service in [*self]:
            self.removeService(service)
        if share is not None:
            self.addService(share)
