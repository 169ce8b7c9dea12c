"""
Which agent runs each check of a node without an agent. Only the leader has this, in its memory.

Each check ranks the agents whose tokens may write it by a hash of both names (rendezvous hashing). So an agent that
comes or goes moves only its own share, and a new leader makes the same shares. The first agent gets the check. If it
refuses the check's address, the next one gets it too. The first keeps it, to notice when the address changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import islice
from typing import NamedTuple

from msgspec import msgpack

from txconsul.basics.steps import Steps
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.records.catalog.external_checks import (
    EXTERNAL_NODE,
    LEASE_SECONDS,
    PAGE_ROWS,
    POLL_SECONDS,
    AssignedCheck,
    ShareReply,
    ShareRequest,
    external_type,
    has_flag,
)
from txconsul.records.catalog.nodes import Node
from txconsul.records.health import CRITICAL, HealthCheck
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnOp, TxnRequest
from txconsul.state.catalog.external_nodes import checks_of_node, has_agent, is_esm_registered, leftover_probe
from txconsul.state.schema.tables import Pair, Tables
from txconsul.state.store import Store

#: The most agents that share the checks.
AGENTS_MAX = 64
#: After the first agent has asked, the others have so many seconds to ask before any check is assigned.
_GATHER_SECONDS = 2 * POLL_SECONDS
#: A reply ends with the check that exceeds this size.
_PAGE_BYTES = 1 << 18
#: One request of an agent leads to the removal of at most so many leftover probes.
_REMOVALS_MAX = 32

#: C{(verb, resource, name)}: whether a token has this permission.
May = Callable[[str, str, str], bool]


class _Row(NamedTuple):
    node: Node
    check: HealthCheck
    service_index: int


class _Assignment(NamedTuple):
    row: _Row
    is_refused: bool
    is_last: bool


@dataclass
class _Checker:
    """
    An agent with the setting.

    @ivar permissions: another object when those of its token have changed.
    @ivar unsent: the checks that were added to its share, changed or removed since the last reply.
    """

    name: str
    may: May
    permissions: object
    asked_at: float
    sequence: int = 0
    share: dict[Pair, _Assignment] = field(default_factory=dict)
    unsent: dict[Pair, None] = field(default_factory=dict)
    permitted: set[Pair] = field(default_factory=set)
    refused: set[Pair] = field(default_factory=set)

    def may_write(self, check: HealthCheck) -> bool:
        return self.may("read" if check.service_id else "write", "node", check.node) and (
            not check.service_name or self.may("write", "service", check.service_name)
        )

    def rank(self, key: Pair) -> bytes:
        return blake2b(repr((self.name, key)).encode(), digest_size=8).digest()

    def assign(self, key: Pair, assignment: _Assignment | None) -> None:
        if self.share.get(key) == assignment:
            return
        self.unsent[key] = None
        if assignment is None:
            del self.share[key]
            self.refused.discard(key)
        else:
            self.share[key] = assignment


class CheckAssignments:
    """
    The shares of all agents. Times are monotonic seconds.

    @ivar is_removing: the transactions of L{probe_removals} are being committed.
    """

    def __init__(self) -> None:
        self.is_removing = False
        self._checkers: dict[str, _Checker] = {}
        self._rows: dict[Pair, _Row] = {}
        #: The names of the nodes that had a leftover probe at the last reading.
        self._leftovers: deque[str] = deque()
        #: The checks that must be assigned again.
        self._outdated: dict[Pair, None] = {}
        #: The catalog's index at the last reading, and whether consul-esm was registered.
        self._read = (0, False)
        self._read_at = self._gathers_until = 0.0
        self._is_updating = False

    def take(self, request: ShareRequest, may: May, permissions: object, now: float) -> None:
        """
        Note that an agent is alive, and what it refuses.

        @raise InvalidRequest: there are too many agents, or too many refusals in the request.
        """
        if len(request.refused) + len(request.accepted) > PAGE_ROWS:
            raise InvalidRequest(f"a request can report at most {PAGE_ROWS} checks")
        self._expire(now)
        checker = self._checkers.get(request.node)
        if checker is None:
            if len(self._checkers) >= AGENTS_MAX:
                raise InvalidRequest(f"at most {AGENTS_MAX} agents of a datacenter can have external_checks.enabled")
            if not self._checkers:
                self._gathers_until = now + _GATHER_SECONDS
            checker = self._checkers[request.node] = _Checker(request.node, may, object(), now)
        if checker.permissions is not permissions:
            self._outdated |= dict.fromkeys(self._rows)
        checker.may, checker.permissions, checker.asked_at = may, permissions, now
        if not request.sequence or request.sequence != checker.sequence:
            checker.sequence, checker.unsent = 0, dict.fromkeys(checker.share)
        checker.refused.update(key for key in request.refused if key in checker.share)
        checker.refused.difference_update(request.accepted)
        self._outdated |= {key: None for key in (*request.refused, *request.accepted) if key in checker.share}

    def _expire(self, now: float) -> None:
        for name in [name for name, checker in self._checkers.items() if now - checker.asked_at > LEASE_SECONDS]:
            del self._checkers[name]
            self._outdated |= dict.fromkeys(self._rows)

    def update(self, store: Store, now: float) -> Steps[None]:
        """Bring the shares up to date, unless another request is doing that."""
        self._expire(now)
        if self._is_updating or now < self._gathers_until:
            return
        self._is_updating = True
        try:
            state = (store.catalog.everything_index(), is_esm_registered(store.tables))
            if state != self._read and now >= self._read_at + POLL_SECONDS / 2:
                yield from self._read_catalog(store, stands_back=state[1])
                self._read, self._read_at = state, now
            while self._outdated:
                self._assign(self._outdated.popitem()[0])
                yield
        finally:
            self._is_updating = False

    def _read_catalog(self, store: Store, stands_back: bool) -> Steps[None]:
        tables, rows, leftovers = store.tables, {}, []
        for name, node in [] if stands_back else [*tables.nodes.rows.items()]:
            if not has_flag(node, EXTERNAL_NODE) or has_agent(tables, name):
                continue
            if leftover_probe(tables, name) is not None:
                leftovers.append(name)
            for key, check in checks_of_node(tables, name, node).items():
                service = store.catalog.service(name, check.service_id)
                row = _Row(node, check, 0 if service is None else service.modify_index)
                if row == self._rows.get(key):
                    rows[key] = row
                elif external_type(node, check):
                    rows[key], self._outdated[key] = row, None
                yield
        self._outdated |= {key: None for key in self._rows if key not in rows}
        self._rows, self._leftovers = rows, deque(leftovers)

    def _assign(self, key: Pair) -> None:
        row, permitted = self._rows.get(key), []
        for checker in self._checkers.values():
            if row is not None and checker.may_write(row.check):
                checker.permitted.add(key)
                permitted.append(checker)
            else:
                checker.permitted.discard(key)
                checker.assign(key, None)
        if row is None:
            return
        is_taken = False
        for position, checker in enumerate(sorted(permitted, key=lambda checker: checker.rank(key)), 1):
            is_refused = key in checker.refused
            checker.assign(key, None if is_taken else _Assignment(row, is_refused, position == len(permitted)))
            is_taken = is_taken or not is_refused

    def reply(self, store: Store, node: str, now: float) -> ShareReply:
        """The next changes of an agent's share. C{now} is monotonic."""
        checker = self._checkers.get(node)
        if checker is None:
            raise InvalidRequest("the agent has lost its share while the request was waiting")
        changed, removed, size = [], [], 0
        for key in [*islice(checker.unsent, PAGE_ROWS)]:
            del checker.unsent[key]
            if key not in checker.share:
                removed.append(key)
                continue
            changed.append(_record(store, key, checker.share[key], now))
            size += len(msgpack.encode(changed[-1]))
            if size > _PAGE_BYTES:
                break
        checker.sequence += 1
        is_current = self._is_current()
        return ShareReply(
            sequence=checker.sequence,
            changed=tuple(changed),
            removed=tuple(removed),
            is_complete=is_current and not checker.unsent,
            stands_back=self._read[1],
            lacks_permission=is_current and bool(self._rows) and not checker.permitted,
        )

    def _is_current(self) -> bool:
        return self._read[0] > 0 and not self._outdated

    def probe_removals(self, tables: Tables, agent: str) -> list[TxnRequest]:
        """
        Return transactions that delete some of the leftover probes that an agent's token may write. Each fails if its
        node has changed meanwhile. A probe stays while a session depends on it, since the deletion would end that.
        """
        if not self._leftovers or self.is_removing or is_esm_registered(tables):
            return []
        names, removals = [*islice(self._leftovers, _REMOVALS_MAX)], []
        self._leftovers.rotate(-len(names))
        for name in names:
            check = leftover_probe(tables, name)
            if check is None or (name, check.check_id.lower()) in tables.sessions_by_check:
                continue
            if self._checkers[agent].may_write(check):
                unchanged = TxnOp(node=TxnNodeOp(verb="cas", node=tables.nodes.rows[name]))
                removals.append(TxnRequest(ops=(unchanged, TxnOp(check=TxnCheckOp(verb="delete-cas", check=check)))))
        return removals

    def are_results(self, agent: str, ops: Sequence[TxnOp]) -> bool:
        """Return whether operations change only checks in an agent's share, and their nodes and services."""
        checker = self._checkers.get(agent)
        keys = {(op.check.check.node.lower(), op.check.check.check_id.lower()) for op in ops if op.check is not None}
        if checker is None or not keys or not keys <= checker.share.keys():
            return False
        nodes = {node for node, _ in keys}
        return all(_node_of(op).lower() in nodes for op in ops)

    @property
    def has_agents(self) -> bool:
        """Whether an agent with the setting was alive at the last update."""
        return bool(self._checkers)

    def why_not_run(self, key: Pair) -> str:
        """Why none of the agents runs a check; empty if one does, or if that is not decided yet."""
        if key not in self._rows or key in self._outdated:
            return ""
        permitted = [checker for checker in self._checkers.values() if key in checker.permitted]
        if not permitted:
            return "no agent with external_checks has a token that may write it"
        if all(key in checker.refused for checker in permitted):
            return "each agent with external_checks that may write it refuses it"
        return ""


def _node_of(op: TxnOp) -> str:
    """Return the name of the node that an operation concerns; empty for one on a key or session."""
    if op.kv is not None:
        return ""
    if op.node is not None:
        return op.node.node.node
    if op.service is not None:
        return op.service.node
    return "" if op.check is None else op.check.check.node


def _record(store: Store, key: Pair, assignment: _Assignment, now: float) -> AssignedCheck:
    node, check, service_index = assignment.row
    seconds = store.failure_times.observed_seconds(key, now) if check.status == CRITICAL else 0.0
    return AssignedCheck(
        node=node,
        check=check,
        service_index=service_index,
        critical_for=int(seconds * SECOND),
        is_refused=assignment.is_refused,
        is_last=assignment.is_last,
    )
