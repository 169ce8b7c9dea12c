"""
Parse the watches of the configuration.

Source: Consul's documentation "Watches", its handlers.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from txconsul.records.watches.plan import Plan

#: Types with secret data. A configured watch has no access control.
_SECRET = "connect_"
_REPEAT = "repeat_at_start"


@dataclass(frozen=True)
class ConfiguredWatch:
    """
    @ivar key: identifies the watch by its configuration, also after a restart.
    @ivar program: the command, unless the plan has an HTTP handler.
    @ivar shell: C{program} is a single string for a shell.
    @ivar repeat_at_start: after a start of the agent, the handler gets data that it has had before. Never for events.
    @ivar key_without_token: stays the same when the watch gets another token.
    """

    key: str
    plan: Plan
    program: tuple[str, ...] = ()
    shell: bool = False
    repeat_at_start: bool = False
    key_without_token: str = ""


def configured_watches(values: Iterable[Mapping[str, object]]) -> list[ConfiguredWatch]:
    """
    Return the watches of the key C{watches}.

    @raise BadWatch: one of them is invalid.
    """
    watches: list[ConfiguredWatch] = []
    keys: set[str] = set()
    for value in values:
        # The field is no part of the key, so a watch keeps its cursor when the field is added.
        definition = {name: item for name, item in value.items() if name != _REPEAT}
        key = _hash_definition(definition)
        while key in keys:  # an identical watch
            key += "+"
        keys.add(key)
        watch = _parse_watch(key, definition)
        repeats = _repeats_at_start(watch.plan, value.get(_REPEAT))
        without_token = _hash_definition({name: item for name, item in definition.items() if name != "token"})
        watches.append(replace(watch, repeat_at_start=repeats, key_without_token=without_token))
    return watches


def _repeats_at_start(plan: Plan, value: object) -> bool:
    from txconsul.records.watches.plan import BadWatch

    if value is None:
        return not plan.is_events
    if not isinstance(value, bool):
        raise BadWatch(f"Expecting {_REPEAT} to be a boolean")
    if value and plan.is_events:
        raise BadWatch(f"Events are never repeated: remove {_REPEAT} from the watch")
    return value


def _hash_definition(values: Mapping[str, object]) -> str:
    return hashlib.sha256(json.dumps(values, sort_keys=True, default=str).encode()).hexdigest()


def _parse_watch(key: str, values: Mapping[str, object]) -> ConfiguredWatch:
    from txconsul.records.watches.plan import BadWatch, parse  # most agents have no watches

    kind, type = values.get("handler_type", "script"), values.get("type")
    if kind not in ("http", "script"):
        raise BadWatch(f"Handler type '{kind}' not recognized")
    if isinstance(type, str) and type.startswith(_SECRET):
        raise BadWatch(f"Watch type {type} is not allowed in agent config")
    plan_values = {name: value for name, value in values.items() if name not in ("handler", "args")}
    try:
        plan = parse({**plan_values, "handler_type": kind})
    except BadWatch as error:
        definition = json.dumps(
            {name: value for name, value in values.items() if name != "token"}, sort_keys=True, default=str
        )
        raise BadWatch(f"Failed to parse watch ({definition}): {error}") from None
    handler, args = values.get("handler"), values.get("args")
    if handler is not None and not isinstance(handler, str):
        raise BadWatch("Watch handler must be a string")
    words = None if args is None else _parse_args(args)
    if args is not None and words is None:
        raise BadWatch("Watch args must be a list of strings")
    handler_count = sum((handler is not None, words is not None, plan.http is not None))
    if handler_count > 1:
        raise BadWatch("Only one watch handler allowed")
    if not handler_count:
        raise BadWatch("Must define a watch handler")
    if handler is not None:
        return ConfiguredWatch(key, plan, (handler,), True)
    if words == ():
        raise BadWatch("Watch args must name a program")
    return ConfiguredWatch(key, plan, words or ())


def _parse_args(args: object) -> tuple[str, ...] | None:
    """Return a handler's C{args} as strings, or None. HCL returns a list with one element as that element."""
    words = (args,) if isinstance(args, str) else args
    if not isinstance(words, list | tuple) or not all(isinstance(word, str) for word in words):
        return None
    return tuple(words)
