"""
Begins a replacement in the primary datacenter, and in each other one: steps 1 to 4 of the package's first page.

Call these functions only in the writer's exclusive work.
"""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.api.methods.acl.token_preparation import prepare_create
from txconsul.api.methods.secure.errors import ReplacementRefused
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.replacement.writer_tokens import delete_writers, replace_writers
from txconsul.leader.secure.replication_token import write_replication_token
from txconsul.leader.secure.tokens import new_id, write_tokens
from txconsul.leader.secure.writer import FORMER_DNS_SECONDS, SecureWriter
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.secure.cluster import SecureCluster, StoredReplacement
from txconsul.records.secure.replacement import WRITING
from txconsul.state.history.authors import ChangeAuthor
from txconsul.state.replacement import due_replacement

#: The description of the new management token. The history shows the replacement as the creation of that token.
DESCRIPTION = "Management token from operator replace-secrets"


async def begin_in_primary(writer: SecureWriter, secret: str, author: ChangeAuthor) -> None:
    """
    Make C{secret} that of the only token with C{acl:write}, and begin a replacement for all datacenters.

    @raise ReplacementRefused: no new token can have that secret.
    """
    successor = _management_token(writer, secret)
    # The time is also above a number that a promoted or restored primary does not know.
    number = max(writer.cluster.replacement.number + 1, writer.server.leader.wall())
    wanted = StoredReplacement(number=number, management_accessor=successor.accessor_id)
    await writer.put(replace(writer.cluster, wanted_replacement=wanted))
    await replace_writers(writer, successor, author)
    await store_due_replacement(writer)


def _management_token(writer: SecureWriter, secret: str) -> ACLToken:
    if not secret:
        raise ReplacementRefused(f"{ReplacementRefused.text}: the request needs the SecretID of the new token")
    token = ACLToken(secret_id=secret, description=DESCRIPTION, policies=(ACLLink(id=MANAGEMENT),))
    try:
        (complete,) = prepare_create(token, writer.server.store, writer.server.leader).tokens or ()
    except InvalidRequest as error:
        raise ReplacementRefused(f"{ReplacementRefused.text}: {error}") from None
    return complete


async def store_due_replacement(writer: SecureWriter) -> None:
    """In the primary: store a replacement whose management token exists, together with a new replication token."""
    store = writer.server.store
    if (due := due_replacement(store)) is None:
        return
    was_contested = await delete_writers(writer, spared=due.management_accessor)
    await writer.delete_invitations()
    replication, dns = (store.acl_tokens.with_secret(secret)[1] for secret in writer.cluster.global_tokens)
    if replication is not None:  # an operator has taken acl:write from it
        await writer.delete_tokens([replication.accessor_id])
    if dns is not None:
        end = pack_time(int((writer.now() + FORMER_DNS_SECONDS) * SECOND))
        await write_tokens(writer, (), changed=[replace(dns, expiration_time=end)])
    begun = _begun(writer, replace(due, was_contested=was_contested))
    await write_replication_token(writer, replacement=begun, wanted_replacement=None)


async def follow_primary(writer: SecureWriter, changed: SecureCluster, number: int) -> SecureCluster:
    """
    In a secondary: prepare for the primary's replacement, and return the record that the caller must store at once.

    @param changed: the cluster's record with the primary's new replication token.
    """
    cluster = writer.cluster
    if not cluster.replacement.number and cluster.replication_token == changed.replication_token:
        # The datacenter has followed already, and a leader of an earlier release has dropped the number.
        return replace(changed, replacement=StoredReplacement(number=number))
    await delete_writers(writer)
    # This write stops the logins that give acl:write, and follows the writes that the deleted tokens had in flight.
    stopping = replace(cluster.replacement, index=writer.server.consensus.last_index, management_accessor="")
    await writer.put(replace(cluster, replacement=stopping))
    await delete_writers(writer)
    await writer.delete_invitations()
    return replace(changed, replacement=_begun(writer, StoredReplacement(number=number)), wanted_replacement=None)


def _begun(writer: SecureWriter, wanted: StoredReplacement) -> StoredReplacement:
    """Return a replacement in its first phase. All that has been proposed until now is older."""
    return replace(
        wanted,
        began=writer.now(),
        former_dns_token=writer.cluster.global_dns_token,
        index=writer.server.consensus.last_index,
        phase=WRITING,
        salt=new_id(writer),
    )
