"""Compare the store with a simple model; the endpoints are compared in L{tests.api.methods.test_model}."""

import io
from functools import partial
from typing import Any

from hypothesis import example, given, settings
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.state.driving import Driven, rows
from tests.state.model import Model
from tests.state.sequences import (
    ALL_KEYS,
    ALL_NAMES,
    ALL_NODES,
    ALL_QUERIES,
    ALL_SESSIONS,
    COMMANDS,
    PREFIXES,
    STATUSES,
    perform,
    settled,
)
from txconsul.state.db import watches
from txconsul.state.db.uuid_keys import query_key
from txconsul.state.machine import StateMachine

EXAMPLES = tries(10)

#: A command that is refused after a part of it was done: the service is no proxy any more, but the check has no
#: service.
HALF_DONE = [
    ("register", "n1", "10.0.0.1", ("t", "db", 80, "web"), ()),
    ("register", "n1", "10.0.0.1", ("t", "db", 80, ""), (("alive", "passing", "s"),)),
]

#: A watch key, and the query whose result it covers.
WATCHED: dict[watches.Key, tuple[str, Any]] = {
    **{watches.kv_key(key): ("key", key) for key in (*ALL_KEYS, b"none")},
    **{watches.kv_prefix(prefix): ("keys", prefix) for prefix in PREFIXES},
    **{watches.session(id): ("session", id) for id in ALL_SESSIONS},
    **{watches.node_services(node): ("node", node) for node in ALL_NODES},
    **{watches.node_checks(node): ("node_checks", node) for node in ALL_NODES},
    **{watches.node_sessions(node): ("node_sessions", node) for node in ALL_NODES},
    **{watches.coordinate(node): ("place", node) for node in ALL_NODES},
    **{watches.instances(name): ("instances", name) for name in ALL_NAMES},
    **{watches.service(name): ("health", name) for name in ALL_NAMES},
    **{watches.mesh_instances(name): ("proxies", name) for name in ALL_NAMES},
    **{watches.mesh(name): ("proxies_health", name) for name in ALL_NAMES},
    **{watches.prepared_query(query_key(id)): ("query", id) for id in ALL_QUERIES},
    **{watches.service_checks(name): ("service_checks", name) for name in ALL_NAMES},
    **{watches.checks_in_state(status): ("state", status) for status in set(STATUSES)},
    watches.table("nodes"): ("nodes", None),
    watches.table("services"): ("all_instances", None),
    watches.table("checks"): ("state", "any"),
    watches.table("sessions"): ("sessions", None),
    watches.table("coordinates"): ("places", None),
    watches.table("prepared-queries"): ("queries", None),
}


class ModelTests(SynchronousTestCase):
    """The store gives the same results as the model."""

    def test_watchesAreExact(self) -> None:
        """A watch key is woken by commands that change its query's result, and by no others."""

        @settings(max_examples=EXAMPLES)
        @given(COMMANDS)
        @example(HALF_DONE)
        def exact(commands: list[tuple[Any, ...]]) -> None:
            it, model = Driven(), Model()
            for command in commands:
                command = settled(command, model)
                woken: set[Any] = set()
                handles = [it.store.watches.wait([key], partial(woken.add, key)) for key in WATCHED]
                before = {key: model.ask(*question)[2] for key, question in WATCHED.items()}
                expected = model.apply(it.index + 1, command)
                self.assertEqual(perform(it, command), expected, command)
                due = {key for key, question in WATCHED.items() if model.ask(*question)[2] != before[key]}
                self.assertLessEqual(due, woken, command)
                if command[0] != "txn":  # which may revert its own changes
                    self.assertEqual(woken, due, command)
                for handle in handles:
                    it.store.watches.cancel(handle)

        exact()

    def test_refusedChangesNothing(self) -> None:
        """A refused command or transaction changes no row."""

        @settings(max_examples=EXAMPLES)
        @given(COMMANDS)
        def unchanged(commands: list[tuple[Any, ...]]) -> None:
            it, model = Driven(), Model()
            for command in commands:
                command = settled(command, model)
                before = rows(it.store)
                result = perform(it, command)
                self.assertEqual(result, model.apply(it.index, command), command)
                if "refused" in (result, result[0] if type(result) is tuple else None):
                    self.assertEqual(rows(it.store), before, command)

        unchanged()

    def test_snapshotRoundTrip(self) -> None:
        """A restored snapshot gives the same state, and its snapshot has the same bytes."""

        @settings(max_examples=EXAMPLES)
        @given(COMMANDS)
        def same(commands: list[tuple[Any, ...]]) -> None:
            it, model = Driven(), Model()
            for command in commands:
                command = settled(command, model)
                model.apply(it.index + 1, command)
                perform(it, command)
            frozen = b"".join(it.machine.freeze())
            other = StateMachine()
            for _ in other.restore(io.BytesIO(frozen)):
                pass
            self.assertEqual(rows(other.store), rows(it.store))
            self.assertEqual(b"".join(other.freeze()), frozen)
            for prefix in PREFIXES:
                self.assertEqual(other.store.kv.list(prefix), it.store.kv.list(prefix))
            for id in ALL_SESSIONS:
                self.assertEqual(other.store.kv.held_by(id), it.store.kv.held_by(id))
                self.assertEqual(other.store.sessions.get(id), it.store.sessions.get(id))

        same()
