"""
Sessions, which belong to a node and end by request or when a check fails.

A session is invalidated when it is destroyed, when its node or one of its checks is deregistered, and when one of its
checks becomes critical. Its keys are then released or deleted, according to its behavior, with a lock delay for each.
Prepared queries bound to it are deleted.

Source: Consul's documentation of sessions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.records.health import CRITICAL, PASSING, HealthCheck
from txconsul.records.kv.sessions import LOCK_DELAY_MAX, Session, session_check_ids
from txconsul.state.kv.keys import KVStore
from txconsul.state.prepared_queries import PreparedQueries
from txconsul.state.schema.names import SESSION_CHECK
from txconsul.state.schema.tables import NAMELESS_CHECK, Pair, Tables

#: The behaviors for a session's keys.
RELEASE = "release"
DELETE = "delete"

Found = list[Session]


class SessionStore:
    """
    Reads and writes sessions.

    @ivar write_check: set by the catalog, because sessions and checks change each other. If the check is critical, it
        yields the check's key, so that the sessions of the check end before it is written.
    """

    write_check: Callable[[int, HealthCheck], Iterator[Pair]]

    def __init__(self, tables: Tables, kv: KVStore, prepared_queries: PreparedQueries) -> None:
        self._tables = tables
        self._kv = kv
        self._prepared_queries = prepared_queries

    # ---- reading ----

    @property
    def index(self) -> int:
        """The index of the sessions; never 0."""
        return self._tables.index("sessions") or 1

    def get(self, id: str) -> tuple[int, Session | None]:
        """@return: C{(index, session)}."""
        return self.index, self._tables.sessions.rows.get(id.lower())

    def list(self) -> tuple[int, Found]:
        """@return: C{(index, sessions)}: all, sorted by id."""
        rows = self._tables.sessions.rows
        return self.index, [rows[id] for id in sorted(rows)]

    def of_node(self, node: str) -> tuple[int, Found]:
        """@return: C{(index, sessions)}: those of one node."""
        tables = self._tables
        return self.index, [tables.sessions.rows[id] for id in tables.sessions_by_node.keys(node.lower())]

    def of_check(self, node: str, check_id: str) -> Found:
        """The sessions that depend on a check."""
        tables = self._tables
        keys = tables.sessions_by_check.keys((node.lower(), check_id.lower()))
        return [tables.sessions.rows[id] for id in keys]

    # ---- writing ----

    def create(self, index: int, session: Session) -> str:
        """
        Create a session.

        @return: its id.
        @raise InvalidRequest: the id is missing, the behavior is unknown, the node or a check does not exist, or a
            check is critical.
        """
        if not session.id:
            raise InvalidRequest("Missing session ID")
        behavior = session.behavior or RELEASE
        if behavior not in (RELEASE, DELETE):
            raise InvalidRequest(f"Invalid session behavior: {behavior}")
        tables = self._tables
        node = session.node.lower()
        if node not in tables.nodes.rows:
            raise InvalidRequest("Missing node registration")
        for id in session_check_ids(session):
            if not id:
                raise InvalidRequest(f"failed check lookup: {NAMELESS_CHECK}")
            check = tables.checks.rows.get((node, id.lower()))
            if check is None:
                raise InvalidRequest(f"Missing check '{id}' registration")
            # a check of the type session is critical until there is a session
            if check.status == CRITICAL and check.type != SESSION_CHECK:
                raise InvalidRequest(f"Check '{id}' is in {check.status} state")
        session = msgspec.structs.replace(session, behavior=behavior, create_index=index, modify_index=index)
        tables.sessions.put(session.id.lower(), session)
        tables.indexes.put("sessions", index)
        for _ in self._update_checks(index, session, PASSING, f"Session '{session.id}' in force"):
            pass  # a passing check ends no session
        return session.id

    def destroy(self, index: int, id: str) -> None:
        """
        Destroy a session, if it exists, and release or delete its keys.

        The checks that follow the session become critical, which ends their own sessions, depth first. Such a chain can
        have any length, so it does not use Python's stack.
        """
        dependents: dict[Pair, Iterator[str]] = {}
        unfinished = [self._destroy_one(index, id, dependents)]
        while unfinished:
            if (dependent := next(unfinished[-1], None)) is None:
                unfinished.pop()
            else:
                unfinished.append(self._destroy_one(index, dependent, dependents))

    def _destroy_one(self, index: int, id: str, dependents: dict[Pair, Iterator[str]]) -> Iterator[str]:
        """
        Destroy one session, and yield the IDs of those that must end before this continues.

        @param dependents: the remaining sessions of each check that has failed. Thousands can make the same one fail.
        """
        session = self._tables.sessions.rows.get(id.lower())
        if session is None:
            return
        self.forget(index, session)
        if session.behavior not in (RELEASE, DELETE):
            raise InvalidRequest(f'unknown session behavior "{session.behavior}"')
        delay = min(session.lock_delay, LOCK_DELAY_MAX)
        keys = self._kv.held_by(id)
        if session.behavior == DELETE:
            for key in keys:
                self._kv.delete(index, key)
        else:
            self._kv.release(index, keys)
        if delay > 0:
            self._tables.lock_delays.extend([(key, delay) for key in keys])
        self._prepared_queries.delete_of_session(index, id)
        for check in self._update_checks(index, session, CRITICAL, f"Session '{session.id}' is invalid"):
            if check not in dependents:
                dependents[check] = iter(self._tables.sessions_by_check.keys(check))
            yield from dependents[check]

    def forget(self, index: int, session: Session) -> None:
        """Delete only the session (the session verb of a transaction); its keys do not change."""
        tables = self._tables
        if session.id.lower() in tables.sessions.rows:
            tables.sessions.remove(session.id.lower())
        tables.indexes.put("sessions", index)

    def _update_checks(self, index: int, session: Session, status: str, output: str) -> Iterator[Pair]:
        """Update the checks of the type session that have the session's name. It yields what C{write_check} does."""
        tables = self._tables
        for key in tables.checks_by_session_name.keys((session.node.lower(), session.name)):
            changed = msgspec.structs.replace(tables.checks.rows[key], status=status, output=output)
            yield from self.write_check(index, changed)
