"""
The one rule that finds and hides credentials in config entries and ACL objects.

An object is given as the API's JSON, and its C{kind} is that of a config entry, or one of L{ACL_KINDS}. No function
changes its arguments. These are credentials:

  - an auth method's C{Config}, as a whole, and a token's C{SecretID};
  - a text that has a URL with a password, as a whole;
  - in a config entry, the value of a field or header with a name such as C{Authorization} or C{api_key}. The
    C{PrivateKey} of a C{file-system-certificate} is only a path.

A secret under another name, or in a script, is not found. An object may be large, so servers do the work in steps.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from functools import reduce
from itertools import chain
from operator import getitem
from typing import Any

from txconsul.basics.credentials import without_passwords
from txconsul.basics.steps import Steps, finish
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.acl.requests import HIDDEN

type Fields = Mapping[str, Any]
#: The names and the positions that lead to a value.
type _Path = tuple[str | int, ...]
#: The paths of an object's credentials, as nested dicts by their steps. An empty one stands for a credential.
type _Places = dict[Any, _Places]

#: Stands for a credential that a change has added or replaced.
HIDDEN_NEW = "<hidden, new>"

#: A name with one of these words, in any case, is that of a credential.
_SECRET_WORDS = (
    *("authorization", "cookie", "token", "secret", "passw", "credential"),
    *("-key", "_key", "apikey", "privatekey"),
)
#: A number under another of those names is a limit, such as C{token_read_rate}.
_SECRET_NUMBER = re.compile("passw|secret")
#: The objects with such a name that only group settings.
_GROUP = re.compile("authorization_?(request|response)|cookie(_?config)?|credential(_?injection)?")
#: The fields with the value of a header or parameter, beside the field C{Name} or C{Key}.
_VALUE_FIELDS = frozenset({"value", "exact", "prefix", "suffix", "contains", "regex"})
#: A part of a long text that ends between its URLs. A longer word cannot be searched in a step, so any URL counts.
_WORD_MAX = 100_000
_PIECE = re.compile(rf"(?s).{{1,2000}}(\S{{0,{_WORD_MAX}}})")
#: The values that are looked at in one step. So many characters of a name or a text count as one more.
_STEP_VALUES = 2000
_VALUE_CHARACTERS = 20


class _Secrecy(IntEnum):
    """What the name of a field or a header makes a credential, at any depth of its value."""

    NOTHING = 0
    #: Texts, unless the value is an object.
    GROUP = 1
    TEXTS = 2
    TEXTS_AND_NUMBERS = 3


def hide(kind: str, fields: Fields) -> dict[str, Any]:
    """
    Return an object with L{HIDDEN} in place of each credential, and of each L{HIDDEN_NEW}.

    >>> hide("service-router", {"Header": [{"Name": "X-Api-Key", "Exact": "k"}], "Set": {"Cookie": "c", "Host": "h"}})
    {'Header': [{'Name': 'X-Api-Key', 'Exact': '<hidden>'}], 'Set': {'Cookie': '<hidden>', 'Host': 'h'}}
    """
    return finish(_Search(kind).hide(fields))[0]


def hide_change(kind: str, before: Fields | None, after: Fields | None) -> tuple[Fields | None, Fields | None]:
    """
    Hide the credentials of an object before and after a change. Those that it has set become L{HIDDEN_NEW}.

    >>> hide_change("mesh", {"Meta": {"token": "a", "secret": "b"}}, {"Meta": {"token": "a", "secret": "c"}})[1]
    {'Meta': {'token': '<hidden>', 'secret': '<hidden, new>'}}
    """
    return finish(hide_change_in_steps(kind, before, after))


def hide_change_in_steps(
    kind: str, before: Fields | None, after: Fields | None
) -> Steps[tuple[Fields | None, Fields | None]]:
    """Return the result of L{hide_change}, in short steps."""
    search = _Search(kind)
    old, old_places = (None, {}) if before is None else (yield from search.hide(before))
    new, new_places = (None, {}) if after is None else (yield from search.hide(after))
    if new_places:
        pairs = yield from search.pairs(old, new, old_places, new_places)
        for path in _paths(new_places):
            if path not in pairs or _text(_at(before, pairs[path])) != _text(_at(after, path)):
                _at(new, path[:-1])[path[-1]] = HIDDEN_NEW
            if search.ends_step(10 + len(path)):
                yield
    return old, new


def may_have_credentials(kind: str, text: str) -> bool:
    """
    Return whether the JSON of objects has any word to which the search reacts. Otherwise that would change nothing.

    >>> may_have_credentials("mesh", '{"Meta":{"a":"red"}}'), may_have_credentials("mesh", '{"Meta":{"a":"Token"}}')
    (False, True)
    """
    if "@" in text or HIDDEN in text or HIDDEN_NEW in text:
        return True
    if kind not in ACL_KINDS:
        return bool(_secrecy_of(text))
    return f'"{ACL_KINDS[kind].secret_field}"' in text


def credential_fields(kind: str, fields: Fields) -> list[str]:
    """
    Return the paths of an object's credentials, whether or not they are hidden already.

    >>> credential_fields("service-router", {"Routes": [{"Set": {"Authorization": "Bearer t"}}]})
    ['Routes[0].Set.Authorization']
    """
    return [
        "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")
        for path in _paths(finish(_Search(kind).hide(fields))[1])
    ]


def new_credential_count(kind: str, after: Fields) -> int:
    """Return how many credentials a change has added or replaced. @param after: from L{hide_change}."""
    return sum(_at(after, path) == HIDDEN_NEW for path in _paths(finish(_Search(kind).hide(after))[1]))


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
    search = _Search(kind)
    (restored, places), (middle, middle_places), (last, last_places) = (
        finish(search.hide(fields or {})) for fields in (before, after, present)
    )
    in_after = finish(search.pairs(middle, restored, middle_places, places))
    in_present = finish(search.pairs(last, middle, last_places, middle_places))
    for path in _paths(places):
        if path not in in_after or _at(after, in_after[path]) == HIDDEN_NEW or in_after[path] not in in_present:
            return None
        credential = _at(present, in_present[in_after[path]])
        if HIDDEN in _text(credential):  # the server has hidden it from this token
            return None
        _at(restored, path[:-1])[path[-1]] = credential
    return restored


class _Search:
    """Finds the credentials in objects of one kind, and counts its work to end steps."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._has_headers = kind not in ACL_KINDS
        #: The result of L{_secrecy_of} for each name of a field.
        self._secrecies: dict[str, _Secrecy] = {}
        self._work = 0

    def ends_step(self, values: int) -> bool:
        """Count some work, and return whether a step ends after it."""
        self._work += values
        if is_full := self._work >= _STEP_VALUES:
            self._work = 0
        return is_full

    def hide(self, fields: Fields) -> Steps[tuple[dict[str, Any], _Places]]:
        """Return a copy of an object without its credentials, and their places."""
        whole = "" if self._has_headers else ACL_KINDS[self._kind].secret_field
        copy = {**fields, whole: HIDDEN} if fields.get(whole) and whole else dict(fields)
        places = yield from self._hide_in(copy, _Secrecy.NOTHING)
        if self._kind == "file-system-certificate" and _is_path(path := fields.get("PrivateKey")):
            copy["PrivateKey"] = path
            del places["PrivateKey"]
        return copy, places

    def _hide_in(self, copy: Any, outer: _Secrecy) -> Steps[_Places]:
        """
        Hide the credentials in a shallow copy of a dict or a list, and return their places.

        @param outer: that of the field which has it.
        """
        places: _Places = {}
        is_dict, header, secrecies = type(copy) is dict, None, self._secrecies
        if has_names := is_dict and self._has_headers:
            if outer and outer is _Secrecy.GROUP:
                outer = _Secrecy.NOTHING
            if not _VALUE_FIELDS.isdisjoint(map(str.lower, copy)):
                header = _secrecy_of(_name_of(copy))
        items: Iterable[tuple[Any, Any]] = copy.items() if is_dict else enumerate(copy)
        for step, value in items:
            secrecy = outer
            if has_names:
                if (own := secrecies.get(step)) is None:
                    own = secrecies[step] = _secrecy_of(step)
                    self._work += len(step) // _VALUE_CHARACTERS
                secrecy = header if header and step.lower() in _VALUE_FIELDS else own or outer
            if isinstance(value, str):
                self._work += len(value) // _VALUE_CHARACTERS
                if value and (
                    secrecy
                    or value in (HIDDEN, HIDDEN_NEW)
                    or ("@" in value and (yield from self._has_password(value)))
                ):
                    copy[step], places[step] = HIDDEN, {}
            elif isinstance(value, (dict, list)):
                copy[step] = inner = dict(value) if isinstance(value, dict) else list(value)
                if inner_places := (yield from self._hide_in(inner, secrecy)):
                    places[step] = inner_places
            elif type(value) is int and secrecy is _Secrecy.TEXTS_AND_NUMBERS:
                copy[step], places[step] = HIDDEN, {}
            self._work += 1
            if self._work >= _STEP_VALUES:
                self._work = 0
                yield
        return places

    def _has_password(self, text: str) -> Steps[bool]:
        for piece in _PIECE.finditer(text):
            if len(piece[1]) == _WORD_MAX:
                return "://" in text
            if without_passwords(piece[0]) != piece[0]:
                return True
            if self.ends_step(len(piece[0]) // 4):
                yield
        return False

    def pairs(self, old: Any, new: Any, old_places: _Places, new_places: _Places) -> Steps[dict[_Path, _Path]]:
        """
        Return for credentials of C{new} the paths of those that have the same role in C{old}. Both come from L{hide}.

        This depends on no credential's value. So L{with_credentials} finds the pairs that L{hide_change} has compared.
        """
        pairs: dict[_Path, _Path] = {}
        waiting: list[tuple[Any, Any, _Places, _Places, _Path, _Path]] = [(old, new, old_places, new_places, (), ())]
        while waiting:
            old, new, old_places, new_places, old_path, new_path = waiting.pop()
            steps: Iterable[tuple[Any, Any]] = ()
            if old == HIDDEN and new == HIDDEN:
                pairs[new_path] = old_path
            elif isinstance(old, dict) and isinstance(new, dict):
                steps = ((name, name) for name in old_places if name in new_places)
            elif isinstance(old, list) and isinstance(new, list):
                steps = yield from self._paired_items(old, new, old_places, new_places)
            for first, second in steps:
                paths = (*old_path, first), (*new_path, second)
                waiting.append((old[first], new[second], old_places[first], new_places[second], *paths))
                if self.ends_step(2):
                    yield
            if self.ends_step(2):
                yield
        return pairs

    def _paired_items(
        self, old: list[Any], new: list[Any], left: Iterable[int], right: Iterable[int]
    ) -> Steps[list[tuple[int, int]]]:
        """Pair the positions of items with credentials: first equal ones, then those of one name, in their order."""
        left, right, pairs = [*left], [*right], list[tuple[int, int]]()
        # A single item may be a whole entry, and its name is enough.
        for identity in (_name_of,) if len(left) == len(right) == 1 else (_text, _name_of):
            candidates, unpaired = defaultdict[str, deque[int]](deque), []
            for at in right:
                candidates[text := identity(new[at])].append(at)
                if self.ends_step(5 + len(text) // _VALUE_CHARACTERS):
                    yield
            for at in left:
                if found := candidates[text := identity(old[at])]:
                    pairs.append((at, found.popleft()))
                else:
                    unpaired.append(at)
                if self.ends_step(5 + len(text) // _VALUE_CHARACTERS):
                    yield
            left, right = unpaired, sorted(chain.from_iterable(candidates.values()))
        return pairs


def _is_path(value: object) -> bool:
    """Return whether a value is the path of a file, and neither a pasted key nor hidden already."""
    return isinstance(value, str) and re.fullmatch(r"(?:(?!-----|://)[^\n<]){1,1024}", value) is not None


def _secrecy_of(name: str) -> _Secrecy:
    name = name.casefold()
    if not any(word in name for word in _SECRET_WORDS):
        return _Secrecy.NOTHING
    if _SECRET_NUMBER.search(name):
        return _Secrecy.TEXTS_AND_NUMBERS
    return _Secrecy.GROUP if _GROUP.fullmatch(name) else _Secrecy.TEXTS


def _name_of(value: Any) -> str:
    """Return the name of a header, a source or another item of a list; empty if it has none."""
    if not isinstance(value, dict):
        return ""
    return str(value.get("Name") or value.get("Key") or value.get("name") or value.get("key") or "")


def _text(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


def _at(value: Any, path: _Path) -> Any:
    return reduce(getitem, path, value)


def _paths(places: _Places, path: _Path = ()) -> Iterator[_Path]:
    for step, inner in places.items():
        if inner:
            yield from _paths(inner, (*path, step))
        else:
            yield (*path, step)
