"""The public names of docs/extending.md, and the examples of the pages in docs/extending."""

import re
from collections.abc import Iterator
from importlib import import_module

from tests import ROOT

PAGE = ROOT / "docs" / "extending.md"
PAGES = ROOT / "docs" / "extending"


def examples(page: str) -> list[str]:
    """Return the blocks of Python on a page, such as C{"checks"}."""
    text = (PAGES / f"{page}.md").read_text()
    return re.findall(r"```python\n(.*?)```", text, re.DOTALL)


def public_names() -> Iterator[str]:
    """Yield C{module:name} for each name in the table of public modules. Fail if no module of its row has it."""
    for cell, names in re.findall(r"^\| (`txconsul[^|]*) \| ([^|]*) \|", PAGE.read_text(), re.MULTILINE):
        modules = [import_module(name) for name in re.findall(r"`([\w.]+)`", cell)]
        for name in modules[0].__all__ if names == "all" else re.findall(r"`(\w+)`", names):
            owners = [module.__name__ for module in modules if hasattr(module, name)]
            assert owners, f"extending.md: {cell} has no {name}"
            # Another module of the row may only import it.
            origin = getattr(getattr(import_module(owners[0]), name), "__module__", "")
            exporting = [module.__name__ for module in modules if name in getattr(module, "__all__", ())]
            for owner in sorted({origin if origin in owners else owners[0], *exporting}):
                yield f"{owner}:{name}"
