"""Adds the observation of calls to an agent."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from zope.interface import implementer

from txconsul.agent.lifecycle.parts.all_parts import AgentParts
from txconsul.features.calls.delivery import deliver
from txconsul.features.calls.programs import ProgramCalls
from txconsul.features.calls.sender import CallSender
from txconsul.interfaces.features import IFeature
lazy from txconsul.features.calls.record import CallRecord

#: The name of the sender among the agent's services.
_SENDER = "call sender"


@implementer(IFeature)
class CallObservation:
    """The record of who calls whom in the mesh."""

    def join(self, agent: AgentParts) -> None:
        """Report the calls of the agent's instances. At a server, also keep the record while it leads."""
        basic, routing, context, server = (
            agent.basic,
            agent.cluster.routing,
            agent.requests.context,
            agent.requests.server,
        )
        configuration = basic.configuration
        sender = CallSender(
            basic.clock,
            context.rng,
            partial(deliver, context, routing.router, routing.forwarder, lambda: basic.tokens.agent),
            denies=configuration.effective_intention_policy == "deny",
        )
        sender.setName(_SENDER)
        sender.setServiceParent(basic.parent)
        agent.cluster.pools.listen(sender.on_event)
        programs = ProgramCalls(sender, agent.local.registrations)
        context.agent = replace(context.agent, program_reported=programs.reported, call_authorized=programs.authorized)
        if server is not None and configuration.connect.enabled:
            server.context.calls = record = CallRecord(server.context)
            record.setServiceParent(server.duties)


def sender_of(agent: AgentParts) -> CallSender:
    """Return what reports an agent's calls, for another feature that sees some."""
    sender: CallSender = agent.basic.parent.getServiceNamed(_SENDER)
    return sender
