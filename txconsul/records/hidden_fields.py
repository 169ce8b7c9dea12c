"""
The one rule that finds and hides credentials in config entries and ACL objects.

An object is given as the API's JSON, and its C{kind} is that of a config entry, or one of L{ACL_KINDS}. No function
changes its arguments. These are credentials:

  - an auth method's C{Config}, as a whole, and a token's C{SecretID};
  - a text that has a URL with a password, as a whole;
  - in a config entry, the value of a field or header with a name such as C{Authorization} or C{api_key}.

A secret under another name, or in a script, is not found.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from functools import reduce
from operator import getitem
from typing import Any

from txconsul.language.credentials import without_passwords
from txconsul.records.acl.requests import HIDDEN

type Fields = Mapping[str, Any]
#: The names and the positions that lead to a value.
type _Path = tuple[str | int, ...]

#: Stands for a credential that a change has added or replaced.
HIDDEN_NEW = "<hidden, new>"
ACL_KINDS = frozenset({"policy", "role", "token", "auth-method", "binding-rule"})

_WHOLE_FIELDS = {"auth-method": "Config", "token": "SecretID"}
_SECRET_NAME = re.compile("(?i)authorization|cookie|token|secret|passw|credential|[-_]key|apikey|privatekey")
#: A number under another of those names is a limit, such as C{token_read_rate}.
_SECRET_NUMBER = re.compile("(?i)passw|secret")
#: The objects with such a name that only group settings.
_GROUP = re.compile("(?i)authorization_?(request|response)|cookie(_?config)?|credential(_?injection)?")
#: The fields with the value of a header or parameter, beside the field C{Name} or C{Key}.
_VALUE_FIELDS = frozenset({"value", "exact", "prefix", "suffix", "contains", "regex"})


def hide(kind: str, fields: Fields) -> dict[str, Any]:
    """
    Return an object with L{HIDDEN} in place of each credential, and of each L{HIDDEN_NEW}.

    >>> hide("service-router", {"Header": [{"Name": "X-Api-Key", "Exact": "k"}], "Set": {"Cookie": "c", "Host": "h"}})
    {'Header': [{'Name': 'X-Api-Key', 'Exact': '<hidden>'}], 'Set': {'Cookie': '<hidden>', 'Host': 'h'}}
    """
    hidden: dict[str, Any] = _hidden(dict(fields), "", has_headers=kind not in ACL_KINDS)
    if hidden.get(whole := _WHOLE_FIELDS.get(kind, "")):
        hidden[whole] = HIDDEN
    return hidden


def hide_change(kind: str, before: Fields | None, after: Fields | None) -> tuple[Fields | None, Fields | None]:
    """
    Hide the credentials of an object before and after a change. Those that it has set become L{HIDDEN_NEW}.

    >>> hide_change("mesh", {"Meta": {"token": "a", "secret": "b"}}, {"Meta": {"token": "a", "secret": "c"}})[1]
    {'Meta': {'token': '<hidden>', 'secret': '<hidden, new>'}}
    """
    old, new = (None if one is None else hide(kind, one) for one in (before, after))
    if paths := {*_hidden_paths(new)}:
        kept = {second for first, second in _pairs(old, new) if _text(_at(before, first)) == _text(_at(after, second))}
        for path in paths - kept:
            _at(new, path[:-1])[path[-1]] = HIDDEN_NEW
    return old, new


def credential_fields(kind: str, fields: Fields) -> list[str]:
    """
    Return the paths of an object's credentials, whether or not they are hidden already.

    >>> credential_fields("service-router", {"Routes": [{"Set": {"Authorization": "Bearer t"}}]})
    ['Routes[0].Set.Authorization']
    """
    return [
        "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")
        for path in _hidden_paths(hide(kind, fields))
    ]


def with_credentials(kind: str, before: Fields, after: Fields | None, present: Fields | None) -> dict[str, Any] | None:
    """
    Return an object as it was before a change, with the credentials that the change has left untouched.

    @param before: and C{after}: exactly as L{hide_change} has returned them.
    @param present: the stored object, which has the credentials.
    @return: None if the change has replaced or removed a credential, or if C{present} lacks one.

    >>> present = {"Meta": {"token": "t", "colour": "red"}}
    >>> with_credentials("mesh", *hide_change("mesh", {"Meta": {"token": "t"}}, present), present)
    {'Meta': {'token': 't'}}
    """
    restored, middle, last = hide(kind, before), hide(kind, after or {}), hide(kind, present or {})
    in_after, in_present = dict(_pairs(restored, middle)), dict(_pairs(middle, last))
    for path in [*_hidden_paths(restored)]:
        if path not in in_after or _at(after, in_after[path]) == HIDDEN_NEW or in_after[path] not in in_present:
            return None
        credential = _at(present, in_present[in_after[path]])
        if HIDDEN in _text(credential):  # the server has hidden it from this token
            return None
        _at(restored, path[:-1])[path[-1]] = credential
    return restored


def _hidden(value: Any, secret_name: str, has_headers: bool) -> Any:
    """Return a copy of a value without credentials. @param secret_name: that of its field, if it is of that sort."""
    if isinstance(value, str):
        is_secret = secret_name or value == HIDDEN_NEW or ("@" in value and without_passwords(value) != value)
        return HIDDEN if value and is_secret else value
    if isinstance(value, list):
        return [_hidden(one, secret_name, has_headers) for one in value]
    if not isinstance(value, dict):
        return HIDDEN if secret_name and type(value) is int and _SECRET_NUMBER.search(secret_name) else value
    if secret_name and _GROUP.fullmatch(secret_name):
        secret_name = ""
    header = _if_secret(_name_of(value)) if has_headers else ""
    copy = {}
    for name, inner in value.items():
        own_name = header if header and name.lower() in _VALUE_FIELDS else _if_secret(name) if has_headers else ""
        copy[name] = _hidden(inner, own_name or secret_name, has_headers)
    return copy


def _if_secret(name: str) -> str:
    return name if _SECRET_NAME.search(name) else ""


def _name_of(value: Any) -> str:
    """Return the name of a header, a source or another item of a list; empty if it has none."""
    if not isinstance(value, dict):
        return ""
    return str(value.get("Name") or value.get("Key") or value.get("name") or value.get("key") or "")


def _text(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


def _at(value: Any, path: _Path) -> Any:
    return reduce(getitem, path, value)


def _hidden_paths(value: Any, path: _Path = ()) -> Iterator[_Path]:
    if value == HIDDEN:
        yield path
    elif isinstance(value, dict | list):
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if inner == HIDDEN or isinstance(inner, dict | list):
                yield from _hidden_paths(inner, (*path, step))


def _pairs(old: Any, new: Any, old_path: _Path = (), new_path: _Path = ()) -> Iterator[tuple[_Path, _Path]]:
    """
    Yield the paths of the credentials that have the same role in two results of L{hide}.

    This depends on no credential's value. So L{with_credentials} finds the same pairs that L{hide_change} has compared.
    """
    if old == HIDDEN and new == HIDDEN:
        yield old_path, new_path
    elif isinstance(old, dict) and isinstance(new, dict):
        for name in old.keys() & new.keys():
            yield from _pairs(old[name], new[name], (*old_path, name), (*new_path, name))
    elif isinstance(old, list) and isinstance(new, list):
        for first, second in _paired_items(old, new):
            yield from _pairs(old[first], new[second], (*old_path, first), (*new_path, second))


def _paired_items(old: list[Any], new: list[Any]) -> Iterator[tuple[int, int]]:
    """Yield the positions of the items with credentials: first equal ones, then those of one name, in their order."""
    left, right = ({at for at, one in enumerate(items) if any(_hidden_paths(one, (at,)))} for items in (old, new))
    identities: tuple[Callable[[Any], str], ...] = (_text, _name_of)
    for identity in identities:
        candidates = defaultdict[str, deque[int]](deque)
        for at in sorted(right):
            candidates[identity(new[at])].append(at)
        for at in sorted(left):
            if found := candidates[identity(old[at])]:
                left.remove(at)
                right.remove(found[0])
                yield at, found.popleft()
