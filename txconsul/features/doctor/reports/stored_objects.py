"""Searches a server's state for objects that allow more than their authors probably meant."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.mesh.config_entries import may_read_entry
from txconsul.api.methods.mesh.entry_warnings import entry_warnings
from txconsul.basics.steps import Steps
from txconsul.configuration.references import has_reference, is_one_reference
from txconsul.connect.chain_config_entries import PROXY_DEFAULTS
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import in_steps
from txconsul.language.go.quote import quote
from txconsul.records.acl.claim_warnings import binding_rule_warnings
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.operator.object_problems import ObjectWarnings, WarnedObjects

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The most objects of one kind that a report names, and the most characters for each. The others are counted.
NAMED_MAX, _TEXT_CHARACTERS_MAX = 100, 1000


class _Collector:
    """Counts the objects of one kind that have a warning, and keeps the texts that the caller may see."""

    def __init__(self) -> None:
        self._count = 0
        self._texts: list[str] = []

    def add(self, text: str, is_readable: bool) -> None:
        self._count += 1
        if is_readable and len(self._texts) < NAMED_MAX:
            self._texts.append(text[:_TEXT_CHARACTERS_MAX])

    def result(self) -> WarnedObjects:
        return WarnedObjects(count=self._count, texts=tuple(sorted(self._texts)))


def find_object_warnings(store: Store, authorizer: Authorizer, has_acls: bool) -> Steps[ObjectWarnings]:
    """
    Return the warnings about stored objects, in steps. Only objects that C{authorizer} may read are named.

    @param has_acls: whether ACLs are enabled. Otherwise tokens and binding rules have no effect.
    """
    entries = yield from _config_entries(store, authorizer)
    if not has_acls:
        return ObjectWarnings(config_entries=entries)
    is_readable = authorizer.may("read", "acl")
    rules = yield from _binding_rules(store, is_readable)
    tokens, is_guessable = yield from _tokens(store, is_readable)
    return ObjectWarnings(config_entries=entries, binding_rules=rules, tokens=tokens, has_guessable_token=is_guessable)


def _config_entries(store: Store, authorizer: Authorizer) -> Steps[WarnedObjects]:
    collector = _Collector()
    defaults = store.config_entries.get(*PROXY_DEFAULTS)
    protocol = defaults.protocol if isinstance(defaults, ProxyConfigEntry) else ""
    for entry in [*store.tables.config_entries.rows.values()]:
        if warnings := (yield from entry_warnings(entry, protocol)):
            text = f"{entry.KIND} {quote(entry.entry_name)}: {' '.join(warnings)}"
            collector.add(text, may_read_entry(authorizer, entry))
        yield
    return collector.result()


def _binding_rules(store: Store, is_readable: bool) -> Steps[WarnedObjects]:
    collector = _Collector()
    for rule in [*store.tables.acl.binding_rules.rows.values()]:
        method = store.acl_logins.method(rule.auth_method)[1]
        if method is not None and (warnings := binding_rule_warnings(rule, method)):
            collector.add(f"Rule {rule.id}: {' '.join(warnings)}", is_readable)
        yield
    return collector.result()


def _tokens(store: Store, is_readable: bool) -> Steps[tuple[WarnedObjects, bool]]:
    """Return the tokens whose secrets contain a reference, and whether any secret is only a reference."""
    collector, is_guessable = _Collector(), False
    for tokens in in_steps([*store.tables.acl.tokens.rows.values()]):
        for token in tokens:
            if has_reference(token.secret_id):
                collector.add(token.accessor_id, is_readable)
                is_guessable |= is_one_reference(token.secret_id)
        yield
    return collector.result(), is_guessable
