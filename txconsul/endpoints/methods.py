"""
All methods together. Each module of this package and its subpackages declares its own; importing this one imports
those modules.
"""

from __future__ import annotations

from importlib import import_module
from pkgutil import walk_packages

from txconsul import endpoints
from txconsul.door import method_registry

#: These declare no methods, and client agents do not need them.
NOT_IMPORTED = {
    "txconsul.endpoints.acl.binding_rule_evaluation",
    "txconsul.endpoints.mesh.unused_fields",
    "txconsul.endpoints.operator.promotion_rules",
    "txconsul.endpoints.replicated_writes",
}

for _module in walk_packages(endpoints.__path__, f"{endpoints.__name__}."):
    if _module.name not in NOT_IMPORTED:
        import_module(_module.name)

#: Each method by its name.
METHODS = method_registry.METHODS
