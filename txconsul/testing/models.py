"""
Models for L{check <txconsul.testing.linearizability.check>}: a key of Consul's store, a lock, and several keys in one
transaction.

All written values must differ, so that a value identifies its write. A check-and-set by index is then the same as one
by value.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from txconsul.testing.linearizability import IMPOSSIBLE, UNKNOWN

__all__ = ["Appended", "Lock", "Register"]


class Register:
    """
    A key. Its state is its value, or None if it does not exist.

    Inputs: C{("read",)} returns the value; C{("write", value)} returns True; C{("delete",)} returns True; C{("cas",
    expected, value)} replaces the value if it is the expected one, and returns whether it was.
    """

    def __init__(self, initial: Hashable = None) -> None:
        self.initial = initial

    def step(self, state: Hashable, input: tuple[Hashable, ...], output: object) -> Hashable:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        verb = input[0]
        if verb == "read":
            return state if output is UNKNOWN or output == state else IMPOSSIBLE
        if verb == "write":
            return input[1] if output is UNKNOWN or output is True else IMPOSSIBLE
        if verb == "delete":
            return None if output is UNKNOWN or output is True else IMPOSSIBLE
        is_expected = state == input[1]
        if output is UNKNOWN:
            return input[2] if is_expected else state
        if bool(output) is not is_expected:
            return IMPOSSIBLE
        return input[2] if is_expected else state

    def is_idle(self, input: tuple[Hashable, ...], output: object) -> bool:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        return input[0] == "read" or (input[0] == "cas" and output is not UNKNOWN and not output)


class Appended:
    """
    A list that grows by transactions. Each reads the list, checks that it has not changed, and writes it with a new
    element. Its state is a tuple.

    Inputs: C{("read",)} returns the tuple; C{("append", seen, element)} returns whether the list was unchanged.
    """

    initial: tuple[Hashable, ...] = ()

    def step(self, state: tuple[Hashable, ...], input: tuple[Any, ...], output: Any) -> Hashable:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        if input[0] == "read":
            return state if output is UNKNOWN or tuple(output) == state else IMPOSSIBLE
        fits = state == tuple(input[1])
        if output is not UNKNOWN and bool(output) is not fits:
            return IMPOSSIBLE
        return (*state, input[2]) if fits else state

    def is_idle(self, input: tuple[Hashable, ...], output: object) -> bool:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        return input[0] == "read" or (output is not UNKNOWN and not output)


class Lock:
    """
    A lock that sessions acquire. Its state is the holder, or an empty string, and the destroyed sessions.

    Inputs: C{("acquire", session)} and C{("release", session)} return whether this was done; C{("destroy", session)}
    returns True, and releases the lock if that session held it; C{("read",)} returns the holder. An acquisition may
    also fail for other reasons, such as a lock delay, so a failure gives no information about the state.
    """

    initial: tuple[str, frozenset[str]] = ("", frozenset())

    def step(self, state: tuple[str, frozenset[str]], input: tuple[str, ...], output: object) -> Hashable:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        holder, destroyed = state
        verb, session = input[0], input[-1]
        if verb == "read":
            return state if output is UNKNOWN or output == holder else IMPOSSIBLE
        if verb == "destroy":
            return ("" if holder == session else holder, destroyed | {session})
        if verb == "acquire":
            is_possible = holder in ("", session) and session not in destroyed
            if output is UNKNOWN:
                return (session, destroyed) if is_possible else state
            if not output:
                return state
            return (session, destroyed) if is_possible else IMPOSSIBLE
        is_possible = holder == session
        if output is UNKNOWN:
            return ("", destroyed) if is_possible else state
        if bool(output) is not is_possible:
            return IMPOSSIBLE
        return ("", destroyed) if is_possible else state

    def is_idle(self, input: tuple[Hashable, ...], output: object) -> bool:
        """See L{Model<txconsul.testing.linearizability.Model>}."""
        return input[0] == "read" or (output is not UNKNOWN and not output)
