"""Finds and ends the tokens with C{acl:write}. Each of them can read every other secret."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import batched

from msgspec.structs import replace

from txconsul.api.methods.acl.acl_writers import ACLWriters
from txconsul.api.methods.acl.deletion_notes import BATCH_MAX, noting_requests
from txconsul.basics.steps import Steps
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.tokens import write_tokens
from txconsul.leader.secure.writer import SecureWriter
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import ACLToken
from txconsul.records.command import Command
from txconsul.state.history.authors import LEADER, ChangeAuthor
from txconsul.state.store import Store

#: The expiration time of an ended token. It has passed by any server's clock.
_ENDED = pack_time(SECOND)
#: The most searches for tokens that get C{acl:write} meanwhile. The servers refuse any that remain, as older ones.
_SEARCHES_MAX = 5


def find_writers(store: Store) -> Steps[list[ACLToken]]:
    """Return the tokens that have C{acl:write} in any datacenter, also expired ones."""
    acl, found = store.tables.acl, []
    writers = ACLWriters(acl.roles.rows, acl.policies.rows)
    for token in [*acl.tokens.rows.values()]:
        yield
        if token in writers:
            found.append(token)
    return found


async def replace_writers(writer: SecureWriter, successor: ACLToken, author: ChangeAuthor) -> None:
    """
    Create a token, and delete all others with C{acl:write}.

    No command both writes and deletes tokens. So the log entry that creates the successor makes the others expire.
    """
    found = await _other_writers(writer, successor.accessor_id)
    await _note_deletions(writer, found)
    # The state refuses a token whose auth method it lacks, as after a login in another datacenter.
    ended = [replace(token, expiration_time=_ENDED, auth_method="") for token in found]
    await write_tokens(writer, [successor], changed=ended, author=author)
    await _delete(writer, found, author)


async def delete_writers(writer: SecureWriter, spared: str = "") -> bool:
    """
    Delete the tokens with C{acl:write}, and return whether one of them had not been ended by L{replace_writers}.

    @param spared: the accessor ID of a token that stays.
    """
    has_found = False
    for _ in range(_SEARCHES_MAX):
        if not (found := await _other_writers(writer, spared)):
            break
        has_found |= any(token.expiration_time != _ENDED for token in found)
        await _note_deletions(writer, found)
        await _delete(writer, found, LEADER)
    return has_found


async def _other_writers(writer: SecureWriter, spared: str) -> list[ACLToken]:
    found = await writer.server.slices.run(find_writers(writer.server.store))
    return [token for token in found if token.accessor_id not in (ANONYMOUS, spared)]


async def _note_deletions(writer: SecureWriter, tokens: Sequence[ACLToken]) -> None:
    """Write the notes that keep a restore from bringing these tokens back."""
    server = writer.server
    for batch in batched(tokens, BATCH_MAX, strict=False):
        requests = await server.slices.run(noting_requests(server, batch))
        await writer.together(writer.propose(Command.SYSTEM_METADATA, request) for request in requests)


async def _delete(writer: SecureWriter, tokens: Sequence[ACLToken], author: ChangeAuthor) -> None:
    for batch in batched(tokens, BATCH_MAX, strict=False):
        await writer.delete_tokens((token.accessor_id for token in batch), author)
