"""The tables of docs/configuration.md: C{python -m txconsul.configuration.settings_reference} prints them."""

from __future__ import annotations

from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.setting_declaration import Setting
from txconsul.configuration.value_types import Scalar


def _format_default(setting: Setting) -> str:
    """Format a setting's default for the table; empty if it has none."""
    value = setting.default
    if value is None and not setting.otherwise and isinstance(setting.type.kind, Scalar):
        value = {"bool": False, "int": 0, "uint": 0}.get(setting.type.kind.name)
    default = setting.otherwise if value is None else _as_code(value)
    development = "" if setting.dev is None else f"{_as_code(setting.dev)} with `-dev`"
    return ", ".join(filter(None, (default, development)))


def _as_code(value: object) -> str:
    if isinstance(value, float):
        return f"`{value:g}`"
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"


def reference() -> str:
    """Settings with an effect as a table, and the names of all others."""
    rows: dict[tuple[str, str], list[str]] = {}  # settings with the same effect and default share a row
    unused: dict[str, list[str]] = {}
    for key, setting in sorted(SETTINGS.items()):
        block, _, name = key.rpartition(".")
        if setting.help:
            names = rows.setdefault((setting.help, _format_default(setting)), [])
            names.append(f"`{key}`" + "†" * setting.reload + (f", `-{setting.flag}`" if setting.flag else ""))
        elif not setting.fixed:
            unused.setdefault(block, []).append(f"`{name}`")
    lines = ["| key and flag | effect | default |", "|---|---|---|"]
    lines += [f"| {', '.join(names)} | {effect} | {default} |" for (effect, default), names in rows.items()]
    lines += ["", "## Settings without effect", "", "A warning names those that would change something in Consul.", ""]
    lines += [
        f"- `{block}`: {', '.join(names)}" if block else f"- {', '.join(names)}" for block, names in unused.items()
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(reference(), end="")
