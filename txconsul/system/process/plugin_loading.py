"""
Find Twisted plugins by their names, and verify them against their interfaces.

The plugins that come with txconsul are looked at first. So no other package can replace them, and an agent that uses
only these does not search Python's path at its start.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from importlib import import_module
from types import ModuleType

from zope.interface import Invalid
from zope.interface.verify import verifyObject

from txconsul.errors import TxconsulError
from txconsul.interfaces import (
    IAddressProvider,
    IAuthMethodFactory,
    ICAProviderFactory,
    ICheckKind,
    IMetricExporterFactory,
    IRaftStoreProvider,
    ITransportProvider,
)


class PluginError(TxconsulError):
    """A plugin is not installed, or cannot be used."""


@dataclass(frozen=True)
class PluginKind[Plugin]:
    """
    The plugins of one interface. Each has a C{name}.

    @ivar noun: what they are called in messages.
    @ivar built_in: the module in C{twisted.plugins} with those that come with txconsul; empty for none.
    @ivar given: see L{including}.
    """

    interface: type[Plugin]
    noun: str
    built_in: str = ""
    given: tuple[object, ...] = ()

    def including(self, plugins: Iterable[object]) -> PluginKind[Plugin]:
        """
        The same kind, with plugins that a program gave to its agent: C{configuration.plugins}. They need not be
        installed, and come before all others. Those of other interfaces are ignored.
        """
        return replace(self, given=tuple(plugins))

    def installed(self) -> Iterator[tuple[str, Plugin]]:
        """Yield each plugin, not verified, with its name. After the built-in ones, this reads directories."""
        known_plugins = self._own()
        yield from ((_name_of(plugin), plugin) for plugin in known_plugins)
        from twisted.plugin import IPlugin

        # The cache of getPlugins needs a writable installation, and misses changes in what a module imports.
        for _, module in import_plugin_modules():
            for value in [] if isinstance(module, str) else list(vars(module).values()):
                is_plugin = IPlugin.providedBy(value) and self.interface.providedBy(value)  # type: ignore[attr-defined]
                if is_plugin and not any(value is other for other in known_plugins):
                    yield _name_of(value), value

    def without_search(self) -> list[tuple[str, Plugin]]:
        """Like L{installed}, but only the given and the built-in plugins. This reads no directories."""
        return [(_name_of(plugin), plugin) for plugin in self._own()]

    def names(self) -> list[str]:
        """The names of all installed plugins, sorted."""
        return sorted({name for name, _ in self.installed()})

    def find(self, name: str) -> Plugin | None:
        """
        Return the plugin with this name, or None if there is none.

        @raise PluginError: it does not provide the whole interface.
        """
        plugin = next((plugin for its_name, plugin in self.installed() if its_name == name), None)
        if plugin is not None:
            self.verify(plugin)
        return plugin

    def get(self, name: str) -> Plugin:
        """
        Like L{find}, for a plugin that must exist.

        @raise PluginError: there is none; the text lists the installed ones.
        """
        plugin = self.find(name)
        if plugin is None:
            installed = ", ".join(self.names()) or "none"
            raise PluginError(f"unknown {self.noun} {name!r}; installed: {installed}{describe_import_errors()}")
        return plugin

    def verify(self, plugin: Plugin) -> None:
        """@raise PluginError: an attribute or a method is missing, or a method has the wrong parameters."""
        try:
            verifyObject(self.interface, plugin)
        except Invalid as error:
            raise PluginError(f"the {self.noun} {_name_of(plugin)!r} is broken: {error}") from None

    def _own(self) -> list[Plugin]:
        values = vars(import_module(f"twisted.plugins.{self.built_in}")).values() if self.built_in else ()
        return [value for value in (*self.given, *values) if self.interface.providedBy(value)]  # type: ignore[attr-defined]


def import_plugin_modules() -> Iterator[tuple[str, ModuleType | str]]:
    """Import the modules in C{twisted.plugins}, except Twisted's own. Yield each name with the module or its error."""
    import pkgutil

    from twisted import plugins

    own = os.path.dirname(plugins.__file__)
    for info in pkgutil.iter_modules(plugins.__path__):
        if info.name.startswith(("twisted_", "cred_")) and os.path.exists(os.path.join(own, f"{info.name}.py")):
            continue
        name = f"twisted.plugins.{info.name}"
        try:
            module = import_module(name)
        except (Exception, SystemExit) as error:
            yield name, f"{type(error).__name__}: {error}"
        else:
            yield name, module


def describe_import_errors() -> str:
    """For the end of an error about an unknown plugin: the modules that may have it, but cannot be imported."""
    errors = [(name, result) for name, result in import_plugin_modules() if isinstance(result, str)]
    return "".join(f"; {name} cannot be imported: {error}" for name, error in errors)


def _name_of(plugin: object) -> str:
    return str(getattr(plugin, "name", type(plugin).__name__))


TRANSPORTS: PluginKind[ITransportProvider] = PluginKind(ITransportProvider, "transport", "txconsul_transports")
RAFT_BACKENDS: PluginKind[IRaftStoreProvider] = PluginKind(IRaftStoreProvider, "Raft backend", "txconsul_stores")
CA_PROVIDERS: PluginKind[ICAProviderFactory] = PluginKind(ICAProviderFactory, "CA provider", "txconsul_factories")
AUTH_METHODS: PluginKind[IAuthMethodFactory] = PluginKind(IAuthMethodFactory, "auth method type", "txconsul_factories")
METRIC_EXPORTERS: PluginKind[IMetricExporterFactory] = PluginKind(
    IMetricExporterFactory, "metric sink", "txconsul_factories"
)
ADDRESS_PROVIDERS: PluginKind[IAddressProvider] = PluginKind(IAddressProvider, "address provider", "txconsul_providers")
CHECKS: PluginKind[ICheckKind] = PluginKind(ICheckKind, "health check")
