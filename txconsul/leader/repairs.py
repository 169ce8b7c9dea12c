"""
The repairs of data that an older Consul has stored, as Raft commands.

Consul makes most of them on each server while it restores a snapshot. Here the leader proposes them, with commands that
Consul applies in the same way, so that all servers keep one state. This module does no I/O;
L{txconsul.leader.repair_duty} proposes the commands. docs/internals/state.md lists all of Consul's repairs.

Source: what Consul 1.21.4 does when it restores a snapshot, and when it becomes the leader.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.ca.ca_settings import AuthoritySettings, BadCASettings, old_state_ids, state_id
from txconsul.door.long_reads import in_steps
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchDeleteRequest, ACLTokenBatchSetRequest
from txconsul.records.acl.requests import HIDDEN
from txconsul.records.base import Record
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.gohash import hash_in_steps
from txconsul.records.command import Command
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.ca import CARequest
from txconsul.records.mesh.intentions import IntentionRequest
from txconsul.records.txn import TxnOp, TxnRequest, TxnResponse, TxnServiceOp
from txconsul.state.acl.hashes import token_hash
from txconsul.state.catalog.outdated_checks import needs_update, update_request
from txconsul.state.catalog.virtual_ips import TAG
from txconsul.state.commands import apply
from txconsul.state.schema.gateway_kinds import TERMINATING
from txconsul.state.schema.names import mesh_name
from txconsul.state.schema.old_intentions import in_effect
from txconsul.state.store import Store

#: The most tokens, instances or checks of one command.
COMMAND_ROWS = 32


class RepairCommand(NamedTuple):
    """
    One Raft command.

    @ivar subject: what it repairs, for the log. It has no secret, and no name that needs a permission.
    """

    subject: str
    command: Command
    request: Record

    def problem(self, result: object) -> str:
        """Return why the command had no effect, from the result of the state machine; empty if it had."""
        if result is False or (isinstance(result, TxnResponse) and result.errors):
            return f"{self.subject}: changed in the meantime"
        return f"{self.subject}: {result}" if isinstance(result, InvalidRequest) else ""


#: Commands, and None between the steps of a long search.
Repairs = Iterator[RepairCommand | None]

#: Deletes the old intentions, and records that intentions are config entries.
DELETE_OLD_INTENTIONS = RepairCommand(
    "intentions from before 1.9", Command.INTENTION, IntentionRequest(op="delete-all")
)


def repairs(store: Store, *, is_primary: bool, may_skip_validation: bool) -> Repairs:
    """
    Yield the commands that repair a state. Apply each before you take the next, which may depend on its result.

    @param is_primary: whether this is the primary datacenter. Others get config entries and global tokens from there.
    @param may_skip_validation: whether all servers can store a config entry that conflicts with others.
    """
    if is_primary:
        yield from _default_protocol(store, may_skip_validation)  # the validation of other entries needs it
    else:
        yield from _token_with_hidden_secret(store)
    yield from _ca_state_ids(store)
    if is_primary:
        yield from _old_intentions(store, may_skip_validation)
    yield from _token_hashes(store, is_primary)
    yield from _instances(store)
    yield from _checks(store)


def apply_repairs(store: Store) -> Steps[list[str]]:
    """
    Repair a store that belongs to no server, as the leader of a primary datacenter would.

    @return: the problems of the commands that had no effect.
    """
    problems, index = [], store.index
    for repair in repairs(store, is_primary=True, may_skip_validation=True):
        if repair is not None:
            index += 1
            problems.append(repair.problem(apply(store, index, repair.command, repair.request)))
            store.applied()
        yield
    return [*filter(None, problems)]


def _in_commands[R](
    rows: Iterable[R], is_faulty: Callable[[R], bool], repair: Callable[[list[R]], RepairCommand]
) -> Repairs:
    """Yield repairs for the faulty rows of a copy. The commands must compare indexes, since the rows may change."""
    for number, batch in enumerate(in_steps([*rows])):
        if number:
            yield None
        faulty = [*filter(is_faulty, batch)]
        for start in range(0, len(faulty), COMMAND_ROWS):
            yield repair(faulty[start : start + COMMAND_ROWS])


# ---- config entries ----


def _default_protocol(store: Store, may_skip_validation: bool) -> Repairs:
    """Before 1.15.8, 1.16.4 and 1.17.1, Consul had the protocol of C{proxy-defaults} only in its C{Config}."""
    entry = store.config_entries.get(ProxyConfigEntry.KIND, "global")
    if not isinstance(entry, ProxyConfigEntry) or entry.protocol:
        return
    try:
        protocol = entry.normalize().protocol
    except InvalidRequest:
        return
    if protocol:
        repaired = replace(entry, protocol=protocol)
        yield from _write_entry(store, "the protocol of proxy-defaults", repaired, may_skip_validation)


def _old_intentions(store: Store, may_skip_validation: bool) -> Repairs:
    """Write the config entries that replace the old intentions. Those are deleted only when no entry is missing."""
    if Command.INTENTION not in store.tables.preserved:
        return
    is_complete = True
    for old in store.tables.old_intentions.all():
        stored = store.intentions.entry(old.name)
        entry = in_effect(stored, old)
        if entry is not stored:
            entry = replace(entry, modify_index=0 if stored is None else stored.modify_index)
            yield from _write_entry(store, DELETE_OLD_INTENTIONS.subject, entry, may_skip_validation)
            stored = store.intentions.entry(old.name)
            is_complete = is_complete and in_effect(stored, old) is stored
        yield None
    if is_complete:
        yield DELETE_OLD_INTENTIONS


def _write_entry(store: Store, subject: str, entry: ConfigEntry, may_skip_validation: bool) -> Repairs:
    """
    Replace the stored entry that has the C{modify_index} of this one. Other entries, which an older Consul has
    accepted, may be invalid today. They must not prevent the repair.
    """
    entry = replace(entry, hash=(yield from hash_in_steps(entry)))
    op = "upsert-cas"
    stored = store.config_entries.get(entry.KIND, entry.entry_name)
    if may_skip_validation and entry.modify_index == (0 if stored is None else stored.modify_index):
        try:
            store.config_entries.check(entry, deleted=False)
        except InvalidRequest:
            op = "upsert-unchecked"
    yield RepairCommand(subject, Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=entry))


# ---- the certificate authority ----


def _ca_state_ids(store: Store) -> Repairs:
    """Move the key of the built-in provider from an ID of an older Consul to the one that it has today."""
    configuration, states = store.tables.ca_config.rows.get(""), store.tables.ca_builtin.rows
    if configuration is None or configuration.provider != "consul":
        return
    try:
        settings = AuthoritySettings.read(configuration.config)
    except BadCASettings:
        return  # the authority reports it
    subject = "the ID of the built-in CA's key"
    for is_primary in (True, False):
        id = state_id(settings, is_primary)
        for old in filter(None, map(states.get, old_state_ids(settings, is_primary))):
            if id not in states:
                request = CARequest(op="set-provider-state", provider_state=replace(old, id=id))
                yield RepairCommand(subject, Command.CONNECT_CA, request)
            if id in states and states[id].private_key == old.private_key:
                yield RepairCommand(
                    subject, Command.CONNECT_CA, CARequest(op="delete-provider-state", provider_state=old)
                )


# ---- tokens ----


def _token_with_hidden_secret(store: Store) -> Repairs:
    """Consul 1.4.0 to 1.4.2 could replicate a token with the secret C{<hidden>}, which anybody can send."""
    token = store.tables.acl.tokens.rows.get(HIDDEN)
    if token is not None:
        request = ACLTokenBatchDeleteRequest(token_ids=(token.accessor_id,))
        yield RepairCommand("a token with a known secret (CVE-2019-8336)", Command.ACL_TOKEN_DELETE, request)


def tokens_with_lost_rules(store: Store) -> Steps[list[ACLToken]]:
    """
    Find the restored tokens that had only rules of the ACL system before 1.4, and so have the default policy now. They
    are not repaired: Consul ignores these rules too, so a policy could give back permissions that had ended.
    """
    affected_tokens = []
    for accessors in in_steps(store.tables.tokens_with_old_rules):
        for token in filter(None, [store.acl_tokens.of(accessor)[1] for accessor in accessors]):
            identities = token.service_identities or token.node_identities or token.templated_policies
            if not (token.policies or token.roles or identities):
                affected_tokens.append(token)
        yield
    return affected_tokens


def _token_hashes(store: Store, is_primary: bool) -> Repairs:
    """Tokens that were converted from the ACL system before 1.4 may have no hash, which replication compares."""
    tokens = store.tables.acl.tokens.rows
    return _in_commands(
        tokens.values(),
        lambda token: not token.hash and (is_primary or token.local),
        lambda faulty: RepairCommand(
            "tokens without a hash",
            Command.ACL_TOKEN_SET,
            ACLTokenBatchSetRequest(
                tokens=tuple([replace(token, hash=token_hash(token)) for token in faulty]),
                cas=True,
                allow_missing_links=True,
            ),
        ),
    )


# ---- the catalog ----


def _instances(store: Store) -> Repairs:
    """
    Write instances again, which gives them their missing weights and virtual addresses. Consul 1.11 and 1.12 had
    another form of the table of these addresses, and no command can store a certain one. So the services get new ones.
    """
    rows = store.tables.services.rows

    def is_faulty(key: tuple[str, str]) -> bool:
        service = rows.get(key)
        return service is not None and (service.weights is None or _shows_lost_address(store, service))

    def repair(keys: list[tuple[str, str]]) -> RepairCommand:
        nodes = store.tables.nodes.rows
        ops = [TxnServiceOp(verb="cas", node=nodes[key[0]].node, service=rows[key]) for key in keys if key in rows]
        request = TxnRequest(ops=tuple([TxnOp(service=op) for op in ops]))
        return RepairCommand("instances without weights or virtual addresses", Command.TXN, request)

    return _in_commands(rows, is_faulty, repair)


def _shows_lost_address(store: Store, service: NodeService) -> bool:
    """Return whether an instance shows a virtual address that the restore has dropped."""
    tagged, addresses = service.tagged_addresses, store.virtual_ips
    if not tagged or service.modify_index > store.tables.old_addresses_index:  # it may show a released one
        return False
    if service.kind == TERMINATING and addresses.reach_gateways:
        behind = store.tables.gateways.services_of_entry(store.config_entries.get(TERMINATING, service.service))
        shown = {tag.lower() for tag in tagged}
        return any(f"{TAG}:{name}" in shown and not addresses.of_service(name) for name in behind)
    name = mesh_name(service)
    return bool(name and TAG in tagged and addresses.enabled and not addresses.of_service(name))


def _checks(store: Store) -> Repairs:
    """Write checks again that have no status, or a former name or former tags of their service."""
    tables = store.tables
    return _in_commands(
        tables.checks.rows.values(),
        lambda check: not check.status or needs_update(tables, check),
        lambda faulty: RepairCommand(
            "checks with outdated data of their services", Command.TXN, update_request(faulty)
        ),
    )
