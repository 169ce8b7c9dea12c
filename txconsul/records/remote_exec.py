"""
The messages of C{consul exec}, which runs commands on agents: the event and the job.

Both are JSON: the event is a user event's payload, the job is a key's value.

Source: Consul's documentation of C{consul exec}.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Duration, Record

#: The event's name. Agents do not list these events.
COMMAND_EVENT = "_rexec"
#: The key of the job, below C{PREFIX/SESSION/}.
JOB = "job"
#: Keys below C{PREFIX/SESSION/NODE/}: the acknowledgement, numbered pieces of output, and the exit code.
ACK, OUTPUT, EXIT = "ack", "out", "exit"

#: How long the command and the agents repeat a request that fails, as in an election, and the pause before each try.
OUTAGE_SECONDS, RETRY_SECONDS = 30.0, 1.0
#: How long the command waits for an agent's overdue output. Then it ends its session.
OVERDUE_SECONDS = 15.0


class CommandEvent(Record, frozen=True):
    """
    Where the job and its results are stored.

    @ivar prefix: of the keys.
    @ivar session: holds the locks of all keys, which are deleted with it.
    """

    prefix: str = ""
    session: str = ""


class CommandSpec(Record, frozen=True):
    """
    The job: exactly one of a command line for a shell, a program with its arguments, and a script.

    @ivar wait: an agent without output sends a sign of life after this time.
    """

    command: Annotated[str, OMIT_JSON] = ""
    args: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    script: Annotated[bytes | None, OMIT_JSON] = None
    wait: Duration = 0
