"""Says what an admitted agent does with an invitation that is still given."""

from __future__ import annotations

from twisted.logger import Logger

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.environment import Environment
from txconsul.agent.secure.agent_file import CannotSetUp
from txconsul.agent.secure.given_invitation import is_of_own_cluster, read_invitation
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.records.operator.client_problems import FOREIGN_INVITATION
from txconsul.remedies import membership
from txconsul.storage.disk_thread import Worker

_log = Logger("txconsul.agent")


async def report_unused_invitation(
    secured: SecuredAgent,
    configuration: AgentConfiguration,
    environment: Environment,
    worker: Worker,
    warnings: AgentWarnings,
) -> None:
    """
    Log that this agent ignores the invitation that it was started with, because it already belongs to a secured
    cluster.

    If the invitation is for another cluster, add a warning to C{warnings} instead.

    @param worker: the thread in which the invitation's file is read.
    """
    try:
        invitation = await worker.run(read_invitation, configuration, environment.environment)
    except CannotSetUp as error:
        _log.warn("{error}. This agent is admitted already, and needs no invitation", error=error)
        return
    if invitation is None:
        return
    if is_of_own_cluster(invitation, secured.file):
        _log.info("The invitation is not used, since this agent is admitted already")
        return
    warnings.add(
        FOREIGN_INVITATION,
        "The invitation is from another cluster or datacenter, and is not used: this agent stays in the one of its data"
        f" directory {configuration.data_dir}. {membership.move_agent(is_secured=True)} Otherwise leave out"
        " the invitation",
    )

    def compare_again() -> None:
        """The agent may have been off while its cluster got the root that the invitation names."""
        if is_of_own_cluster(invitation, secured.file):
            warnings.remove(FOREIGN_INVITATION)

    secured.listen(compare_again)
