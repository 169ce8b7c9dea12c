"""C{txconsul plugins}: list the installed plugins, without an agent."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from os.path import abspath, exists, join
from types import ModuleType
from typing import Any, NamedTuple
lazy import json

from txconsul.cli.command_call import FORMAT_FLAG, Call, command
from txconsul.system.process import plugin_loading


class _Row(NamedTuple):
    """@ivar problem: why it cannot be used; empty if it can."""

    kind: str
    name: str
    module: str
    problem: str


@command(FORMAT_FLAG, arguments=0)
def run(call: Call) -> int:
    """
    Usage: txconsul plugins [options]

      Lists the plugins that an agent of this installation can use: their kinds,
      names and modules. The exit status is 2 if one is broken, cannot be
      imported, has the name of another, or is not found because of a mistake.
    """
    as_json = call.wants_json()
    rows = list(_find_plugins())
    if as_json:
        call.print(json.dumps([{key.title(): value for key, value in row._asdict().items()} for row in rows], indent=3))
    else:
        table = [("Kind", "Name", "Module", "Status"), *[(*row[:3], row.problem or "ok") for row in rows]]
        widths = [max(map(len, column)) for column in zip(*table, strict=True)]
        for line in table:
            call.print("  ".join(map(str.ljust, line, widths, strict=False)).rstrip())
    return 2 if any(row.problem for row in rows) else 0


def _find_plugins() -> Iterator[_Row]:
    modules = dict(plugin_loading.import_plugin_modules())
    origins = {
        id(value): name
        for name, module in reversed(modules.items())
        if not isinstance(module, str)
        for value in vars(module).values()
    }
    for kind in vars(plugin_loading).values():
        if not isinstance(kind, plugin_loading.PluginKind):
            continue
        first: dict[str, object] = {}
        rows = []
        # A module that has a plugin under two names, or imports it from another, does not make it a second one.
        for name, plugin in {id(plugin): (name, plugin) for name, plugin in kind.installed()}.values():
            problem = ""
            try:
                kind.verify(plugin)
            except plugin_loading.PluginError as error:
                problem = f"broken: {' '.join(str(error).partition(' is broken: ')[2].split())}"
            if first.setdefault(name, plugin) is not plugin:
                problem = f"not used: the name is taken by {origins.get(id(first[name]), 'another plugin')}"
            rows.append(_Row(kind.noun, name, origins.get(id(plugin), type(plugin).__module__), problem))
        yield from sorted(rows, key=lambda row: row.name)
        yield from _find_absent(kind, modules)
    yield from _find_ignored_directories()
    for name, module in modules.items():
        if isinstance(module, str):
            yield _Row("-", "-", name, f"broken: cannot be imported: {' '.join(module.split())}")


def _find_absent(kind: plugin_loading.PluginKind[Any], modules: Mapping[str, ModuleType | str]) -> Iterator[_Row]:
    """Yield a row for each object or class that has the interface of a plugin kind, but that no agent would load."""
    interface: Any = kind.interface
    module_variables = [
        (name, variable, value)
        for name, module in modules.items()
        if not isinstance(module, str)
        for variable, value in vars(module).items()
    ]
    installed_ids = {id(plugin) for _, plugin in kind.installed()}
    instances = [value for _, _, value in module_variables if interface.providedBy(value)]
    for module_name, variable, value in module_variables:
        if id(value) in installed_ids or variable.startswith("_"):
            continue
        if interface.providedBy(value):
            problem = f"{variable} does not provide IPlugin: use @implementer(IPlugin, {interface.__name__})"
        elif isinstance(value, type) and interface.implementedBy(value):
            if any(isinstance(instance, value) for instance in instances):
                continue
            problem = f"{variable} is a class: the module needs an instance of it"
        else:
            continue
        name = getattr(value, "name", None)
        yield _Row(kind.noun, name if isinstance(name, str) else "-", module_name, f"not found: {problem}")


def _find_ignored_directories() -> Iterator[_Row]:
    """Find the directories C{twisted/plugins} that Twisted takes for those of another installation of itself."""
    for twisted in dict.fromkeys(abspath(join(entry, "twisted")) for entry in sys.path):
        directory = join(twisted, "plugins")
        if exists(join(directory, "__init__.py")) and not exists(join(twisted, "plugin.py")):
            yield _Row("-", "-", directory, "not found: Twisted ignores this directory: delete its __init__.py")
