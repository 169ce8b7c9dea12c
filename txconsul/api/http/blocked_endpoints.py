"""The rule of C{http_config.block_endpoints}: it blocks a path under each of its names."""

from __future__ import annotations

from txconsul.api.http.request_target import RequestTarget

_KV = b"/v1/kv/"
_KV_EXTENSIONS = b"/v1/txconsul/kv"


def is_blocked(prefixes: tuple[bytes, ...], method: str, target: RequestTarget) -> bool:
    """Whether the path of a request, or the path of the same keys below C{/v1/kv/}, starts with a blocked prefix."""
    return any(path.startswith(prefixes) for path in (target.path, *_standard_paths(method, target)))


def _standard_paths(method: str, target: RequestTarget) -> list[bytes]:
    """The paths in Consul's API with the same data. The extensions name keys in their path or in a parameter."""
    if not target.path.startswith(_KV_EXTENSIONS):
        return []
    named = [_KV + target.get(name).encode("utf-8", "surrogateescape") for name in ("prefix", "key", "ttl_of")]
    return named if method == "GET" else [*named, _KV + target.path[len(_KV_EXTENSIONS) + 1 :]]
