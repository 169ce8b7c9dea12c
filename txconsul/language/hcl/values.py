"""
Parse HCL 1, the language of Consul's configuration files, to plain values.

The values are dict, list, str, int, float and bool. Every object is a list of dicts, because a block may be repeated:
C{check { ttl = "1m" }} is C{{"check": [{"ttl": "1m"}]}}, and a second C{check} block adds a second dict. A label is a
dict around the body, so C{key "a" { policy = "read" }} is C{{"key": [{"a": [{"policy": "read"}]}]}}. Only the elements
of a list are dicts without a list around them. A text that starts with an opening brace is JSON, and gives the same
structure.

Source: the HCL 1 syntax specification (github.com/hashicorp/hcl).
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from typing import Any

from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import NumError, parse_float, parse_int
from txconsul.language.hcl.scanner import HCLError, Token
from txconsul.language.hcl.tree import TEXT_CHARACTERS_MAX, Body, Elements, Item, Node, error_at, read, text_of
from txconsul.language.nesting import DEPTH_MAX, TOO_DEEP, is_deep

#: As in Consul, each spelling of a key gets the labelled blocks of all spellings. With nesting, the copies multiply.
_COPIES_MAX = 8
#: Of the path in an error. It is copied for each value below it.
_PATH_CHARACTERS_MAX = 512


def parse(
    text: str, characters_max: int = TEXT_CHARACTERS_MAX, warn: Callable[[str], object] | None = None
) -> dict[str, Any]:
    """
    Parse HCL or JSON to plain values. This takes about 4 us for each word.

    @param warn: called with a message for each key that is set twice in one body. As in Consul, the last value counts.
    @return: the values by key; see the module for their structure.
    @raise HCLError: the message starts with C{At LINE:COLUMN:} if the position is known.
    """
    if len(text) > characters_max:
        raise HCLError(f"the text has more than {characters_max} characters")
    if text.lstrip()[:1] == "{":
        return _from_json(text)
    items = read(text, characters_max)
    _check_limits(Body(items), 0, 1)
    if warn is not None:
        _warn_repeated(items, warn)
    return _as_dict({}, items, "root")


def _check_limits(node: Node, depth: int, copies: int) -> None:
    """
    Refuse a tree whose values would be too deep or too many. In the values, each label is a level.

    @param copies: how often the node would be in the values.
    """
    if isinstance(node, Token):
        return
    if depth > DEPTH_MAX:
        raise error_at(node, TOO_DEEP)
    if copies > _COPIES_MAX:
        raise error_at(node, f"keys that differ only in case would repeat this block more than {_COPIES_MAX} times")
    if isinstance(node, Elements):
        for element in node.elements:
            _check_limits(element, depth + 1, copies)
        return
    spellings = Counter(key.casefold() for key in {item.keys[0] for item in node.items if len(item.keys) > 1})
    for item in node.items:
        _check_limits(item.value, depth + len(item.keys), copies * spellings.get(item.keys[0].casefold(), 1))


def _warn_repeated(items: list[Item], warn: Callable[[str], object]) -> None:
    seen_keys = set()
    for item in items:
        key = item.keys[0] if len(item.keys) == 1 else ""
        if isinstance(item.value, Token):
            if key in seen_keys:
                warn(f"key {quote(key)} is set again in line {item.line}: its last value counts")
            seen_keys.add(key)
        bodies = item.value.elements if isinstance(item.value, Elements) else [item.value]
        for body in bodies:
            if isinstance(body, Body):
                _warn_repeated(body.items, warn)


class Blocks(list[object]):
    """A list of repeated blocks. Only more blocks can be added to it."""


# ---- items to values ----


def _as_dict(into: dict[str, object], items: list[Item], where: str) -> dict[str, object]:
    """Add items to a dict. Repeated keys are merged with the values that are already there."""
    merged_keys = set()
    items_by_key: dict[str, list[Item]] = {}
    for item in items:
        if not item.keys:
            raise error_at(item, f"{where}: map must have string keys")
        key = item.keys[0]
        if key in merged_keys:
            continue
        name = f"{where}.{key}"[:_PATH_CHARACTERS_MAX]
        if len(item.keys) == 1:
            into[key] = _merge(into.get(key), item.value, name)
            continue
        # All blocks of this key are merged, whatever the case of their first word.
        merged_keys.add(key)
        blocks = into.get(key, [])
        if not isinstance(blocks, list):
            raise error_at(item, f"{name}: unknown type *ast.ObjectList")
        blocks = Blocks(blocks)
        if not items_by_key:
            for other in items:
                if other.keys:
                    items_by_key.setdefault(other.keys[0].casefold(), []).append(other)
        for other in items_by_key[key.casefold()]:
            inner = Item(other.keys[1:], other.value, other.places[:1])
            blocks.append(_as_dict({}, [inner], f"{name}[{len(blocks)}]"))
        into[key] = blocks
    return into


def _merge(old: object, node: Node, name: str) -> object:
    """Return the value of a repeated key. C{old} is the earlier value, or None."""
    if isinstance(node, Token):
        value = _token_value(node)
        if old is None or type(old) is type(value):
            return value
        return _convert_like(old, node, value, name)
    if isinstance(node, Body):
        added: list[object] = Blocks([_as_dict({}, node.items, f"{name}[0]")])
    else:
        added = _list_values(node, name)
    if old is None:
        return added
    if not isinstance(old, list):
        raise error_at(node, f"{name}: unknown type {'*ast.ObjectType' if isinstance(node, Body) else '*ast.ListType'}")
    if isinstance(old, Blocks):
        for index, element in enumerate(node.elements if isinstance(node, Elements) else []):
            if not isinstance(element, Body):
                kind = "ListType" if isinstance(element, Elements) else "LiteralType"
                raise error_at(element, f"{name}[{index}]: not an object type for map (*ast.{kind})")
    # The list was created here, so it can be changed.
    old.extend(added)
    return old


def _convert_like(old: object, node: Token, value: object, name: str) -> object:
    """Convert the value of a repeated key to the type of its first value."""
    if isinstance(old, str) and node.kind == "NUMBER":
        return node.text
    if isinstance(old, float) and isinstance(value, int) and node.kind == "NUMBER":
        return float(value)
    if isinstance(old, int) and not isinstance(old, bool) and isinstance(value, str) and node.kind == "STRING":
        try:
            return parse_int(value)
        except NumError as error:
            raise HCLError(str(error)) from None
    kind = " for string" if isinstance(old, str) else ""
    what = "unknown slice type: " if isinstance(old, list) else f"{name}: unknown type{kind} "
    raise error_at(node, f"{what}*ast.LiteralType")


def _list_values(node: Elements, name: str) -> list[object]:
    elements: list[object] = []
    for index, element in enumerate(node.elements):
        element_path = f"{name}[{index}]"
        if isinstance(element, Body):
            elements.append(_as_dict({}, element.items, element_path))
        elif isinstance(element, Elements):
            elements.append(_list_values(element, element_path))
        else:
            elements.append(_token_value(element))
    return elements


def _token_value(token: Token) -> object:
    if token.kind in ("STRING", "HEREDOC"):
        return text_of(token)
    if token.kind == "BOOL":
        return token.text == "true"
    try:
        return parse_int(token.text) if token.kind == "NUMBER" else parse_float(token.text)
    except NumError as error:
        raise error_at(token, str(error)) from None


# ---- JSON ----


def _from_json(text: str) -> dict[str, object]:
    try:
        value = json.loads(text)
    except json.JSONDecodeError as error:
        raise HCLError(error.msg, error.lineno, error.colno) from None
    except (RecursionError, ValueError) as error:
        raise HCLError(f"invalid JSON: {error}") from None
    if is_deep(value):
        raise HCLError(TOO_DEEP)
    return _json_dict(value)


def _json_dict(value: dict[str, object]) -> dict[str, object]:
    elements = {key: _json_element(inner) for key, inner in value.items()}
    return {key: [element] if isinstance(element, dict) else element for key, element in elements.items()}


def _json_element(value: object) -> object:
    if isinstance(value, dict):
        return _json_dict(value)
    if isinstance(value, list):
        return [_json_element(element) for element in value]
    return "" if value is None else value
