"""The rule of C{http_config.block_endpoints}: it blocks a path under each of its names."""

from __future__ import annotations

from txconsul.api.request_target import Target

_KV = b"/v1/kv/"
_KV_EXTENSIONS = b"/v1/txconsul/kv"


def is_blocked(prefixes: tuple[bytes, ...], method: str, target: Target) -> bool:
    """Whether the path of a request, or the path of the same keys below C{/v1/kv/}, starts with a blocked prefix."""
    return target.path.startswith(prefixes) or _standard_path(method, target).startswith(prefixes)


def _standard_path(method: str, target: Target) -> bytes:
    """The path in Consul's API with the same data. Writes of the extensions name a key, and reads name a prefix."""
    if not target.path.startswith(_KV_EXTENSIONS):
        return target.path
    if method == "GET":
        return _KV + target.get("prefix").encode("utf-8", "surrogateescape")
    return _KV + target.path[len(_KV_EXTENSIONS) + 1 :]
