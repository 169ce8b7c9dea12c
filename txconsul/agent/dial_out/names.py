"""
Decides which process may use the name of a server that dials out. No I/O.

A copy of a server's disk has its name and its certificate, but writes that reach the copy are lost to the site.

Source: docs/internals/dial-out.md.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import takewhile

from txconsul.agent.dial_out.messages import ControlHeartbeat, Hello, LogEntry, LogQuestion, Standing
from txconsul.agent.dial_out.targets import LinkTarget

#: The most names that are remembered, and the most other runs for each.
NAMES_MAX = 4096
RUNS_MAX = 8


class NameVerdict(Enum):
    """What happens to a process that has said hello."""

    #: It gets the name. A connection that has the name is aborted.
    ACCEPT = auto()
    #: It gets the name back, and the process that had it meanwhile is a copy.
    RETURN = auto()
    #: Another process is connected, but may have ended without a word.
    WAIT = auto()
    #: Another process has the name.
    COPY = auto()


@dataclass
class _Holder:
    """
    The process that was last accepted with a name.

    @ivar entry: the newest entry that it has reported as applied.
    @ivar earlier_runs: those that had the name before it, the latest last.
    @ivar rivals: the runs that have said hello while it was connected, and whether it has sent a heartbeat since.
    @ivar is_first: whether this server has never accepted it before, and knows of no earlier run.
    """

    run: str
    disk: str
    entry: LogEntry | None
    earlier_runs: list[str]
    rivals: dict[str, bool] = field(default_factory=dict)
    is_first: bool = False
    is_connected: bool = True
    went_silent: bool = False


class ServerNames:
    """What one open server knows about the names of the servers that dial it."""

    def __init__(self) -> None:
        #: None for a name that an operator has released. The name that was accepted last is last.
        self._holders: dict[LinkTarget, _Holder | None] = {}

    def judge(self, hello: Hello, has_entry: bool | None = None) -> NameVerdict | LogQuestion:
        """
        Decide about a process, or return the question that it must answer first. An accepted one becomes the holder.

        @param has_entry: its answer to that question.
        """
        name = LinkTarget(hello.datacenter, hello.node)
        holder = self._holders.get(name)
        is_unknown = name not in self._holders
        if holder is not None:
            verdict = _judge(holder, hello, has_entry)
        elif is_unknown and hello.standing is Standing.COPY and not hello.is_connected:
            verdict = NameVerdict.COPY  # a restart of this server must not let a known copy in
        else:
            verdict = NameVerdict.ACCEPT
        if verdict in (NameVerdict.ACCEPT, NameVerdict.RETURN):
            successor = _successor(holder, hello, is_returning=verdict is NameVerdict.RETURN)
            successor.is_first |= is_unknown and hello.standing is not Standing.ACCEPTED
            self._remember(name, successor)
        return verdict

    def on_heartbeat(self, name: LinkTarget, heartbeat: ControlHeartbeat) -> None:
        """The holder of a name has sent a heartbeat."""
        if (holder := self._holders.get(name)) is not None:
            holder.entry = heartbeat.entry or holder.entry
            holder.disk = heartbeat.disk or holder.disk
            holder.rivals = dict.fromkeys(holder.rivals, True)

    def on_ended(self, name: LinkTarget, *, is_silent: bool) -> None:
        """The connection of a name's holder has ended."""
        if (holder := self._holders.get(name)) is not None:
            holder.is_connected = False
            holder.went_silent = is_silent

    def release(self, name: LinkTarget) -> None:
        """Give a name to the next process that dials with it, unless its holder is connected."""
        holder = self._holders.get(name)
        if holder is None or not holder.is_connected:
            self._remember(name, None)

    def _remember(self, name: LinkTarget, holder: _Holder | None) -> None:
        self._holders.pop(name, None)
        if len(self._holders) >= NAMES_MAX:
            unused = (other for other, one in self._holders.items() if one is None or not one.is_connected)
            del self._holders[next(unused, next(iter(self._holders)))]
        self._holders[name] = holder


def _judge(holder: _Holder, hello: Hello, has_entry: bool | None) -> NameVerdict | LogQuestion:
    if hello.run == holder.run:
        return NameVerdict.ACCEPT
    if hello.run in holder.earlier_runs or (holder.is_first and hello.standing is Standing.ACCEPTED):
        return NameVerdict.RETURN  # it has not ended, so its successor was no restart
    is_known_copy = hello.standing is Standing.COPY
    if holder.is_connected:
        both_run = holder.rivals.setdefault(hello.run, False)
        if len(holder.rivals) > RUNS_MAX:
            del holder.rivals[next(iter(holder.rivals))]
        return NameVerdict.COPY if both_run or is_known_copy else NameVerdict.WAIT
    if hello.disk != holder.disk or holder.entry is None or not (holder.went_silent or is_known_copy):
        return NameVerdict.ACCEPT
    if has_entry is None:
        return LogQuestion(holder.entry)
    return NameVerdict.ACCEPT if has_entry else NameVerdict.COPY


def _successor(holder: _Holder | None, hello: Hello, *, is_returning: bool) -> _Holder:
    if holder is None:
        return _Holder(hello.run, hello.disk, None, [])
    if hello.run == holder.run:
        return _Holder(hello.run, hello.disk, holder.entry, holder.earlier_runs, is_first=holder.is_first)
    if is_returning:
        return _Holder(hello.run, hello.disk, None, [*takewhile(lambda run: run != hello.run, holder.earlier_runs)])
    return _Holder(hello.run, hello.disk, None, [*holder.earlier_runs, holder.run][-RUNS_MAX:])
