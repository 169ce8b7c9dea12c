"""What the checks of all kinds of objects have in common."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any

from txconsul.basics.steps import Steps
from txconsul.door.acl_context import AuthMethodTypes
from txconsul.providers.ca_providers import CAPlugins
from txconsul.records.operator.object_problems import DIFFERS, FAILS, ObjectProblem
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Worker

Problems = list[ObjectProblem]


@dataclass(frozen=True, kw_only=True)
class CheckContext:
    """
    The state, and what is needed to build its objects.

    @ivar is_primary: whether the state is that of the primary datacenter; None if that is not known.
    @ivar default_allow: whether a request is allowed if no ACL rule applies.
    @ivar intention_policy: C{allow} or C{deny}, for connections without an intention; empty if that is not known.
    @ivar now: returns the time of day, in seconds since 1970.
    @ivar run: runs steps. A server lets other work run before them, and between them.
    """

    store: Store
    datacenter: str
    is_primary: bool | None
    default_allow: bool
    intention_policy: str = ""
    auth_methods: AuthMethodTypes
    ca_plugins: CAPlugins
    now: Callable[[], float]
    run: Callable[[Steps[Any]], Awaitable[Any]]

    @property
    def worker(self) -> Worker:
        """The thread for work that cannot be split into steps."""
        return self.ca_plugins.worker

    @property
    def uses_acls(self) -> bool:
        """Whether the state has tokens."""
        return bool(self.store.tables.acl.tokens.rows)


@dataclass(frozen=True)
class ObjectKind[T]:
    """
    One kind of objects.

    @ivar objects: returns them, with names that are no secrets, and None for a row that needs no check. The state may
        change while the result is iterated.
    @ivar check: builds one, and returns its problems. An error means that the object fails.
    @ivar action: what an operator can do after such an error.
    """

    name: str
    objects: Callable[[CheckContext], Iterable[tuple[str, T] | None]]
    check: Callable[[CheckContext, T], Awaitable[Problems]]
    action: str


def fails(cause: str, action: str) -> ObjectProblem:
    """Return a problem that keeps an object, or a part of it, from working."""
    return ObjectProblem(effect=FAILS, cause=cause, action=action)


def differs(cause: str, action: str) -> ObjectProblem:
    """Return a difference from Consul in an object that works."""
    return ObjectProblem(effect=DIFFERS, cause=cause, action=action)


def own_fault(subject: str, error: Exception) -> ObjectProblem:
    """Return the problem for an unexpected exception. Its text is left out, since it may quote anything."""
    return fails(f"txconsul cannot build {subject}: {type(error).__name__}", "Report this as a fault of txconsul.")
