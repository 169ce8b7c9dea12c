"""The differences between the recorded result of a step and today's."""

import json
import re
from collections.abc import Iterator
from typing import Any

from tests.conformance.placeholders import replace_printed_indexes
from tests.conformance.scenario import Result, Step

#: Stands for a value that differed between two runs of Consul, and matches anything.
VOLATILE = "<volatile>"
#: The kinds of steps that only prepare others.
_NOT_COMPARED = {"sleep", "start", "stop", "background", "file"}


def compare(step: Step, recorded: Result, observed: Result) -> list[str]:
    """Return a line for each difference."""
    if _NOT_COMPARED.intersection(step):
        return []
    return list(_differences(_compared_part(step, recorded), _compared_part(step, observed), ""))


def common_part(step: Step, first: Result, second: Result) -> Result:
    """Return what to record of two runs of a step."""
    for pointer in step.get("ignore") or []:
        # An item of a list stays, or the comparison would remove the next one too.
        if not re.search(r"/\d+(/|$)", pointer):
            first, second = _without(first, pointer), _without(second, pointer)
    return _common(first, second) if step.get("ordered") else _common(_sorted(first), _sorted(second))


def _compared_part(step: Step, result: Result) -> Result:
    if not step.get("exact"):
        result = _without_wording(result)
    for pointer in step.get("ignore") or []:
        result = _without(result, pointer)
    return result if step.get("ordered") else _sorted(result)


def _without_wording(result: Result) -> Result:
    """Return a result without the texts of errors, and without the spacing of a command's output."""
    if isinstance(result.get("body"), str) and result.get("status", 0) >= 400:
        return {**result, "body": "<error text>" if result["body"].strip() else ""}
    if "exit" not in result:
        return result
    if result["exit"] != 0:
        return {"exit": "<non-zero>"}
    result = _without(result, "/stderr")
    if isinstance(output := result.get("stdout"), str) and output != VOLATILE:
        lines = replace_printed_indexes(output).splitlines()
        result["stdout"] = [re.sub(r"[ \t]+", " ", line).strip() for line in lines]
    return result


def _without(value: Any, pointer: str) -> Any:
    """Return a copy of a value without what a JSON pointer names. C{*} stands for each member."""
    first, _, rest = pointer.strip("/").partition("/")
    if isinstance(value, list):
        return list(_without(dict(enumerate(value)), pointer).values())
    if not first or not isinstance(value, dict):
        return value
    named = {key for key in value if first in ("*", str(key))}
    if rest:
        return value | {key: _without(value[key], rest) for key in named}
    return {key: item for key, item in value.items() if key not in named}


def _sorted(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _sorted(item) for key, item in value.items()}
    if isinstance(value, list):
        return sorted(map(_sorted, value), key=lambda item: json.dumps(item, sort_keys=True))
    return value


def _common(first: Any, second: Any) -> Any:
    if isinstance(first, dict) and isinstance(second, dict):
        return {key: _common(first.get(key, VOLATILE), second.get(key, VOLATILE)) for key in first | second}
    if isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
        return list(map(_common, first, second, strict=False))
    return first if first == second else VOLATILE


def _differences(want: Any, got: Any, path: str) -> Iterator[str]:
    if isinstance(want, dict) and isinstance(got, dict):
        for key in sorted(want | got):
            if key not in want:
                yield f"{path}/{key}: not wanted, got {_short(got[key])}"
            elif key in got:
                yield from _differences(want[key], got[key], f"{path}/{key}")
            elif want[key] != VOLATILE:
                yield f"{path}/{key}: missing, want {_short(want[key])}"
    elif isinstance(want, list) and isinstance(got, list) and len(want) == len(got):
        for index, item in enumerate(want):
            yield from _differences(item, got[index], f"{path}/{index}")
    elif want != VOLATILE and (want != got or type(want) is not type(got)):
        yield f"{path}: want {_short(want)}, got {_short(got)}"


def _short(value: Any) -> str:
    text = json.dumps(value)
    return text if len(text) <= 160 else text[:157] + "..."
