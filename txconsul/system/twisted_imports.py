"""
Imports Twisted without two libraries that it does not need in an agent.

Twisted imports C{asyncio} for one function and two annotations, and C{http.cookiejar} for a deprecated alias. With
C{ssl} and C{urllib.request} below them, these would take several MB in every agent.

The substitutes exist only while Twisted's modules are imported. Any later import gets the real library.
"""

from __future__ import annotations

import sys
from collections.abc import Coroutine
from importlib import import_module
from types import ModuleType


class _Substitute(ModuleType):
    """Stands for a module that is not loaded. It loads that module for any name that it lacks."""

    def __getattr__(self, name: str) -> object:
        if name.startswith("__"):  # the import system asks for __path__
            raise AttributeError(name)
        self.remove()
        return getattr(import_module(self.__name__), name)

    def remove(self) -> None:
        """Let later imports load the real module."""
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]


class _OnlyForAnnotations:
    """Stands for a class in an annotation. It is no class, so C{isinstance}, a call or a subclass raises TypeError."""

    def __getitem__(self, parameters: object) -> _OnlyForAnnotations:
        return self


def _is_coroutine(value: object) -> bool:
    return isinstance(value, Coroutine)


def import_twisted() -> None:
    """Import the modules of Twisted that would load these libraries. Only for a process that has no threads yet."""
    asyncio = _Substitute("asyncio")
    classes = {"Future": _OnlyForAnnotations(), "AbstractEventLoop": _OnlyForAnnotations()}
    vars(asyncio).update(classes, iscoroutine=_is_coroutine)
    substitutes = [asyncio, _Substitute("http.cookiejar")]
    for substitute in substitutes:
        sys.modules.setdefault(substitute.__name__, substitute)
    try:
        defer = import_module("twisted.internet.defer")
    finally:
        for substitute in substitutes:
            substitute.remove()
    for name, placeholder in classes.items():
        if vars(defer).get(name) is placeholder:
            delattr(defer, name)  # any later use raises NameError, also a comparison
