"""Kubeconfigs for tests."""

from typing import Any


def document(user: dict[str, Any], name: str = "one", **cluster: Any) -> dict[str, Any]:
    """Return a kubeconfig with one context."""
    return {
        "current-context": name,
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "clusters": [{"name": name, "cluster": {"server": f"https://{name}", **cluster}}],
        "users": [{"name": name, "user": user}],
    }
