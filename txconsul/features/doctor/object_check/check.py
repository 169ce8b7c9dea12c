"""Checks all kinds of objects, one after the other."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict, replace
from twisted.internet.defer import CancelledError

from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.errors import TxconsulError
from txconsul.features.doctor.object_check.access_control import (
    AUTH_METHODS,
    BINDING_RULES,
    LEGACY_TOKENS,
    POLICIES,
    TOKENS,
)
from txconsul.features.doctor.object_check.authority import AUTHORITY
from txconsul.features.doctor.object_check.catalog import KEYS, NODES, PREPARED_QUERIES
from txconsul.features.doctor.object_check.config_entries import CONFIG_ENTRIES, UNKNOWN_KINDS
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, fails, own_fault
from txconsul.features.doctor.object_check.letter_case import POLICY_SPELLINGS, TOKEN_SPELLINGS
from txconsul.features.doctor.object_check.proxies import DISCOVERY_CHAINS, ProxyBuilder

_KINDS: tuple[ObjectKind[Any], ...] = (
    *(POLICIES, TOKENS, LEGACY_TOKENS, AUTH_METHODS, BINDING_RULES),
    *(TOKEN_SPELLINGS, POLICY_SPELLINGS),
    *(KEYS, PREPARED_QUERIES, NODES),
    *(AUTHORITY, CONFIG_ENTRIES, UNKNOWN_KINDS, DISCOVERY_CHAINS),
)
#: The names of the fields and settings that have secrets.
_SECRET_NAME = re.compile(r"token|secret|password|private_?key|jwt$|credential", re.IGNORECASE)
#: So many characters at the start of a secret are enough to recognize it, also in an error that shortens it.
_SECRET_START = 8
_NAME_CHARACTERS_MAX, _CAUSE_CHARACTERS_MAX = 200, 500

#: Called with the name of a kind, the number of its objects that are checked, and the number of all. While a snapshot
#: is loaded, the name is empty and the numbers are percentages.
Progress = Callable[[str, int, int], object]


async def find_problems(
    context: CheckContext,
    *,
    only: Container[tuple[str, str]] | None = None,
    progress: Progress = lambda kind, done, total: None,
) -> Problems:
    """
    Build the objects of a state, and return their problems.

    @param only: the kinds and names of the objects to build; None for all.
    """
    problems: Problems = []
    proxies = ProxyBuilder(context)
    for kind in (*_KINDS, proxies.kind()):
        objects = await context.run(_select(context, kind, only))
        for done, (name, stored_object) in enumerate(objects, 1):
            await context.run(_no_steps())  # a server does other work between two objects
            for problem in await _problems_of(context, kind, stored_object):
                cause = _without_secrets(problem.cause, stored_object)[:_CAUSE_CHARACTERS_MAX]
                problems.append(replace(problem, kind=kind.name, name=name[:_NAME_CHARACTERS_MAX], cause=cause))
            progress(kind.name, done, len(objects))
    await context.run(proxies.stop())
    return problems


def _select(
    context: CheckContext, kind: ObjectKind[Any], only: Container[tuple[str, str]] | None
) -> Steps[list[tuple[str, object]]]:
    selected: list[tuple[str, object]] = []
    for batch in in_steps(kind.objects(context)):
        selected += [
            (name, stored_object)
            for name, stored_object in filter(None, batch)
            if only is None or (kind.name, name[:_NAME_CHARACTERS_MAX]) in only
        ]
        yield
    return selected


def _no_steps() -> Steps[None]:
    yield from ()


async def _problems_of(context: CheckContext, kind: ObjectKind[Any], one: object) -> Problems:
    try:
        return await kind.check(context, one)
    except CancelledError:
        raise
    except TxconsulError as error:
        return [fails(str(error), kind.action)]
    except Exception as error:  # a request that uses this object would fail in the same way
        return [own_fault("it", error)]


def _without_secrets(cause: str, one: object) -> str:
    """Cut a text where it begins to quote a secret of an object."""
    places = [cause.find(secret[:_SECRET_START]) for secret in _secrets(one, False) if len(secret) >= _SECRET_START]
    first = min((place for place in places if place >= 0), default=None)
    return cause if first is None else f"{cause[:first]}(hidden)"


def _secrets(value: object, is_secret: bool) -> Iterator[str]:
    if isinstance(value, Struct):
        value = asdict(value)
    if isinstance(value, Mapping):
        for name, item in value.items():
            yield from _secrets(item, is_secret or bool(_SECRET_NAME.search(str(name))))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _secrets(item, is_secret)
    elif is_secret and isinstance(value, str):
        yield value.strip()
