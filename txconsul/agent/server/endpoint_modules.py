"""
Loads what endpoints import inside their functions.

Client agents load all endpoints for their declarations, but do not run those of servers. So large modules that only
these need are imported where they are used. A server loads them at its start, so that no request waits for the disk.
"""

from __future__ import annotations

from importlib import import_module

MODULES = (
    "txconsul.acl.ignored_restrictions",
    "txconsul.connect.chain_targets",
    "txconsul.connect.compiled_chain",
    "txconsul.connect.envoy_validation",
    "txconsul.connect.ca.key_pair_validation",
    "txconsul.api.methods.acl.binding_rule_evaluation",
    "txconsul.api.methods.mesh.unused_fields",
    "txconsul.language.query_template",
    "txconsul.records.config_entry.envoy.extensions",
    "txconsul.records.config_entry.envoy.warnings",
    "txconsul.state.mesh.exported_chains",
    "txconsul.state.query_template",
)


def load_endpoint_modules() -> None:
    """Import L{MODULES}, and the largest library that PyJWT loads for the first auth method."""
    for name in (*MODULES, "urllib.request"):
        import_module(name)
