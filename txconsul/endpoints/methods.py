"""
All methods together. Each module of this package declares its own; importing this one imports them all.
"""

from __future__ import annotations

from importlib import import_module
from pkgutil import iter_modules

from txconsul import endpoints
from txconsul.door import method_registry

for _module in iter_modules(endpoints.__path__, f"{endpoints.__name__}."):
    import_module(_module.name)

#: Each method by its name.
METHODS = method_registry.METHODS
