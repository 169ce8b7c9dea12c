"""Rules about agents that have work, but do not run. Their disks and links only seem to be slow."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.wording import format_size, is_timeout
from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import AGENT, SERVERS, WARNING, AgentReport, Examination, Finding, SilentServer
from txconsul.records.raft.status import ProcessLimits

#: Work for a disk passes between threads, so it may wait for the CPU so many times.
_WAITS = 4


def _agents(examination: Examination) -> list[AgentReport | SilentServer]:
    return [*examination.reports, *examination.silent]


def without_cpu_waits(examination: Examination) -> Examination:
    """Return an examination in which the time that agents have waited for a CPU counts against no disk and no link."""
    lacking_cpu = {agent.node for agent in _agents(examination) if agent.shortage}

    def correct(report: AgentReport) -> AgentReport:
        def is_judged(node: str) -> bool:
            return lacking_cpu.isdisjoint((report.node, node))

        cpu_wait = _WAITS * report.shortage.longest_wait if report.shortage else 0
        return replace(
            report,
            sync_time=max(report.sync_time - cpu_wait, 0),
            unfinished=tuple([work for work in report.unfinished if work.age > 2 * cpu_wait]),
            links=tuple([link for link in report.links if is_judged("" if link.datacenter else link.node)]),
            closed=tuple([port for port in report.closed if is_judged(port.node) or not is_timeout(port.error)]),
            unanswered={node: pings for node, pings in report.unanswered.items() if is_judged(node)},
        )

    return replace(examination, reports=tuple(map(correct, examination.reports))) if lacking_cpu else examination


def check_cpu(examination: Examination) -> Iterator[Finding]:
    """Yield a finding for each agent that lacks CPU time."""
    for agent in _agents(examination):
        if (shortage := agent.shortage) is None:
            continue
        title = f"{agent.node} lacks CPU time"
        limits = agent.limits if isinstance(agent, AgentReport) else None
        yield Finding(
            problem="lack-of-cpu",
            title=title,
            cause=f"{title}: its work waits, but it got only {shortage.percent} % of a core, and repeatedly did not run"
            f" for up to {1000 * shortage.longest_wait // SECOND} ms.{_describe(limits) if limits else ''}",
            action=f"Raise the CPU limit of {agent.node}, or stop what else uses its machine. Check whether the machine"
            " swaps, or has used up its CPU credits. Then ask again: its links cannot be measured until then.",
            severity=WARNING,
            area=SERVERS if agent.address else AGENT,
            subject=agent.node,
            nodes=(agent.node,),
            breaks=(conditions.cpu(agent.node), conditions.follows(agent.node)),
        )


def _describe(limits: ProcessLimits) -> str:
    text = (
        f" The system has throttled it at its limit of {limits.millicores / 1000:g} CPUs." if limits.millicores else ""
    )
    if limits.memory_max:
        used, most = format_size(limits.memory_used), format_size(limits.memory_max)
        text += f" Its memory limit is {most}, of which {used} are in use, including cached files."
    return text
