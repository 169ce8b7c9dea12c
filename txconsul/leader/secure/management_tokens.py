"""
Decides which management tokens a secured cluster has after a restore.

A token that was deleted may have leaked, so it must not come back. But a restore must also undo mistakes, such as
rights that a script or a leaked token has given. So present tokens stay only where the operator may have no other.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple

from txconsul.basics.steps import Steps
from txconsul.language.go.time import unpack_time
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLToken, expires
from txconsul.state.acl.deletion_notes import NOTES_MAX, dropped_index, is_management, note_key
from txconsul.state.db.uuid_keys import digits, uuid_key
from txconsul.state.schema.tables import Tables

#: The most accessor IDs in one notice. All notices must fit into the reply to a forwarded restore.
ACCESSORS_MAX = 200

REVIVED = (
    "Warning: these deleted management tokens work again, because no other one without an expiry is left. Replace them"
)
LEFT_OUT = "Left out these management tokens, which were deleted after the snapshot"
KEPT = "Kept these present management tokens, which the snapshot lacks"
KEPT_RIGHTS = "Kept the management rights of these tokens, which the snapshot has without them"
DROPPED = "Dropped these management tokens, which the snapshot lacks"
DROPPED_RIGHTS = "Took the management rights from these tokens, which the snapshot has without them"
FORGOTTEN = (
    f"Warning: the cluster remembers only {NOTES_MAX:,} deleted management tokens, and has forgotten some that were"
    " deleted after the snapshot. They may work again: check them with 'txconsul acl token list'."
)


class Circumstances(NamedTuple):
    """
    What the choice depends on, besides the two states.

    @ivar is_same_cluster: the running cluster has saved the snapshot.
    @ivar is_continued: the running state follows from the snapshot by writes alone, so what it lacks was deleted.
    @ivar copies_global: the global tokens of both sides are copies from the primary, where the notes are.
    @ivar caller: the accessor ID of the token that has asked for the restore.
    @ivar now: the time of day, in ns since 1970.
    @ivar own_accessors: those of the tokens of the agents and of the cluster itself, which a restore always keeps.
    """

    is_same_cluster: bool
    is_continued: bool = False
    copies_global: bool = False
    caller: str = ""
    now: int = 0
    own_accessors: Collection[str] = ()


class ManagementTokens(NamedTuple):
    """
    The changes that a restore makes to a snapshot's management tokens.

    @ivar kept: the running cluster's tokens that are added to the snapshot.
    @ivar left_out: the snapshot's tokens that are not restored.
    @ivar to_note: those of C{left_out} that have no note yet. The next restore needs one to leave them out too.
    @ivar notices: what the operator must know about them.
    """

    kept: list[ACLToken]
    left_out: list[ACLToken]
    to_note: list[ACLToken]
    notices: list[str]


def choose_management_tokens(
    running: Tables, saved: SavedContents, circumstances: Circumstances
) -> Steps[ManagementTokens]:
    """Choose the management tokens for the state after a restore."""
    return _Choice(running, saved, circumstances).make()


class _Choice:
    """The decisions about the management tokens of one restore. A token is I{lasting} if it has no expiry."""

    def __init__(self, running: Tables, saved: SavedContents, circumstances: Circumstances) -> None:
        self._running, self._saved, self._circumstances = running, saved, circumstances

    def make(self) -> Steps[ManagementTokens]:
        """Make all decisions."""
        deleted, restored = yield from _divide(self._saved.management, self._is_deleted)
        noted, not_noted = yield from _divide(deleted, self._is_deletion_recorded)
        present = yield from self._present_tokens()
        candidates, _ = yield from _divide(present, self._can_stay)
        # A token that had its rights by a role is usually a person's, and its deletion replaces no operator's token.
        replaced, _ = yield from _divide(noted, lambda token: is_management(token) or self._is_copy(token))
        needs_successor = _has_lasting(replaced) or not _has_lasting(restored)
        kept = self._tokens_to_keep(candidates, deleted, needs_successor=needs_successor)
        revived = [] if _has_lasting([*restored, *kept]) else [token for token in deleted if not expires(token)]
        kept, left_out = _without(kept, revived), _without(deleted, revived)
        notices = [*_notice(REVIVED, revived), *_notice(LEFT_OUT, left_out)]
        notices += yield from self._describe_present(present, kept, restored)
        if self._has_forgotten_deletions():
            notices.append(FORGOTTEN)
        return ManagementTokens(kept, left_out, _without(not_noted, revived), notices)

    # ---- the snapshot's tokens ----

    def _is_deleted(self, token: ACLToken) -> bool:
        """Return whether a snapshot's token was deleted since, and would work again."""
        if token.secret_id in self._running.acl.tokens.rows or self._has_expired(token):
            return False
        return self._circumstances.is_continued or self._is_deletion_recorded(token)

    def _is_deletion_recorded(self, token: ACLToken) -> bool:
        """Return whether a missing token is known to be deleted even after another restore."""
        return self._is_copy(token) or self._is_noted(token)

    def _is_noted(self, token: ACLToken) -> bool:
        """Return whether the running cluster has noted a token, unless it was created again after that note."""
        note = self._running.metadata.rows.get(note_key(token))
        if note is None:
            return False
        return not (self._saved.notes.get(note.key) == note and token.create_index > note.modify_index)

    def _has_forgotten_deletions(self) -> bool:
        """Return whether the choice needs a note that was dropped."""
        needs_notes = self._circumstances.is_same_cluster and not self._circumstances.is_continued
        return needs_notes and self._saved.index < dropped_index(self._running.metadata.rows)

    # ---- the running cluster's tokens ----

    def _present_tokens(self) -> Steps[list[ACLToken]]:
        """Return the tokens that have management rights now, by themselves or by a role."""
        acl = self._running.acl
        secrets = set(acl.tokens_by_policy.unsorted_keys(uuid_key(MANAGEMENT)))
        for role in [*acl.roles.rows.values()]:
            yield
            if is_management(role):
                secrets.update(acl.tokens_by_role.unsorted_keys(digits(role.id)))
        _, present = yield from _divide(filter(None, map(acl.tokens.rows.get, sorted(secrets))), self._has_expired)
        return present

    def _can_stay(self, token: ACLToken) -> bool:
        """Return whether a present token would manage the restored state, and was not deleted before the snapshot."""
        was_deleted = token.secret_id not in self._saved.by_secret and note_key(token) in self._saved.notes
        return self._saved.gives_management(token) and not was_deleted

    def _tokens_to_keep(
        self, candidates: list[ACLToken], deleted: list[ACLToken], *, needs_successor: bool
    ) -> list[ACLToken]:
        """
        Return the present tokens that stay.

        @param needs_successor: whether the operator may have no lasting token unless a present one stays.
        """
        circumstances = self._circumstances
        if not circumstances.is_same_cluster:  # the operator may have no token of the snapshot
            return candidates
        if not deleted:
            return []
        caller = [token for token in candidates if digits(token.accessor_id) == digits(circumstances.caller)]
        if needs_successor and not _has_lasting(caller):
            return candidates
        # Replication would bring the copies back anyway, but the primary may be down.
        return caller + [token for token in _without(candidates, caller) if self._is_copy(token)]

    def _describe_present(
        self, present: list[ACLToken], kept: list[ACLToken], restored: list[ACLToken]
    ) -> Steps[list[str]]:
        """Return the notices of the present tokens that are no management tokens in the snapshot."""
        unchanged, kept_secrets = {token.secret_id for token in restored}, {token.secret_id for token in kept}
        tokens_by_text: dict[str, list[ACLToken]] = {text: [] for text in (KEPT, KEPT_RIGHTS, DROPPED, DROPPED_RIGHTS)}
        for token in present:
            yield
            is_saved = token.secret_id in self._saved.by_secret
            if token.secret_id in unchanged:
                continue
            if token.secret_id in kept_secrets or self._stays_as_own(token):
                tokens_by_text[KEPT_RIGHTS if is_saved else KEPT].append(token)
            elif not self._is_copy(token):  # replication brings a copy back
                tokens_by_text[DROPPED_RIGHTS if is_saved else DROPPED].append(token)
        return [notice for text, tokens in tokens_by_text.items() for notice in _notice(text, tokens)]

    def _stays_as_own(self, token: ACLToken) -> bool:
        """Return whether a token keeps its management rights because it is one of the cluster's own."""
        return token.accessor_id in self._circumstances.own_accessors and self._saved.gives_management(token)

    # ---- the tokens of both ----

    def _is_copy(self, token: ACLToken) -> bool:
        return self._circumstances.copies_global and not token.local

    def _has_expired(self, token: ACLToken) -> bool:
        end = token.expiration_time
        return end is not None and expires(token) and unpack_time(end) <= self._circumstances.now


def _divide(
    tokens: Iterable[ACLToken], condition: Callable[[ACLToken], bool]
) -> Steps[tuple[list[ACLToken], list[ACLToken]]]:
    """Return the tokens that meet a condition, and the others."""
    matching, others = list[ACLToken](), list[ACLToken]()
    for token in tokens:
        (matching if condition(token) else others).append(token)
        yield
    return matching, others


def _has_lasting(tokens: Iterable[ACLToken]) -> bool:
    return not all(map(expires, tokens))


def _without(tokens: list[ACLToken], excluded: list[ACLToken]) -> list[ACLToken]:
    accessors = {token.accessor_id for token in excluded}
    return [token for token in tokens if token.accessor_id not in accessors]


def _notice(text: str, tokens: list[ACLToken]) -> Iterator[str]:
    if accessors := sorted(token.accessor_id for token in tokens):
        more = f", and {len(accessors) - ACCESSORS_MAX} more" if len(accessors) > ACCESSORS_MAX else ""
        yield f"{text}: {', '.join(accessors[:ACCESSORS_MAX])}{more}"
