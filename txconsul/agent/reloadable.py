"""How a part of the agent takes part in a reload of the configuration."""

from __future__ import annotations

from collections.abc import Callable

from txconsul.configuration.agent_configuration import AgentConfiguration

#: Makes a prepared change. Only the first change may raise L{TxconsulError}. A long one returns a generator of its
#: steps.
Change = Callable[[], object]
#: Prepares a L{Change} for a configuration. It raises L{TxconsulError} if the configuration cannot be used. It
#: runs in a thread, and must not change anything.
Part = Callable[[AgentConfiguration], Change]


def at_once(change: Callable[[AgentConfiguration], object]) -> Part:
    """Return a reloadable part that has nothing to prepare, and only calls C{change}."""
    return lambda configuration: lambda: change(configuration)
