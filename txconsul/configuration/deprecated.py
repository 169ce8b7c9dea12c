"""
Keys of older versions. Each value moves to the new key, unless that is set too, with a warning.

Source: the deprecated keys of Consul's "Agent configuration file reference" and its upgrade notes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

#: Old key and new key, in the order of their warnings.
_MOVED_ACL = {
    "acl.tokens.agent_master": "acl.tokens.agent_recovery",
    "acl_agent_master_token": "acl.tokens.agent_recovery",
    "acl_agent_token": "acl.tokens.agent",
    "acl_token": "acl.tokens.default",
    "acl.tokens.master": "acl.tokens.initial_management",
    "acl_master_token": "acl.tokens.initial_management",
    "acl_replication_token": "acl.tokens.replication",
    "enable_acl_replication": "acl.enable_token_replication",
    "acl_datacenter": "primary_datacenter",
    "acl_default_policy": "acl.default_policy",
    "acl_down_policy": "acl.down_policy",
    "acl_ttl": "acl.token_ttl",
    "acl_enable_key_list_policy": "acl.enable_key_list_policy",
}
_MOVED_JOINS = {"start_join": "retry_join", "start_join_wan": "retry_join_wan"}
_MOVED_TLS = {
    "ca_file": "tls.defaults.ca_file",
    "ca_path": "tls.defaults.ca_path",
    "cert_file": "tls.defaults.cert_file",
    "key_file": "tls.defaults.key_file",
    "tls_cipher_suites": "tls.defaults.tls_cipher_suites",
    "tls_min_version": "tls.defaults.tls_min_version",
    "verify_incoming": "tls.defaults.verify_incoming",
    "verify_incoming_https": "tls.https.verify_incoming",
    "verify_incoming_rpc": "tls.internal_rpc.verify_incoming",
    "verify_outgoing": "tls.defaults.verify_outgoing",
    "verify_server_hostname": "tls.internal_rpc.verify_server_hostname",
}
_MOVED_UI = {"ui": "ui_config.enabled", "ui_dir": "ui_config.dir", "ui_content_path": "ui_config.content_path"}
#: Consul's reference lists this key in both places.
_MOVED_XDS = {"enable_xds_load_balancing": "performance.enable_xds_load_balancing"}
OLD_KEYS = _MOVED_ACL | _MOVED_JOINS | _MOVED_TLS | _MOVED_UI | _MOVED_XDS
#: Older names of TLS versions.
_TLS_VERSIONS = {"tls10": "TLSv1_0", "tls11": "TLSv1_1", "tls12": "TLSv1_2", "tls13": "TLSv1_3"}


def move_deprecated(values: dict[str, Any]) -> list[str]:
    """
    Move the values of deprecated keys in one file to their new keys, in place.

    @return: the warnings.
    """
    warnings: list[str] = []
    for old, new, value in _pop_old_keys(values, _MOVED_ACL, warnings):
        _set_default(values, new, value)
        if old == "acl_replication_token":
            _ensure_block(values, "acl")["enable_token_replication"] = True
        elif old == "acl_datacenter":
            _ensure_block(values, "acl")["enabled"] = True
    for old, new in _MOVED_JOINS.items():
        addresses = values.pop(old, None)
        if addresses:
            values[new] = [*values.get(new, []), *addresses]
            warnings.append(_deprecation_warning(old, new))
    bolt = values.pop("raft_boltdb", None)
    if bolt is not None:
        _set_default(values, "raft_logstore.boltdb.no_freelist_sync", bolt.get("NoFreelistSync", False))
        warnings.append(_deprecation_warning("raft_boltdb", "raft_logstore.boltdb"))
    for old, new, value in _pop_old_keys(values, _MOVED_TLS, warnings):
        if old == "tls_min_version" and isinstance(value, str) and value in _TLS_VERSIONS:
            version = _TLS_VERSIONS[value]
            warnings.append(f"'tls_min_version' value '{value}' is deprecated, please specify '{version}' instead")
            value = version
        _set_default(values, new, value)
        if old == "verify_incoming":
            # The old key never applied to gRPC.
            _set_default(values, "tls.grpc.verify_incoming", False)
    for _, new, value in _pop_old_keys(values, _MOVED_XDS, warnings):
        _set_default(values, new, value)
    if values.pop("tls_prefer_server_cipher_suites", None) is not None:
        warnings.append("The 'tls_prefer_server_cipher_suites' field is deprecated and will be ignored.")
    return warnings


def move_user_interface(values: dict[str, object]) -> list[str]:
    """Move the old keys of the web interface, which flags may set too, in the merged configuration."""
    warnings: list[str] = []
    for _, new, value in _pop_old_keys(values, _MOVED_UI, warnings):
        _set_default(values, new, value)
    return warnings


def _pop_old_keys(
    values: dict[str, Any], keys: Mapping[str, str], warnings: list[str]
) -> Iterator[tuple[str, str, object]]:
    """Remove each deprecated key that is set, add a warning, and yield it with its new key and its value."""
    for old_key, new_key in keys.items():
        *path, last_name = old_key.split(".")
        block = values
        for name in path:
            block = block.get(name, {})
        value = block.pop(last_name, None)
        if value is not None:
            yield old_key, new_key, value
            warnings.append(_deprecation_warning(old_key, new_key))


def _deprecation_warning(old: str, new: str) -> str:
    return f"The '{old}' field is deprecated. Use the '{new}' field instead."


def _ensure_block(values: dict[str, Any], dotted: str) -> dict[str, object]:
    for name in dotted.split("."):
        values = values.setdefault(name, {})
    return values


def _set_default(values: dict[str, object], dotted: str, value: object) -> None:
    path, _, last = dotted.rpartition(".")
    (_ensure_block(values, path) if path else values).setdefault(last, value)
