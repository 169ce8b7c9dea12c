"""Stored objects that have a probable mistake, or that do not work after the restore of a snapshot."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.language.go.quote import quote
from txconsul.records.operator.doctor import CRITICAL, MESH, SERVERS, WARNING, Examination, Finding
from txconsul.records.operator.object_problems import WarnedObjects
from txconsul.remedies import objects, tokens


def check_restored_objects(examination: Examination) -> Iterator[Finding]:
    """
    Yield a single finding if a restored snapshot contains objects that do not work. The finding counts them by kind,
    and gives examples.
    """
    # Only a server that has restored a snapshot reports such objects.
    broken = next((report.broken_objects for report in examination.reports if report.broken_objects), None)
    if broken is None:
        return
    counts = ", ".join(f"{kind}: {count}" for kind, count in broken.counts.items())
    examples = [f"The {one.kind} {quote(one.name)}: {one.cause.rstrip('.')}." for one in broken.examples]
    yield Finding(
        problem="broken-objects",
        title="Restored objects do not work",
        cause=" ".join([f"A restored snapshot has objects that do not work ({counts}).", *examples]),
        action=objects.correct_restored_objects(),
        severity=WARNING,
        area=SERVERS,
    )


def check_object_warnings(examination: Examination) -> Iterator[Finding]:
    """
    Yield one finding for each kind of stored objects with warnings. The titles name no object, because the timeline
    shows them to every token with C{operator:read}.
    """
    # Every server reports, since the leader may run Consul. The newest state counts.
    reports = [report for report in examination.reports if report.object_warnings is not None]
    newest = max(reports, key=lambda report: (report.leader == report.address, report.last_index), default=None)
    if newest is None or (found := newest.object_warnings) is None:
        return
    if found.tokens.count:
        yield Finding(
            problem="reference-as-secret",
            title="A token's secret is an unexpanded reference",
            cause="A server has started without -config-expand, so the text of a reference to a file or variable has"
            " become the secret of a token. Anyone who knows or guesses that text can use the token. "
            + _describe(found.tokens, "Accessor ID {}."),
            action=tokens.delete_guessable_token(),
            severity=CRITICAL if found.has_guessable_token else WARNING,
            area=SERVERS,
        )
    if found.binding_rules.count:
        yield Finding(
            problem="unmapped-claim",
            title="A binding rule names a claim that is not mapped",
            cause=f"Binding rules name claims without a mapping. {_describe(found.binding_rules)}",
            action=objects.correct_binding_rule(),
            severity=WARNING,
            area=SERVERS,
        )
    if found.config_entries.count:
        yield Finding(
            problem="config-entry-warning",
            title="A config entry has a probable mistake",
            cause=f"Config entries have probable mistakes. {_describe(found.config_entries)}",
            action=objects.correct_config_entry(),
            severity=WARNING,
            area=MESH,
        )


def _describe(warned: WarnedObjects, form: str = "{}") -> str:
    """Return the texts about the named objects, each in C{form}, and the number of the others."""
    sentences = [form.format(text) for text in warned.texts]
    if others := warned.count - len(warned.texts):
        subject = f"{others}{' more' if sentences else ''} {'is' if others == 1 else 'are'}"
        sentences.append(f"{subject} not named, because your token lacks the permission or the list is too long.")
    return " ".join(sentences)
