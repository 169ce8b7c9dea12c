"""
Copies the checkout, with the values of C{tiny_thresholds.txt} in its source. There, small data takes the paths that are
meant for large data::

    python -m tests.tiny_thresholds NEW_DIRECTORY
"""

import ast
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests import ROOT


def tiny_sources() -> Iterator[tuple[Path, bytes]]:
    """Yield the relative path and the changed source of each listed module."""
    for line in (ROOT / "tests/tiny_thresholds.txt").read_text().splitlines():
        if not line.startswith("#"):
            module, *pairs = line.split()
            path = Path("txconsul", f"{module}.py")
            try:
                yield path, with_values((ROOT / path).read_bytes(), dict(pair.split("=") for pair in pairs))
            except (OSError, LookupError) as error:
                raise LookupError(f"correct the line of {module} in tests/tiny_thresholds.txt: {error}") from None


def with_values(source: bytes, values: Mapping[str, str]) -> bytes:
    """
    Return a module's source with other values for some constants or defaults. Its lines keep their numbers.

    @raise LookupError: a name does not have exactly one definition on one line.
    """
    lines = source.splitlines(keepends=True)
    found = [(name, old) for name, old in _definitions(ast.parse(source).body) if name in values]
    for wanted in values:
        if [old.lineno == old.end_lineno for name, old in found if name == wanted] != [True]:
            raise LookupError(f"{wanted} needs exactly one definition, on one line")
    for name, old in sorted(found, key=lambda one: -one[1].col_offset):
        line = lines[old.lineno - 1]
        lines[old.lineno - 1] = line[: old.col_offset] + values[name].encode() + line[old.end_col_offset :]
    return b"".join(lines)


def _definitions(statements: list[ast.stmt]) -> Iterator[tuple[str, ast.expr]]:
    """Yield the name and the expression of each constant, and of each default of a parameter."""
    for statement in statements:
        match statement:
            case ast.Assign([ast.Name(name)], value):
                yield name, value
            case ast.Assign([ast.Tuple(names)], ast.Tuple(values)):
                yield from zip(map(ast.unparse, names), values, strict=False)
            case ast.FunctionDef(args=ast.arguments(args=parameters, defaults=defaults)):
                yield from zip((one.arg for one in reversed(parameters)), reversed(defaults), strict=False)
            case ast.ClassDef(body=body):
                yield from _definitions(body)


def make_copy(directory: Path) -> None:
    """Copy the files that git does not ignore to a new directory, and make the thresholds tiny there."""
    directory.mkdir()
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, directory / name)
    for path, source in tiny_sources():
        (directory / path).write_bytes(source)


if __name__ == "__main__":
    make_copy(Path(sys.argv[1]))
