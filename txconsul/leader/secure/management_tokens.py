"""
Decides which tokens with C{acl:write} a secured cluster has after a restore.

A token that was deleted may have leaked, so it must not come back. But a restore must also undo mistakes, such as
rights that a script or a leaked token has given. So present tokens stay only where the operator may have no other.
A token is I{lasting} if it has no expiry. In each table, the first row that applies decides.

Whether a token of the snapshot counts as deleted::

    the token                                                        deleted
    has expired                                                      no
    exists now                                                       if a restore has brought it back after its
                                                                     deletion, and it lacks acl:write now
    is a global one that this secondary lacks, or has a note         yes
    was taken away by a restore                                      no
    existed in a state that the cluster knows (see last_restore.py)  yes
    any other                                                        no

What becomes of a token of the snapshot::

    the token                                                        outcome    notice
    is a deleted, lasting management token, and no other would stay  restored   REVIVED
    is deleted, and has acl:write in the snapshot or a note          left out   LEFT_OUT
    is deleted                                                       restored   RETURNED counts it
    has acl:write in the snapshot, and not now                       restored   REGAINED
    any other                                                        restored

Which present management tokens stay although the snapshot lacks them (KEPT), or their rights (KEPT_RIGHTS). All others
go (DROPPED, DROPPED_RIGHTS)::

    the situation                                                    these stay
    the snapshot is of another cluster                               all
    none of its management tokens is deleted                         none
    the operator may have no lasting token, and the caller has none  all
    any other                                                        the caller's, and a secondary's global ones

The tokens of the agents and of the cluster itself stay as they are now. KEPT_OWN names those that were given acl:write.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import batched
from typing import NamedTuple

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.basics.steps import Steps
from txconsul.language.go.time import unpack_time
from txconsul.leader.secure.last_restore import Descent, known_index, mark_of
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLToken, expires
from txconsul.records.secure.cluster import REPLICATION_POLICY_ID
from txconsul.state.acl.deletion_notes import NOTES_MAX, dropped_index, is_management, note_key
from txconsul.state.db.uuid_keys import digits, uuid_key
from txconsul.state.schema.tables import Tables

#: The most accessor IDs in one notice. All notices must fit into the reply to a forwarded restore.
ACCESSORS_MAX = 200

REVIVED = (
    "Warning: these deleted management tokens work again, because no other one without an expiry is left. Replace them"
)
LEFT_OUT = "Left out these tokens with acl:write, which were deleted after the snapshot"
REGAINED = "These tokens have acl:write again, as in the snapshot"
RETURNED = "Deleted tokens without acl:write that work again"
HOW_TO_LIST = "The leader's log lists them, and 'txconsul history token' shows who has deleted a token."
KEPT = "Kept these present management tokens, which the snapshot lacks"
KEPT_RIGHTS = "Kept the management rights of these tokens, which the snapshot has without them"
KEPT_OWN = "Kept these tokens of the cluster and its agents as they are now, with acl:write"
DROPPED = "Dropped these management tokens, which the snapshot lacks"
DROPPED_RIGHTS = "Took the management rights from these tokens, which the snapshot has without them"
FORGOTTEN = (
    f"Warning: the cluster remembers only {NOTES_MAX:,} deleted tokens with acl:write, and has forgotten some that were"
    " deleted after the snapshot. They may work again: check them with 'txconsul acl token list'."
)


class Circumstances(NamedTuple):
    """
    What the choice depends on, besides the two states.

    @ivar is_same_cluster: the running cluster has saved the snapshot.
    @ivar descent: what the running state knows of earlier ones.
    @ivar copies_global: the global tokens of both sides are copies from the primary, where the notes are.
    @ivar caller: the accessor ID of the token that has asked for the restore.
    @ivar now: the time of day, in ns since 1970.
    @ivar own_accessors: those of the tokens of the agents and of the cluster itself, which a restore always keeps.
    @ivar dropped_accessors: those of the snapshot's tokens that the restore leaves out for other reasons.
    """

    is_same_cluster: bool
    descent: Descent = Descent()
    copies_global: bool = False
    caller: str = ""
    now: int = 0
    own_accessors: Collection[str] = ()
    dropped_accessors: Collection[str] = ()


class ManagementTokens(NamedTuple):
    """
    The changes that a restore makes to a snapshot's tokens.

    @ivar kept: the running cluster's tokens that are added to the snapshot.
    @ivar left_out: the snapshot's tokens that are not restored.
    @ivar to_note: those of C{left_out} that have no note yet. The next restore needs one to leave them out too.
    @ivar returned: the deleted tokens without C{acl:write}, which are restored.
    @ivar notices: what the operator must know about them.
    """

    kept: list[ACLToken]
    left_out: list[ACLToken]
    to_note: list[ACLToken]
    returned: list[ACLToken]
    notices: list[str]


def choose_management_tokens(
    running: Tables, saved: SavedContents, circumstances: Circumstances
) -> Steps[ManagementTokens]:
    """Choose the tokens with C{acl:write} for the state after a restore."""
    return _Choice(running, saved, circumstances).make()


def accessor_lines(text: str, tokens: list[ACLToken]) -> Iterator[str]:
    """Yield lines that together name all of these tokens."""
    for batch in batched(tokens, ACCESSORS_MAX, strict=False):
        yield from _notice(text, [*batch])


class _Choice:
    """The decisions about the tokens of one restore."""

    def __init__(self, running: Tables, saved: SavedContents, circumstances: Circumstances) -> None:
        self._running, self._saved, self._circumstances = running, saved, circumstances
        self._writers_now = ACLWriters(running.acl.roles.rows, running.acl.policies.rows)
        self._saved_writers = ACLWriters(saved.roles, saved.policies)
        descent = circumstances.descent
        self._known_index = known_index(descent, saved)
        self._taken_away, self._returned = set(descent.taken_away), set(descent.returned)

    def make(self) -> Steps[ManagementTokens]:
        """Make all decisions."""
        deleted, restored = yield from _divide(self._saved.management, self._is_deleted)
        present = yield from self._present_tokens()
        kept = yield from self._tokens_to_keep(present, deleted, restored)
        revived = [] if _has_lasting([*restored, *kept]) else [token for token in deleted if not expires(token)]
        kept = _without(kept, revived)

        _, others = yield from _divide(self._saved.other_tokens, self._is_settled)
        deleted_others, restored_others = yield from _divide(others, self._is_deleted)
        deleted_writers, deleted_others = yield from _divide(deleted_others, self._was_writer)
        left_out = [*_without(deleted, revived), *deleted_writers]
        _, to_note = yield from _divide(left_out, self._is_deletion_recorded)
        _, returned = yield from _divide(deleted_others, self._exists)
        regained, _ = yield from _divide([*restored, *restored_others], self._regains_rights)

        notices = [*_notice(REVIVED, revived), *_notice(LEFT_OUT, left_out), *_notice(REGAINED, regained)]
        notices += yield from self._describe_present(present, kept, restored)
        notices += _notice(KEPT_OWN, (yield from self._own_writers()))
        if returned:
            notices.append(f"{RETURNED}: {len(returned):,}. {HOW_TO_LIST}")
        if self._has_forgotten_deletions():
            notices.append(FORGOTTEN)
        return ManagementTokens(kept, left_out, to_note, returned, notices)

    # ---- the snapshot's tokens ----

    def _is_deleted(self, token: ACLToken) -> bool:
        """Return whether a snapshot's token counts as deleted."""
        if self._has_expired(token):
            return False
        if self._exists(token):
            return mark_of(token.secret_id) in self._returned and not self._writes_acls_now(token)
        if self._is_deletion_recorded(token):
            return True
        if mark_of(token.secret_id) in self._taken_away:
            return False
        # A token has been in each state of the snapshot's line since its creation.
        return min(self._saved.index, token.create_index) <= self._known_index

    def _was_writer(self, token: ACLToken) -> bool:
        """Return whether a token had C{acl:write} in the snapshot or at its deletion. C{apply} may grant that again."""
        return token in self._saved_writers or self._is_noted(token)

    def _regains_rights(self, token: ACLToken) -> bool:
        """Return whether a token gets C{acl:write} by the restore. The tokens of an unrelated cluster do not count."""
        is_related = self._circumstances.is_same_cluster or self._known_index >= 0 or self._exists(token)
        if not is_related or self._has_expired(token) or self._is_settled(token):
            return False
        return token in self._saved_writers and not self._writes_acls_now(token)

    def _is_settled(self, token: ACLToken) -> bool:
        """Return whether the restore replaces or drops a token in any case."""
        circumstances = self._circumstances
        return token.accessor_id in circumstances.own_accessors or token.accessor_id in circumstances.dropped_accessors

    def _exists(self, token: ACLToken) -> bool:
        return token.secret_id in self._running.acl.tokens.rows

    def _writes_acls_now(self, token: ACLToken) -> bool:
        present = self._running.acl.tokens.rows.get(token.secret_id)
        return present is not None and present in self._writers_now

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
        needs_notes = self._circumstances.is_same_cluster and self._saved.index > self._known_index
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
        self, present: list[ACLToken], deleted: list[ACLToken], restored: list[ACLToken]
    ) -> Steps[list[ACLToken]]:
        """Return the present management tokens that stay, given the snapshot's deleted and other ones."""
        circumstances = self._circumstances
        candidates, _ = yield from _divide(present, self._can_stay)
        if not circumstances.is_same_cluster:  # the operator may have no token of the snapshot
            return candidates
        if not deleted:
            return []
        noted, _ = yield from _divide(deleted, self._is_deletion_recorded)
        # A token that had its rights by a role is usually a person's, and its deletion replaces no operator's token.
        replaced, _ = yield from _divide(noted, lambda token: is_management(token) or self._is_copy(token))
        needs_successor = _has_lasting(replaced) or not _has_lasting(restored)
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

    def _own_writers(self) -> Steps[list[ACLToken]]:
        """Return the cluster's own tokens with C{acl:write} after the restore, unless for management or replication."""
        acl, own = self._running.acl, self._circumstances.own_accessors
        policies = {**acl.policies.rows, **self._saved.policies}  # the restore adds those that these tokens need
        policies.pop(digits(REPLICATION_POLICY_ID), None)
        writers = ACLWriters(self._saved.roles, policies)
        tokens, _ = yield from _divide(
            [*acl.tokens.rows.values()],
            lambda token: token.accessor_id in own and token in writers and not self._saved.gives_management(token),
        )
        return tokens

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
