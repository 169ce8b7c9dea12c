"""The examples of docs/extending.md."""

import re

from tests import ROOT


def examples(heading: str) -> list[str]:
    """The code in docs/extending.md, from a heading on."""
    text = (ROOT / "docs" / "extending.md").read_text().partition(f"## {heading}\n")[2]
    return re.findall(r"```python\n(.*?)```", text, re.DOTALL)
