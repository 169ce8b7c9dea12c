"""The part that runs checks of nodes without an agent, while the configuration enables it."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace
from twisted.application.service import Service
from zope.interface import implementer

from txconsul.agent.lifecycle.parts.all_parts import AgentParts
from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.reloadable import Change
from txconsul.agent.tokens.default_token import WatchableCaller
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.external_checks import ExternalChecksSection
from txconsul.interfaces.features import IFeature
from txconsul.system.scheduling.timers import ReportingMultiService


@implementer(IFeature)
class ExternalChecks:
    """The checks of nodes without an agent."""

    def join(self, agent: AgentParts) -> None:
        """Run the agent's share of the checks while it has servers."""
        parts = ExternalCheckParts(agent.basic, agent.requests.door)
        agent.with_servers.append(parts)
        agent.reloadable.append(parts.prepare)


class ExternalCheckParts(ReportingMultiService):
    """Has the agent's share of these checks, or no service."""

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
