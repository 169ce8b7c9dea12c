"""Remedies that change or delete a stored object, such as a config entry or a binding rule."""

from __future__ import annotations

import shlex

from txconsul.remedies.wording import RemedySteps


def lift_rate_limit(kind: str, name: str) -> RemedySteps:
    """Return the steps for a config entry whose rate limit refuses requests."""
    delete = f"txconsul config delete -kind {kind} -name {shlex.quote(name)}"
    return RemedySteps(f"If the limit is too low, raise it, or delete it with {delete}", (delete,))


def correct_restored_objects() -> str:
    """Return the advice for objects of a restored snapshot that do not work."""
    return "Correct or delete them. With a management token, txconsul migrate check lists all, with what to do."


def correct_binding_rule() -> str:
    """Return the steps for a binding rule that names a claim without a mapping."""
    return (
        "Correct the rule with txconsul acl binding-rule update, or the mappings with txconsul acl auth-method update."
        " Tokens that the rule has already given stay valid."
    )


def correct_config_entry() -> str:
    """Return the steps for a config entry with a probable mistake."""
    return "Correct the entry, and write it again with txconsul config write."
