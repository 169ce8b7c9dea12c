"""A state machine with a history, and objects to write to it."""

from collections import deque
from io import BytesIO
from uuid import UUID

from tests.counting import at_most_lines
from txconsul.basics.steps import finish
from txconsul.records.acl.objects import ACLPolicy, ACLPolicyBatchSetRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.state.commands import encode_command
from txconsul.state.history.authors import LEADER, with_author
from txconsul.state.history.recorder import ChangeHistory
from txconsul.state.machine import StateMachine


class Recording:
    """A state machine with a history, whose log has one entry for each nanosecond. Its later work waits."""

    def __init__(self):
        self.errors, self.later, self.index = [], [], 0
        self.history = ChangeHistory(lambda index: (index, False), lambda: self.errors.append(None))
        self.machine = StateMachine(history=self.history)
        self.machine.later = lambda steps, seconds: self.later.append(steps)

    def apply(self, type_, record):
        self.index += 1
        self.machine.apply(self.index, with_author(encode_command(type_, record), LEADER), None)
        self.machine.applied(self.index)

    def write_policies(self, numbers):
        policies = [ACLPolicy(id=str(UUID(int=100 + number)), name=f"p{number}") for number in numbers]
        self.apply(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=tuple(policies)))

    def write_entry(self, fields):
        self.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert-unchecked", entry=entry_from(fields)))

    def snapshot(self):
        return BytesIO(b"".join(self.machine.freeze()))

    def restore(self, snapshot):
        deque(self.machine.restore(snapshot), maxlen=0)

    def rows(self):
        finish(self.history.catch_up())
        return [*self.history.rows.gaps.values(), *self.history.rows]


def intentions(count, **last):
    sources = [{"Name": f"source{number}", "Action": "allow"} for number in range(count)]
    return {"Kind": "service-intentions", "Name": "db", "Sources": [*sources, {"Name": "last", **last}]}


def api_keys(count):
    headers = [{"Name": "X-Api-Key", "Exact": f"hunter{number}"} for number in range(count)]
    return [{"Action": "allow", "HTTP": {"Header": [header]}} for header in headers]


def each_step(steps, lines):
    """Run some work, and fail if a step takes more lines."""
    for _ in iter(int, 1):
        with at_most_lines(lines):
            if next(steps, steps) is steps:
                return
