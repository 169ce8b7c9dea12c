"""
What an agent takes from its surroundings, except network and disk: randomness, the time of day, and its process.

All of it is passed in, so a simulated agent does the same in each run with the same seed.
"""

from __future__ import annotations

import gc
import os
import socket
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from random import Random, SystemRandom
from typing import Literal
from uuid import UUID

from twisted.internet.defer import Deferred

from txconsul.agent.memory.full_collection import Garbage, collect_by_type
from txconsul.agent.memory.garbage_collector import GarbageCollector, configure_collector
from txconsul.agent.pools.dns_over_tcp import Nameserver, system_nameserver
from txconsul.agent.pools.tags import BUILD
from txconsul.language.duration import SECOND
from txconsul.records.raft.status import ProcessLimits
from txconsul.system.control_groups import process_limits
from txconsul.system.process.own_process import notify, raise_file_limit
from txconsul.system.processes import usable_file_limit


@dataclass(frozen=True)
class Environment:
    """
    @ivar random: the source of all randomness. It must be a C{SystemRandom} where secrets depend on it.
    @ivar wall_ns: the time of day, in nanoseconds since 1970. It may jump.
    @ivar hostname: the name of the machine.
    @ivar begin: prepares the process for the agent, and returns its limit of open files.
    @ivar notify: reports the state of the process, such as C{READY=1}, to systemd.
    @ivar nameserver: the DNS server that finds agents to join, asked over TCP before the network is set up; None for
        none.
    @ivar busy_seconds: the CPU time of the reactor's thread. That of a simulated process does not pass.
    @ivar cpu_seconds: the same for all threads.
    @ivar limits: returns the limits of CPU time and memory.
    @ivar memory_blocks: counts those of Python, which takes milliseconds in a large process. A simulated one has none.
    @ivar environment: the environment variables, such as those of HTTP proxies.
    @ivar collector_callbacks: called by the garbage collector, like C{gc.callbacks}. A simulated process has its own
        list.
    @ivar wrote: called with the number of rows that the state store wrote; see L{GarbageCollector}.
    @ivar collect_garbage: makes a full collection; None if the process does not belong to the agent.
    @ivar ping: sends a ping in a simulated network; None for ICMP sockets.
    @ivar build: the versions of Consul and txconsul that the agent announces to the others.
    """

    random: Random
    wall_ns: Callable[[], int]
    hostname: str
    begin: Callable[[], int]
    notify: Callable[[str], object]
    nameserver: Callable[[], Nameserver | None] = lambda: None
    collector_callbacks: list[Callable[[Literal["start", "stop"], dict[str, int]], object]] = field(
        default_factory=list
    )
    wrote: Callable[[int], object] = lambda rows: None
    environment: Mapping[str, str] = field(default_factory=dict)
    busy_seconds: Callable[[], float] = lambda: 0.0
    cpu_seconds: Callable[[], float] = lambda: 0.0
    limits: Callable[[], ProcessLimits] = ProcessLimits
    memory_blocks: Callable[[], int] = lambda: 0
    ping: Callable[[str], Deferred[None]] | None = None
    build: str = BUILD
    collect_garbage: Callable[[], Garbage] | None = None

    def now_utc(self) -> float:
        """The time of day, in seconds since 1970."""
        return self.wall_ns() / SECOND

    def fork_random(self) -> Random:
        """A random generator for one part, not affected by other parts. Not for secrets."""
        return Random(self.random.getrandbits(64))

    def new_id(self) -> str:
        """A random UUID."""
        return str(UUID(bytes=self.random.randbytes(16), version=4))


def shared_process() -> Environment:
    """The environment of the present process, if that belongs to an application: nothing of it is changed."""
    return Environment(
        SystemRandom(),
        time.time_ns,
        socket.gethostname(),
        begin=usable_file_limit,
        notify=lambda state: None,
        nameserver=system_nameserver,
        environment=os.environ,
        busy_seconds=time.thread_time,
        cpu_seconds=time.process_time,
        limits=process_limits,
        memory_blocks=sys.getallocatedblocks,
    )


def this_process() -> Environment:
    """The environment of the present process, if that belongs to the agent."""
    freezer = GarbageCollector()

    def begin() -> int:
        configure_collector(freezer)
        return raise_file_limit()

    return replace(
        shared_process(),
        begin=begin,
        notify=notify,
        collector_callbacks=gc.callbacks,
        wrote=freezer.wrote,
        collect_garbage=collect_by_type,
    )
