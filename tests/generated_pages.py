"""The tables and lists of the manual that follow from the code. C{script/generate} writes them."""

import ast
import re

from tests.sources import modules
from txconsul.cli.command_table import COMMANDS
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.setting_declaration import Setting
from txconsul.configuration.value_types import Scalar
from txconsul.connect.envoy_variables import HARMLESS
from txconsul.metrics.jobs import KINDS
from txconsul.metrics.names import METRICS, Described
from txconsul.records.operator import client_problems
from txconsul.records.operator.entrances import FAILING_REQUESTS

#: The codes that agents send, and that the doctor reports under another name.
_RENAMED_CODES = {
    client_problems.AWAITED_AGENT,
    client_problems.EXPIRED_CERTIFICATE,
    client_problems.ROLLING_CHANGE,
    client_problems.UNKNOWN_TOKEN,
}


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


def settings_tables() -> str:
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
    lines += [
        "",
        "## Settings without effect",
        "",
        "The agent accepts these keys, but ignores them. It warns about each that would change something in Consul.",
        "",
    ]
    lines += [
        f"- `{block}`: {', '.join(names)}" if block else f"- {', '.join(names)}" for block, names in unused.items()
    ]
    return "\n".join(lines) + "\n"


def metrics_table() -> str:
    """The table at the end of docs/metrics.md."""
    rows: dict[Described, list[str]] = {}  # metrics with the same description share a row
    for name, metric in METRICS.items():
        rows.setdefault(metric, []).append(f"`{name}`")
    lines = ["| metric | type and labels | meaning |", "|---|---|---|"]
    for metric, names in rows.items():
        kind = ", ".join([metric.kind, *(f"`{label}`" for label in metric.labels.split())])
        lines.append(f"| {', '.join(names)} | {kind} | {metric.help.replace('C{', '`').replace('}', '`')} |")
    return "\n".join(lines) + "\n"


def commands_page() -> str:
    """Return the page that lists all commands."""
    lines = [
        "# All commands",
        "",
        "`txconsul COMMAND -h` lists a command's flags. [Command line](cli.md) describes what all commands share.",
        "",
        "| command | what it does |",
        "|---|---|",
        *(f"| `{' '.join(words)}` | {row.synopsis} |" for words, row in sorted(COMMANDS.items()) if row.target),
    ]
    return "\n".join(lines) + "\n"


def envoy_variables_page() -> str:
    """Return the page that lists the safe variables of Envoy."""
    lines = [
        "# Safe variables of Envoy",
        "",
        "These variables need no [extra permission](extensions.md#permissions) in headers and access logs.",
        "",
        ",\n".join(f"`{name}`" for name in sorted(HARMLESS)),
    ]
    return "\n".join(lines) + "\n"


def finding_names() -> list[str]:
    """Return the names of the doctor's findings: the hyphenated strings in its rules and among the agents' codes."""
    strings = {
        node.value
        for name, path in modules().items()
        if name.startswith("txconsul.features.doctor.rules.") or name == client_problems.__name__
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }
    names = {text for text in strings if re.fullmatch(r"[a-z]+(-[a-z]+)+", text)}
    return sorted(names - _RENAMED_CODES | {FAILING_REQUESTS})


def findings_page() -> str:
    """Return the page that lists the doctor's findings and the background jobs."""
    lines = [
        "# Names of findings and jobs",
        "",
        "## Findings",
        "",
        "Scripts and alerts can match these names. The [doctor](troubleshooting.md#ask-the-doctor) prints",
        "them in brackets, and `GET /v1/txconsul/diagnosis` returns them as `Problem`.",
        "",
        ",\n".join(f"`{name}`" for name in finding_names()),
        "",
        "## Background jobs",
        "",
        "`area` and `name` are labels of the [metrics](metrics.md) `job.failing` and `job.last_success`.",
        "",
        "| area | names |",
        "|---|---|",
    ]
    areas: dict[str, list[str]] = {}
    for name, kind in sorted(KINDS.items()):
        areas.setdefault(kind.area, []).append(f"`{name}`")
    lines += [f"| `{area}` | {', '.join(names)} |" for area, names in sorted(areas.items())]
    return "\n".join(lines) + "\n"


#: The pages that are generated as a whole, by their paths.
WHOLE_PAGES = {
    "docs/commands.md": commands_page,
    "docs/findings.md": findings_page,
    "docs/mesh/envoy-variables.md": envoy_variables_page,
}
