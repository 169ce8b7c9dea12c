"""Keep the former names of a public class's attributes working."""

from __future__ import annotations

from warnings import warn


class FormerName:
    """A class attribute that reads and writes the attribute C{new_name}, with a C{DeprecationWarning}."""

    def __init__(self, new_name: str) -> None:
        self._new_name = new_name

    def __set_name__(self, owner: type, name: str) -> None:
        self._warning = f"{owner.__name__}.{name} is now called {self._new_name}"

    def __get__(self, instance: object, owner: type) -> object:
        if instance is None:
            return self
        warn(self._warning, DeprecationWarning, stacklevel=2)
        return getattr(instance, self._new_name)

    def __set__(self, instance: object, value: object) -> None:
        warn(self._warning, DeprecationWarning, stacklevel=2)
        setattr(instance, self._new_name, value)
