"""The background jobs of an agent in memory."""

from txconsul.records.operator.jobs import JobStatus
from txconsul.testing import MemoryAgent


def statuses(agent: MemoryAgent) -> dict[tuple[str, str], JobStatus]:
    """The jobs of an agent, by name and subject."""
    assert agent.agent is not None
    return {(job.name, job.subject): job for job in agent.agent.job_registry.statuses()}
