"""
Finds intentions whose permissions let more requests pass than a wildcard's deny makes people expect.

A request that matches no permission gets the default policy, and not the action of a less specific intention.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.records.config_entry.intentions import IntentionPermission
from txconsul.records.mesh.intentions import ANY, Intention
from txconsul.steps import Steps

_STEP_INTENTIONS = 200
CURE = 'To deny them, end the permissions with { Action = "deny", HTTP { PathPrefix = "/" } }.'


def open_permissions(intentions: Iterable[Intention]) -> list[Intention]:
    """Return the intentions whose unmatched requests a default of C{allow} lets pass, although a wildcard denies."""
    by_names = {(rule.source_peer, rule.source_name, rule.destination_name): rule for rule in intentions}

    def is_denied_otherwise(peer: str, source: str, destination: str) -> bool:
        matching_keys = [(peer, name, to) for to in (destination, ANY) for name in (source, ANY)]
        fallbacks = [by_names[key] for key in matching_keys if key in by_names and key != (peer, source, destination)]
        return bool(fallbacks) and fallbacks[0].action == "deny"

    return [
        rule
        for names, rule in by_names.items()
        if rule.permissions and not any(map(_matches_all, rule.permissions)) and is_denied_otherwise(*names)
    ]


def open_permissions_in_steps(intentions: Iterable[Intention]) -> Steps[list[Intention]]:
    """Return the same as L{open_permissions}, for intentions that may be many."""
    relevant = []
    for count, intention in enumerate(intentions, 1):
        if intention.permissions or ANY in (intention.source_name, intention.destination_name):
            relevant.append(intention)
        if not count % _STEP_INTENTIONS:
            yield
    return open_permissions(relevant)


def _matches_all(permission: IntentionPermission | None) -> bool:
    http = None if permission is None else permission.http
    if permission is None or http is None or http.methods or http.header or permission.jwt:
        return False
    return http.path_prefix == "/" or http.path_regex in (".*", "/.*")
