"""
All methods together. Each module of this package and its subpackages declares its own; importing this one imports them
all.
"""

from __future__ import annotations

from importlib import import_module
from pkgutil import walk_packages

from txconsul import endpoints
from txconsul.door import method_registry

for _module in walk_packages(endpoints.__path__, f"{endpoints.__name__}."):
    import_module(_module.name)

#: Each method by its name.
METHODS = method_registry.METHODS
