"""
All methods together. Each module of this package and its subpackages declares its own; importing this one imports
those modules.
"""

from __future__ import annotations

from importlib import import_module
from pkgutil import walk_packages

from txconsul.api import methods
from txconsul.door import method_registry

#: These declare no methods, and client agents do not need them.
NOT_IMPORTED = {
    "txconsul.api.methods.acl.binding_rule_evaluation",
    "txconsul.api.methods.mesh.unused_fields",
    "txconsul.api.methods.replicated_writes",
}

for _module in walk_packages(methods.__path__, f"{methods.__name__}."):
    if _module.name not in NOT_IMPORTED:
        import_module(_module.name)

#: Each method by its name.
METHODS = method_registry.METHODS
