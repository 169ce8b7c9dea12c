"""The features of an agent. This is internal, and no interface for plugins."""

from zope.interface import Interface


class IFeature(Interface):
    """
    A part of txconsul that an agent's core does not need. L{txconsul.assembly.features.FEATURES} lists them.

    A feature has no state, since one object serves all agents of a process. Its settings, records, methods and routes
    are declared in the core, with all others.
    """

    def join(agent):
        """
        Make the feature's parts for one agent, and connect them. The core is complete, and has not started.

        @param agent: its L{AgentParts<txconsul.agent.lifecycle.parts.all_parts.AgentParts>}.
        """
