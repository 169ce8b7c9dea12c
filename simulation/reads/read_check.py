"""
Checks the declaration of each read against what it really uses. It is for the tests and simulations of txconsul itself.

After L{check_reads}, each read first runs on a store that records what it touches (L{simulation.reads.recording}). It
fails if its watch keys do not cover that, or if it is cached and uses more of a token than its permissions.
"""

from collections import deque
from collections.abc import Generator
from contextlib import closing, suppress
from copy import copy
from dataclasses import replace
from functools import wraps
from typing import Any

from simulation.reads.recording import Recording
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Read
from txconsul.errors import TxconsulError
from txconsul.state.store import Store

#: Reads of a state with more rows are not checked, since they would take much longer.
ROWS_MAX = 1000

#: Reads without an index. They are never cached and never wait, so they have no watch keys.
WITHOUT_INDEX = frozenset({"Txn.Read"})

#: What the cache of views knows about a token: see L{txconsul.door.cached_reads}.
_PERMISSIONS = frozenset(
    {"may", "require", "require_key_list", "reads_every", "unreadable", "filter_readable", "for_imported"}
    | {"default", "reads_all", "reads_catalog"}
)


class UndeclaredDependency(AssertionError):
    """The response to a read can change without its cache or its blocking queries noticing."""


def check_reads() -> None:
    """Check all reads of the agents that are made in this process from now on. A second call does nothing."""
    for name, method in METHODS.items():
        if isinstance(method, Read) and name not in WITHOUT_INDEX and not hasattr(method.function, "is_checked"):
            METHODS[name] = checked(method)


def checked(read: Read) -> Read:
    """A read that raises L{UndeclaredDependency} if its declaration is incomplete."""

    @wraps(read.function)
    def function(store: Store, request: Any, authorizer: Authorizer) -> Any:
        if sum(map(len, store.tables.all())) <= ROWS_MAX and (parts := _undeclared(read, store, request, authorizer)):
            raise UndeclaredDependency(f"{read.name} does not declare that it depends on {', '.join(parts)}")
        return read.function(store, request, authorizer)

    function.is_checked = True  # type: ignore[attr-defined]
    return replace(read, function=function)


def _undeclared(read: Read, store: Store, request: Any, authorizer: Authorizer) -> list[str]:
    """Run a read, and describe what it uses without declaring it."""
    keys = [*read.watch(request)]
    keys += read.watch_state(store, request) if read.watch_state else ()
    keys += read.order_keys(request) if read.order_keys else ()
    recording = Recording(store, keys)
    token = _RecordedToken(authorizer) if read.view_index else copy(authorizer)
    with closing(recording), suppress(TxconsulError):  # what was read before a refusal counts too
        result = read.function(recording.store, request, token)
        if isinstance(result, Generator):
            deque(result, maxlen=0)
    return [*recording.uncovered, *(token.undeclared if isinstance(token, _RecordedToken) else ())]


class _RecordedToken:
    """An authorizer that records each use of something else than permissions."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = copy(authorizer)
        self.undeclared: dict[str, None] = {}

    def __getattr__(self, name: str) -> Any:
        if name not in _PERMISSIONS:
            self.undeclared[f"authorizer.{name}"] = None
        return getattr(self._authorizer, name)
