"""
Decides which tokens can make tokens after a restore in a secured cluster.

A I{writer} is a token with C{acl:write}, by any policy or role. A deleted one may have leaked, so it must not come
back. A restore must also undo the rights that a script or a leaked token has given, and it must not lock the operators
out. So the snapshot decides, with three exceptions:

  1. A deleted writer stays deleted. A L{note<txconsul.state.acl.deletion_notes>} shows a deletion.
  2. The caller stays a writer. With another cluster's snapshot, so do the present writers that it does not know.
  3. If no writer without an expiry would remain, the present ones stay. If there are none, the deleted ones return.

The tokens of the agents and of the cluster itself stay as they are now, except that they lose later C{acl:write}.

The notices come from a comparison of the writers before and after. So they name each change even if a note is missing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import batched
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.basics.steps import Steps
from txconsul.language.go.time import unpack_time
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import ANONYMOUS, MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLToken, expires
from txconsul.records.secure.cluster import DNS_POLICY_ID, REPLICATION_POLICY_ID, StoredReplacement
from txconsul.state.acl.deletion_notes import is_noted, is_noted_as_writer
from txconsul.state.acl.hashes import token_hash
from txconsul.state.db.uuid_keys import digits
from txconsul.state.schema.tables import Tables

#: The most accessor IDs in one notice. All notices must fit into the reply to a forwarded restore.
ACCESSORS_MAX = 200
#: The most names of roles or policies in one notice.
NAMES_MAX = 20

REVIVED = "Warning: these deleted tokens work again, because no other one without an expiry has acl:write. Replace them"
LEFT_OUT = "Left out these tokens with acl:write, which were deleted after the snapshot"
MISSING = "Left out these tokens with acl:write, which came from a login or from the primary and do not exist now"
REGAINED = "These tokens have acl:write again, as in the snapshot"
KEPT = "Kept these present tokens with acl:write, which the snapshot lacks or has without it"
PROMOTED = "Gave your token the policy global-management, because the snapshot's policies give it no acl:write"
DROPPED = "Dropped these tokens with acl:write, which the snapshot lacks"
DROPPED_RIGHTS = "Took acl:write from these tokens, which do not have it in the snapshot"
KEPT_OBJECTS = "Kept these present {}, which the snapshot lacks and kept tokens have"
RETURNED = "Deleted tokens without acl:write that work again"
HOW_TO_LIST = "The leader's log lists them, and 'txconsul history token' shows who has deleted a token."
REPLACE_AGAIN = (
    "Warning: the last replace-secrets came after {:,} of them, which may have leaked."
    " Run 'txconsul acl token replace' again, and later add -delete."
)
RETURNED_COPIES = (
    "Deleted global tokens that work again in this datacenter: {:,}. You need not replace them: replication brings back"
    " the primary's global tokens as soon as the primary responds. Until then, newer ones are missing here."
)

#: Tokens by their secrets.
type _Tokens = dict[str, ACLToken]


class Circumstances(NamedTuple):
    """
    What the choice depends on, besides the two states.

    @ivar is_same_cluster: the running cluster has saved the snapshot.
    @ivar copies_global: the global tokens of both sides are copies from the primary, where the notes are.
    @ivar caller: the accessor ID of the token that has asked for the restore.
    @ivar new_index: for changed tokens. It is above those of the running ones, so that an earlier condition fails.
    @ivar now: the time of day, in ns since 1970.
    @ivar own_tokens: the running tokens of the agents and of the cluster itself.
    @ivar replication_token: the secret of the one of them that needs C{acl:write}.
    @ivar dropped_accessors: those of the snapshot's tokens that the restore leaves out for other reasons.
    @ivar replacement: the last one of all secrets. The servers refuse a writer that is older.
    """

    is_same_cluster: bool
    datacenter: str
    copies_global: bool = False
    caller: str = ""
    new_index: int = 0
    now: int = 0
    own_tokens: Collection[ACLToken] = ()
    replication_token: str = ""
    dropped_accessors: Collection[str] = ()
    replacement: StoredReplacement = StoredReplacement()


class TokenChanges(NamedTuple):
    """
    The changes that a restore makes to a snapshot's tokens.

    @ivar kept: the running tokens that are added. Each replaces the snapshot's with its accessor ID or its secret.
    @ivar roles: the running roles that they need and the snapshot lacks; C{policies} likewise.
    @ivar left_out: the snapshot's tokens that are not restored.
    @ivar returned: the deleted tokens without C{acl:write}, which are restored.
    @ivar notices: what the operator must know about them.
    """

    kept: list[ACLToken]
    roles: list[ACLRole]
    policies: list[ACLPolicy]
    left_out: list[ACLToken]
    returned: list[ACLToken]
    notices: list[str]


def choose_tokens(running: Tables, saved: SavedContents, circumstances: Circumstances) -> Steps[TokenChanges]:
    """Decide about the tokens of one restore. The running state must not change meanwhile."""
    return _Choice(running, saved, circumstances).make()


def accessor_lines(text: str, tokens: list[ACLToken]) -> Iterator[str]:
    """Yield lines that together name all of these tokens."""
    for batch in batched(tokens, ACCESSORS_MAX, strict=False):
        yield from _notice(text, batch)


class _Decisions(NamedTuple):
    """
    What the rule makes of the tokens of both sides.

    @ivar saved: the snapshot's tokens. C{deleted}, C{left_out} and C{revived} are among them.
    @ivar present: the running writers.
    @ivar kept: those of them that stay although the snapshot says otherwise. That includes C{promoted}.
    """

    saved: _Tokens
    saved_writers: _Tokens
    present: _Tokens
    deleted: _Tokens
    left_out: _Tokens
    revived: _Tokens
    kept: _Tokens
    promoted: _Tokens


class _Choice:
    """
    The decisions about the tokens of one restore. It ignores tokens that have expired.

    @ivar _writers_if_kept: judges a running token as it would be after the restore, with what it brings along.
    """

    def __init__(self, running: Tables, saved: SavedContents, circumstances: Circumstances) -> None:
        self._running, self._saved, self._circumstances = running, saved, circumstances
        self._own = {token.secret_id: token for token in circumstances.own_tokens}
        roles, policies = running.acl.roles.rows, running.acl.policies.rows
        self._writers_now = ACLWriters(roles, policies)
        self._saved_writers = ACLWriters(saved.roles, saved.policies)
        self._all_roles = {**roles, **saved.roles}
        self._writers_if_kept = ACLWriters(self._all_roles, {**policies, **saved.policies})

    def make(self) -> Steps[TokenChanges]:
        """Make the decisions, and describe their result."""
        decided = yield from self._decide()
        added = (yield from self._own_tokens(decided.saved_writers)) | decided.kept
        roles, policies = yield from self._missing_objects(added, decided.kept)

        accessors = {token.accessor_id for token in added.values()}
        restored = _without(decided.saved, decided.left_out)
        after = (yield from self._select(restored, lambda token: token.accessor_id not in accessors)) | added
        writers = ACLWriters(self._saved.roles | roles, self._saved.policies | policies)
        writers_after = yield from self._select(after, lambda token: token in writers)

        notices = yield from self._describe(decided, after, writers_after)
        notices += _names_notice("roles", roles.values())
        of_users = _without(policies, (digits(DNS_POLICY_ID), digits(REPLICATION_POLICY_ID)))
        notices += _names_notice("policies", of_users.values())
        returned = _without(_among(decided.deleted, after), writers_after)
        returned = _without(returned, self._running.acl.tokens.rows)
        notices += yield from self._describe_returned(returned)
        return TokenChanges(
            kept=[*added.values()],
            roles=[*roles.values()],
            policies=[*policies.values()],
            left_out=[*decided.left_out.values()],
            returned=[*returned.values()],
            notices=notices,
        )

    def _decide(self) -> Steps[_Decisions]:
        """Apply the three exceptions in their order."""
        dropped = self._circumstances.dropped_accessors
        saved = yield from self._select(self._saved.tokens, lambda token: token.accessor_id not in dropped)
        saved_writers = yield from self._select(saved, lambda token: token in self._saved_writers)
        present = yield from self._select(self._running.acl.tokens.rows, lambda token: token in self._writers_now)

        # 1. A deleted writer stays deleted.
        deleted = yield from self._select(_without(saved, present | self._own), self._counts_as_deleted)
        left_out = yield from self._select(deleted, lambda token: self._was_writer(token, saved_writers))
        restored = _without(saved_writers, left_out)

        # 2. The caller stays a writer. The anonymous token never stays one, since everybody has it.
        candidates = yield from self._select(present, lambda token: token.accessor_id != ANONYMOUS)
        callers = yield from self._select(candidates, lambda token: self._is_caller_at_risk(token, restored))
        promoted = {secret: self._promoted(token) for secret, token in callers.items() if not self._would_write(token)}
        kept = callers | promoted
        settled = {*restored, *kept, self._circumstances.replication_token}
        others = yield from self._select(_without(candidates, settled), self._can_stay)
        if not self._circumstances.is_same_cluster:  # the operator may have no token of the snapshot
            kept |= _without(others, saved)

        # 3. A writer without an expiry remains.
        revived: _Tokens = {}
        if not (yield from self._lasting(restored | kept)):
            kept |= yield from self._lasting(others)
        if not (yield from self._lasting(restored | kept)):
            revived = yield from self._lasting(_among(saved_writers, left_out))
        return _Decisions(saved, saved_writers, present, deleted, _without(left_out, revived), revived, kept, promoted)

    def _describe(self, decided: _Decisions, after: _Tokens, writers_after: _Tokens) -> Steps[list[str]]:
        """Return the notices of each exception, and of each token that gains or loses C{acl:write}."""
        noted = yield from self._select(decided.left_out, self._is_noted)
        lost = _without(decided.present, writers_after)
        lost = yield from self._select(lost, lambda token: not self._is_copy(token))  # replication brings a copy back
        named = {
            REVIVED: decided.revived,
            LEFT_OUT: noted,
            MISSING: _without(decided.left_out, noted),
            REGAINED: _without(writers_after, decided.present | decided.revived),
            KEPT: _without(decided.kept, decided.promoted),
            PROMOTED: decided.promoted,
            DROPPED: _without(lost, after),
            DROPPED_RIGHTS: _among(lost, after),
        }
        return [notice for text, tokens in named.items() for notice in _notice(text, tokens.values())]

    def _describe_returned(self, returned: _Tokens) -> Steps[list[str]]:
        """Return the notices of the deleted tokens without C{acl:write}. Replication removes the copies among them."""
        notices = []
        copies = yield from self._select(returned, self._is_copy)
        if staying := _without(returned, copies):
            notices.append(f"{RETURNED}: {len(staying):,}. {HOW_TO_LIST}")
        if older := (yield from self._select(staying, self._is_older)):
            notices.append(REPLACE_AGAIN.format(len(older)))
        if copies:
            notices.append(RETURNED_COPIES.format(len(copies)))
        return notices

    # ---- the snapshot's tokens that are no writers now ----

    def _counts_as_deleted(self, token: ACLToken) -> bool:
        """
        Return whether a token was deleted after the snapshot. It may exist again, as after an earlier restore.

        Logins and copies can go without a note, so it is enough that they are missing. If that is a wrong guess,
        another login or the replication makes up for it.
        """
        needs_no_note = self._is_copy(token) or (bool(token.auth_method) and self._circumstances.is_same_cluster)
        return self._is_noted(token) or (needs_no_note and not self._exists(token))

    def _was_writer(self, token: ACLToken, saved_writers: _Tokens) -> bool:
        """Return whether a token had C{acl:write} in the snapshot or at its deletion. C{apply} may grant that again."""
        if token.secret_id in saved_writers:
            return True
        return not self._exists(token) and is_noted_as_writer(token, self._saved.notes, self._running.metadata.rows)

    def _is_noted(self, token: ACLToken) -> bool:
        return is_noted(token, self._saved.notes, self._running.metadata.rows)

    def _exists(self, token: ACLToken) -> bool:
        return token.secret_id in self._running.acl.tokens.rows

    # ---- the running tokens ----

    def _is_caller_at_risk(self, token: ACLToken, restored: _Tokens) -> bool:
        """Return whether a token is the caller's, and would lose its C{acl:write} in this datacenter."""
        caller, datacenter = self._circumstances.caller, self._circumstances.datacenter
        if digits(token.accessor_id) != digits(caller) or not self._writers_now.writes_in(datacenter, token):
            return False
        if (saved := restored.get(token.secret_id)) is None:
            return True
        if token.secret_id in self._own:
            return not self._would_write(token)
        return not self._saved_writers.writes_in(datacenter, saved)

    def _would_write(self, token: ACLToken) -> bool:
        return self._writers_if_kept.writes_in(self._circumstances.datacenter, token)

    def _can_stay(self, token: ACLToken) -> bool:
        """Return whether a present writer would still be one, and the snapshot has not noted its deletion."""
        return token in self._writers_if_kept and not is_noted(token, self._running.metadata.rows, self._saved.notes)

    def _own_tokens(self, saved_writers: _Tokens) -> Steps[_Tokens]:
        """Return the tokens of the agents and of the cluster, without C{acl:write} that the snapshot does not give."""
        own = {}
        for secret, token in self._own.items():
            yield
            may_write = secret in saved_writers or secret == self._circumstances.replication_token
            own[secret] = token if may_write else self._narrowed(token)
        return own

    def _narrowed(self, token: ACLToken) -> ACLToken:
        """Return a token without the links that give C{acl:write}."""
        for field in ("policies", "roles", "templated_policies"):
            links = getattr(token, field) or ()
            harmless = tuple(
                one for one in links if replace(ACLToken(), **{field: (one,)}) not in self._writers_if_kept
            )
            if len(harmless) < len(links):
                token = self._changed(token, **{field: harmless or None})
        return token

    def _promoted(self, token: ACLToken) -> ACLToken:
        """Return a writer as a management token, which it could make of itself. Its other links might deny C{acl}."""
        return self._changed(token, policies=(ACLLink(id=MANAGEMENT, name="global-management"),), roles=None)

    def _changed(self, token: ACLToken, **fields: object) -> ACLToken:
        token = replace(token, **fields)
        return replace(token, hash=token_hash(token), modify_index=self._circumstances.new_index)

    def _missing_objects(self, added: _Tokens, kept: _Tokens) -> Steps[tuple[dict[str, ACLRole], dict[str, ACLPolicy]]]:
        """Return the roles of the kept writers and the policies of all added tokens, where the snapshot lacks them."""
        roles: dict[str, ACLRole] = {}
        for token in kept.values():
            yield
            roles |= _linked(token.roles, self._all_roles)
        holders: list[ACLToken | ACLRole] = [*added.values(), *roles.values()]
        policies: dict[str, ACLPolicy] = {}
        for holder in holders:
            yield
            policies |= _linked(holder.policies, self._running.acl.policies.rows)
        return _without(roles, self._saved.roles), _without(policies, self._saved.policies)

    # ---- the tokens of both ----

    def _is_copy(self, token: ACLToken) -> bool:
        return self._circumstances.copies_global and not token.local

    def _lasting(self, writers: _Tokens) -> Steps[_Tokens]:
        """Return the writers with which an operator can manage this datacenter for good."""
        return self._select(_without(writers, self._own), self._lasts)

    def _lasts(self, token: ACLToken) -> bool:
        return not expires(token) and not self._is_older(token) and self._would_write(token)

    def _is_older(self, token: ACLToken) -> bool:
        return self._circumstances.replacement.follows(token.create_index, token.accessor_id)

    def _select(self, tokens: Mapping[str, ACLToken], condition: Callable[[ACLToken], bool]) -> Steps[_Tokens]:
        """Return the tokens that meet a condition and have not expired."""
        selected = {}
        for token in [*tokens.values()]:
            yield
            if not self._has_expired(token) and condition(token):
                selected[token.secret_id] = token
        return selected

    def _has_expired(self, token: ACLToken) -> bool:
        end = token.expiration_time
        return end is not None and expires(token) and unpack_time(end) <= self._circumstances.now


def _linked[T](links: Iterable[ACLLink] | None, rows: Mapping[str, T]) -> dict[str, T]:
    """Return the rows to which some links lead, by the digits of their IDs."""
    ids = (digits(link.id) for link in links or ())
    return {id: rows[id] for id in ids if id in rows}


def _without[T](rows: dict[str, T], excluded: Collection[str]) -> dict[str, T]:
    return {key: row for key, row in rows.items() if key not in excluded}


def _among(tokens: _Tokens, included: Collection[str]) -> _Tokens:
    return {secret: token for secret, token in tokens.items() if secret in included}


def _names_notice(kind: str, objects: Iterable[ACLRole | ACLPolicy]) -> Iterator[str]:
    if names := sorted(one.name for one in objects):
        more = f", and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
        yield f"{KEPT_OBJECTS.format(kind)}: {', '.join(names[:NAMES_MAX])}{more}"


def _notice(text: str, tokens: Iterable[ACLToken]) -> Iterator[str]:
    if accessors := sorted(token.accessor_id for token in tokens):
        more = f", and {len(accessors) - ACCESSORS_MAX} more" if len(accessors) > ACCESSORS_MAX else ""
        yield f"{text}: {', '.join(accessors[:ACCESSORS_MAX])}{more}"
