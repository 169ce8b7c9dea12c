"""
Pauses replication from an unknown cluster, if it would delete or overwrite what users have made.

A source is unknown if it is another cluster than before, such as a primary datacenter with empty disks. So is any other
primary than the present one, unless it was promoted later; see L{txconsul.state.descent}.
A former primary is known, but it must not undo the writes of keys since this datacenter was promoted.

The identity of each source is in the system metadata, so it outlasts restarts and leaders. The pause itself is not
stored: each attempt compares again, and so notices that the source was restored.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from functools import partial

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, TxconsulError, Unavailable
from txconsul.language.duration import SECOND
from txconsul.leader.acl.replication import count_tokens_of_users, has_remaining_tokens
from txconsul.leader.cluster_identity import (
    ClusterIdentity,
    SeenIdentity,
    UnknownIdentity,
    is_same_cluster,
    own_identity,
    read_identity,
    stored_identity,
    were_federated,
)
from txconsul.leader.kv.replication import KeyReplicator
from txconsul.leader.replication import Replication, ReplicationLoss, ReplicationPaused, ReplicationSource
from txconsul.leader.replicator import Replicator
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import metadata_request
from txconsul.records.operator.metadata_keys import IDENTITY_KEYS, PRIMARY_KEY, SUCCESS_KEYS
from txconsul.records.operator.replication_sources import PendingDeletions, SourceConfirmation
from txconsul.remedies.datacenters import (
    accept_new_primary,
    keep_writes_since_promotion,
    restore_or_accept_source,
    return_to_primary,
    stay_primary,
)
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.state.descent import (
    ends_with_promotion_of,
    extends,
    keys_identity_key,
    primary_identity_key,
    promoted_without,
    stored_descent,
    tokens_copied_until,
)
from txconsul.state.secure import secure_state
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.flat_lock import FlatLock

#: While a replication works, the time of its last success is stored after so many seconds.
STORE_SUCCESS_SECONDS = 600
#: Seconds between two looks at the servers in gossip.
CHECK_SECONDS = 2.0
#: Seconds for which a cluster whose data would replace copies is not compared again. That lists all its records.
COMPARE_SECONDS = 15.0
#: Seconds within which a datacenter is expected to take over, after its last server has named another primary.
PROMOTION_SECONDS = 30.0
#: A C{shared_until} that includes all tokens.
_ALL_TOKENS = 2**63 - 1


def _write(server: ServerContext, key: str, value: str | None) -> Deferred[object]:
    """Set an entry of the system metadata, or delete it."""
    request = metadata_request("delete" if value is None else "upsert", key, value or "", server.status.datacenter)
    return server.term.propose(Command.SYSTEM_METADATA, request)


class VerifiedSource(ReplicationSource):
    """
    A datacenter whose responses are only applied while it is the known cluster.

    @ivar key: of its identity in the system metadata. It changes when the datacenter becomes the primary.
    @ivar replications: all that copy from it.
    @ivar token: for reading its identity if there is no replication token.
    """

    _log = Logger("txconsul.leader")

    def __init__(self, server: ServerContext, datacenter: str, agreement: PrimaryAgreement) -> None:
        self.datacenter = datacenter
        self._agreement = agreement
        self._server = server
        self._is_primary = datacenter == server.primary
        self._keys = primary_identity_key(datacenter), keys_identity_key(datacenter)
        self.key = self._keys[0 if self._is_primary else 1]
        self.replications: list[Replication] = []
        self.token = ""
        self.job = Job("replication_source", server.clock.seconds, datacenter)
        self._writing = FlatLock()
        self._is_following = False
        self._expects_promotion_until = 0.0
        self._last_seen = ClusterIdentity()
        #: How often the origin or all servers were others than at the check before.
        self._replacements = 0
        #: How often a pause has ended. A check that began before must not start it again.
        self._resumptions = 0
        #: The cluster that was compared last, when that was, and what following it would lose.
        self._compared = ClusterIdentity(), 0.0, ""
        self._logged_cause = ""
        #: By key, the times of the last successes that are not stored yet.
        self._successes: dict[str, int] = {}

    # ---- the identity ----

    async def before_query(self, min_index: int) -> int:
        if not min_index:  # otherwise the round before has done it
            await self._verify()
        return self._replacements

    async def before_applying(self, version: int) -> None:
        await self._verify()
        if version != self._replacements:  # it may have responded while it was empty, and was restored since
            raise Unavailable(f"datacenter {self.datacenter} has got new servers or data during the query")

    def _is_first(self) -> bool:
        """Return whether this datacenter was its own primary, and has not accepted this one yet."""
        return self._is_primary and self._agreement.is_becoming_secondary()

    def _former_primary(self) -> str:
        """Return the primary in the state, if this source is to replace it."""
        stored = self._agreement.stored()
        return stored if self._is_primary and stored != self.datacenter else ""

    def _is_new_primary(self) -> bool:
        """Return whether this is the configured primary, but not yet the one whose data are here."""
        is_stored = self.key in self._server.store.tables.metadata.rows
        return self._is_primary and (self._is_first() or bool(self._former_primary()) or not is_stored)

    def _known(self) -> ClusterIdentity:
        """Return the identity of the cluster from which the data here is."""
        if not self._is_new_primary():
            return self._stored(self.key) if self._is_primary else self._source_of_keys()
        store, had_primary = self._server.store, self._is_first() or self._former_primary()
        descent = stored_descent(store, self._agreement.datacenter) if had_primary else ()
        return msgspec.structs.replace(own_identity(store), descent=descent)

    def last_key(self) -> str:
        """Return the key under which this datacenter was accepted last, as the primary or only as a source of keys."""
        rows = self._server.store.tables.metadata.rows
        return max(filter(rows.__contains__, self._keys), key=lambda key: rows[key].modify_index, default=self.key)

    def _source_of_keys(self) -> ClusterIdentity:
        """Return the identity of the cluster from which keys were copied last, in whichever role."""
        last = self._stored(self.last_key())
        return ClusterIdentity(servers=last.servers, origin=last.origin)

    def _replaces_source_of_keys(self, seen: SeenIdentity) -> bool:
        """Return whether a new primary may be another cluster than the one with its name from which keys are here."""
        if not self._is_new_primary() or not self._key_replications():
            return False
        try:
            return not is_same_cluster(self._source_of_keys(), seen)
        except UnknownIdentity:
            return True

    def _key_replications(self) -> list[Replication]:
        return [replication for replication in self.replications if not isinstance(replication, Replicator)]

    def _stored(self, key: str) -> ClusterIdentity:
        return stored_identity(self._server.store, key)

    async def _read(self) -> SeenIdentity:
        token = self._server.acl.replication_token() or self.token
        seen = await read_identity(self._server.ask, self.datacenter, token, is_primary=self._is_primary)
        last, now = self._last_seen, seen.identity
        if last.servers and now.servers:
            self._replacements += last.origin != now.origin or set(now.servers).isdisjoint(last.servers)
        if now.servers:
            self._last_seen = now
        return seen

    def _identity_to_store(self, seen: SeenIdentity) -> ClusterIdentity:
        """
        Return the seen identity, with the own descent if the token may not read that of a new primary.

        Without a list, a later promotion of this datacenter would hide the promotions that it has missed. With another
        trust domain, the primary has unrelated data, which the own list does not describe.
        """
        if "servers" not in seen.errors or not self._is_new_primary():
            return seen.identity
        own, other = self._known(), seen.identity
        is_unrelated = own.trust_domain and other.trust_domain not in ("", own.trust_domain)
        return other if is_unrelated else msgspec.structs.replace(other, descent=own.descent)

    async def _is_known(self, seen: SeenIdentity) -> bool:
        if self._replaces_source_of_keys(seen):
            return False
        if self._is_new_primary() and (is_newer := self._is_newer(seen)) is not None:
            return is_newer
        is_same = is_same_cluster(self._stored(self.key) if self._is_primary else self._known(), seen)
        if is_same is not None:
            return is_same
        # Without an origin, ACLs and a mesh, only the data show whether new servers have the old state.
        for replication in self.replications:
            pending = await replication.pending_deletions()
            if pending.deleted and 2 * pending.deleted >= pending.stored:
                return False
        return True

    def _is_newer(self, seen: SeenIdentity) -> bool | None:
        """Return whether a new primary continues the data here; None if nothing speaks for or against that."""
        own, other = self._known(), seen.identity
        if other.descent == own.descent and ends_with_promotion_of(own.descent, self.datacenter):
            return True  # the former primary has followed it first, and has passed its list on
        if (is_newer := extends(other.descent, own.descent)) is not None:
            return is_newer
        if self._is_first():
            was_promoted = bool(self._former_primary())
            return not was_promoted and were_federated(own, other)
        if own.descent and "servers" in seen.errors:  # it may have a list, which another token will show
            return False
        has_mesh = other.roots or "trust_domain" in seen.errors
        return False if own.roots and has_mesh and not were_federated(own, other) else None

    def _diverged_at(self, other: ClusterIdentity) -> int | None:
        """Return the local index after which this datacenter may have deleted records that a new primary still has."""
        own = self._known()
        is_related = were_federated(own, other) or not set(own.descent).isdisjoint(other.descent)
        if not (self._is_new_primary() and is_related):
            return None
        accepted = self._server.store.tables.metadata.rows.get(PRIMARY_KEY)
        index = 0 if accepted is None else accepted.modify_index
        if extends(other.descent, own.descent) is None:
            has_followed = own.roots and set(own.roots).issubset(other.roots)  # each promotion adds a root
            return None if has_followed else index
        missed = len(set(own.descent).difference(other.descent))
        if not missed and not self._is_first():
            return None
        return index if missed <= 1 else 0

    async def _describe_losses(self, other: ClusterIdentity) -> str:
        """
        Describe the users' records that following another cluster would lose; empty for none. These copies may be the
        last ones, so any doubt counts as a loss.
        """
        server, diverged_at = self._server, self._diverged_at(other)
        is_newer = self._is_new_primary() and extends(
            other.descent, self._known().descent
        )  # then only keys are in doubt
        compared = self._key_replications() if is_newer else self.replications
        losses = [await replication.loss(diverged_at) for replication in compared]
        if self._is_first() and not is_newer and server.token_resolver is not None and not server.acl.replicates_tokens:
            # They stay in the state, but only those of the primary are valid then.
            losses.append(ReplicationLoss("ACL tokens", await server.slices.run(count_tokens_of_users(server.store))))
        if not is_newer and self._replaces_used_roots(other):
            losses.append(ReplicationLoss("root certificates", len(self._known().roots)))
        losses = [loss for loss in losses if loss.records]
        counts = [f"{'up to ' if loss.error else ''}{loss.records} of its {loss.subject}" for loss in losses]
        error = next((f" (they cannot be compared: {loss.error})" for loss in losses if loss.error), "")
        return ", ".join(counts) + error

    def _promotion_index(self) -> int:
        here = self._agreement.datacenter
        return 0 if self._is_primary else promoted_without(self._server.store, here, self.datacenter)

    async def _describe_undone_writes(self) -> str:
        """Count the writes of keys since a promotion that the former primary would undo; empty for none."""
        index, counts = self._promotion_index(), []
        for replication in self.replications if index else ():
            if isinstance(replication, KeyReplicator) and (count := await replication.count_undone_writes(index)):
                counts.append(f"{count} of its {replication.subject}")
        # If another check has accepted the source meanwhile, the new keys are copies.
        return ", ".join(counts) if self._promotion_index() else ""

    async def _recent_losses(self, other: ClusterIdentity, describe: Callable[[], Awaitable[str]]) -> str:
        """Return the result of C{describe} for a cluster. A loss may be up to L{COMPARE_SECONDS} old."""
        now, (compared, since, losses) = self._server.clock.seconds(), self._compared
        if not losses or other != compared or now - since >= COMPARE_SECONDS:
            losses = await describe()
            self._compared = other, now, losses
        return losses

    def _replaces_used_roots(self, other: ClusterIdentity) -> bool:
        """Return whether services here are in a mesh whose root certificates another cluster lacks."""
        roots, tables = self._known().roots, self._server.store.tables
        is_replaced = bool(roots) and set(roots).isdisjoint(other.roots)
        return is_replaced and any(map(tables.names_of_kind, ("connect-enabled", "mesh-gateway")))

    async def _verify(self) -> None:
        """
        Check that the datacenter is the known cluster, or follow it if that loses nothing.

        @raise ReplicationPaused: it is another cluster, and to follow it would lose data.
        """
        resumptions, seen = self._resumptions, await self._read()
        identity = self._identity_to_store(seen)  # now, since another check may accept the primary meanwhile
        try:
            is_known = await self._is_known(seen)
        except UnknownIdentity as error:
            raise UnknownIdentity(
                f"replication is paused until it is known that {self.datacenter} is the same cluster as before:"
                f" {error}. It may be a new one. {self._restore_or_accept()}"
            ) from None
        if is_known and not self._promotion_index():
            losses = ""
        else:
            describe = self._describe_undone_writes if is_known else partial(self._describe_losses, seen.identity)
            losses = await self._recent_losses(seen.identity, describe)
        if not losses:
            await self._writing.run(self._update if is_known else self._follow, identity)
        elif resumptions != self._resumptions:
            raise Unavailable(f"datacenter {self.datacenter} was restored or confirmed during the query")
        else:
            self._pause(losses, is_known)
            raise ReplicationPaused(self.problem)
        self._resume()

    async def _update(self, seen: ClusterIdentity) -> None:
        await self._remember(seen if self._is_new_primary() else self._known().updated(seen))

    async def _follow(self, other: ClusterIdentity) -> None:
        if self._is_new_primary() or other != self._known():
            await self._remember(other)
            self._log.info(
                "Following the new cluster of datacenter={name}, since no copy here is lost by it", name=self.datacenter
            )

    def follow_servers(self, alive: Collection[ServerParts]) -> None:
        """
        Read the identity again after changes that no query notices. One is the promotion of the source. The other is a
        new server, if the identity has only servers: all could be replaced until the source looks like another cluster.
        """
        now = self._server.clock.seconds()
        if self._is_primary and any(one.primary_datacenter not in ("", self.datacenter) for one in alive):
            self._expects_promotion_until = now + PROMOTION_SECONDS
        if self.problem or self._is_following or self._is_new_primary():
            return
        known = self._known()
        has_only_servers = known.servers and not (known.origin or known.acls or known.roots)
        lacks_server = has_only_servers and any(one.id not in known.servers for one in alive)
        if lacks_server or now < self._expects_promotion_until:
            self._is_following = True
            Deferred.fromCoroutine(self._verify()).addBoth(self._on_followed)

    def _on_followed(self, reason: Failure | None) -> None:
        self._is_following = False
        if reason is not None:
            reason.trap(TxconsulError)  # the replications report the same error

    async def _remember(self, identity: ClusterIdentity, gives_up_tokens: bool = False) -> None:
        """
        Store the identity of the source. A datacenter that was its own primary becomes a secondary by that.

        @param gives_up_tokens: an operator has confirmed the loss of this datacenter's tokens.
        """
        if is_first := self._is_first():
            self._agreement.check_role()
        if self._is_primary and has_remaining_tokens(self._server):
            until = _ALL_TOKENS if gives_up_tokens else self._shared_with(identity)
        else:
            until = 0
        identity = msgspec.structs.replace(identity, shared_until=until)
        if self._is_new_primary() or identity != self._stored(self.key) or self.last_key() != self.key:
            await _write(self._server, self.key, msgspec.json.encode(identity).decode())
        if is_first or self._former_primary():
            await self._agreement.store_primary()

    def _shared_with(self, other: ClusterIdentity) -> int:
        """Return C{shared_until} for a primary. A token has reached it only if each promotion since has had it."""
        own, last = self._known().descent, self._agreement.stored_identity()
        until = _ALL_TOKENS if self._is_first() else last.shared_until
        if extends(other.descent, own):
            return min(until, *map(tokens_copied_until, other.descent[len(own) :]))
        return until if other.acls == last.acls and not self._is_new_primary() else 0

    def shared_until(self) -> int:
        return self._stored(self.key).shared_until

    async def store_shared_until(self, time: int) -> None:
        async def store() -> None:
            if not self._is_new_primary() and time > self.shared_until():
                identity = msgspec.structs.replace(self._stored(self.key), shared_until=time)
                await _write(self._server, self.key, msgspec.json.encode(identity).decode())

        await self._writing.run(store)

    def _restore_or_accept(self) -> str:
        return restore_or_accept_source("" if self._is_primary else self.datacenter)

    def _pause(self, losses: str, is_known: bool) -> None:
        """Report the pause. Anybody may read C{problem}, so only the log and the job have the losses."""
        here = self._server.status.datacenter
        if is_known:
            reason = f"{self.datacenter} would undo writes of keys since the promotion of {here}"
            advice = keep_writes_since_promotion(self.datacenter)
        elif self._is_first():
            reason = f"{here} was its own primary and has not accepted {self.datacenter}"
            advice = accept_new_primary(stay_primary(here, secure_state(self._server.store).cluster is not None))
        elif former := self._former_primary():
            reason = f"{self.datacenter} is not known to have the data of {former}"
            advice = accept_new_primary(return_to_primary(former))
        else:
            reason, advice = f"{self.datacenter} is another cluster than before", self._restore_or_accept()
        self.job.advice = advice
        cause = f"datacenter {reason}, so replication is paused. {here} would lose {losses}"
        if not self.problem or cause != self._logged_cause:
            self._logged_cause = cause
            self._log.error("Nothing is copied or deleted: {cause}. {advice}", cause=cause, advice=advice)
        self.problem = f"replication is paused, because datacenter {reason}. {advice}"
        self.job.failed(cause)

    def _resume(self) -> None:
        if self.problem:
            self._resumptions += 1
            self._log.info("Replication from datacenter={datacenter} continues", datacenter=self.datacenter)
        self.problem = ""
        self.job.succeeded()

    async def confirm(self, dry_run: bool) -> SourceConfirmation:
        """Accept the cluster that responds now, if replication from it is paused or would be."""
        known, seen = self._known(), await self._read()
        identity = self._identity_to_store(seen)
        try:
            is_known = await self._is_known(seen)
        except UnknownIdentity:
            is_known = False  # the operator knows
        if is_known and not await self._describe_undone_writes():
            return SourceConfirmation(source=self.datacenter)
        deletions = []
        for replication in self.replications:
            try:
                deletions.append(await replication.pending_deletions())
            except TxconsulError as error:
                deletions.append(PendingDeletions(subject=replication.subject, error=str(error)))
        own_losses = (await self._describe_losses(seen.identity) or "nothing") if self._is_first() else ""
        counts_tokens = self._is_first() and not extends(seen.identity.descent, known.descent)
        if not dry_run:
            await self._writing.run(self._remember, identity, counts_tokens)
            self._log.warn("An operator has confirmed the new cluster of datacenter={name}", name=self.datacenter)
            self._resume()
        return SourceConfirmation(
            source=self.datacenter,
            paused=True,
            deletions=tuple(deletions),
            replaces_roots=bool(known.trust_domain) and seen.identity.trust_domain not in ("", known.trust_domain),
            own_losses=own_losses,
            undoes_writes=is_known,
        )

    # ---- the times of the last successes ----

    def started(self, job: Job) -> None:
        self._successes.pop(_success_key(job), None)
        if stored := self._stored_success(job):
            job.succeeded_earlier(max(0, self._now() - stored))

    def succeeded(self, job: Job) -> None:
        self._successes[_success_key(job)] = self._now()
        if abs(self._now() - self._stored_success(job)) >= STORE_SUCCESS_SECONDS:  # a clock may have been ahead
            self._store_success(job)

    def failed(self, job: Job) -> None:
        self._store_success(job)

    def _now(self) -> int:
        return self._server.leader.wall() // SECOND

    def _stored_success(self, job: Job) -> int:
        entry = self._server.store.tables.metadata.rows.get(_success_key(job))
        return 0 if entry is None else int(entry.value)

    def _store_success(self, job: Job) -> None:
        if time := self._successes.pop(_success_key(job), None):
            # after an error the older time stays, which only makes the copies look older
            _write(self._server, _success_key(job), str(time)).addErrback(lambda reason: reason.trap(TxconsulError))


def _success_key(job: Job) -> str:
    return SUCCESS_KEYS + job.subject


class ReplicationSources(Service):
    """While leading: the datacenters from which this one copies. It forgets those that are no longer configured."""

    name = "sources of replication"

    def __init__(
        self, server: ServerContext, members: Callable[[], Iterable[Member]], agreement: PrimaryAgreement
    ) -> None:
        """@param members: returns those of this datacenter's gossip pool."""
        self._server = server
        self._members = members
        self._agreement = agreement
        self._sources: dict[str, VerifiedSource] = {}
        self._alarm = Alarm(server.clock, self._check)
        server.metrics.gauges(self._gauges)

    @property
    def jobs(self) -> Sequence[Job]:
        """One for each source. It fails while replication is paused."""
        return [source.job for source in self._sources.values()]

    def of(self, datacenter: str) -> VerifiedSource:
        """The source with this name. It is added if it is new."""
        if datacenter not in self._sources:
            self._sources[datacenter] = VerifiedSource(self._server, datacenter, self._agreement)
        return self._sources[datacenter]

    def add(self, replication: Replication, token: str = "") -> None:
        """Tell a source about a replication from it. @param token: the replication's own one, if it has one."""
        source = self.of(replication.datacenter)
        source.replications.append(replication)
        source.token = source.token or token

    async def confirm(self, datacenter: str, dry_run: bool) -> SourceConfirmation:
        """Accept the source's present cluster if replication from it is or would be paused, and report the losses."""
        source = self._sources.get(datacenter or self._server.primary)
        if source is not None:
            return await source.confirm(dry_run)
        here = self._server.status.datacenter
        if datacenter:
            raise InvalidRequest(f"datacenter {here} replicates nothing from {datacenter}")
        raise InvalidRequest(f"{here} is the primary datacenter. Confirm it in each secondary one")

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._check()

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        self._alarm.cancel()
        for source in self._sources.values():
            source.problem = ""

    def _gauges(self) -> Iterator[Gauge]:
        for name, source in self._sources.items() if self.running else ():
            yield Gauge("leader.replication.paused", int(bool(source.problem)), (("source", name),))

    def _check(self) -> None:
        for name, source in self._sources.items():
            servers = [one for one in self._agreement.wan() if one.datacenter == name]
            source.follow_servers([one for one in servers if one.status is MemberStatus.ALIVE])
        if self._forget_former_sources() or self._sources or self._agreement.is_changing():
            self._alarm.set(self._server.clock.seconds() + CHECK_SECONDS)

    def _forget_former_sources(self) -> bool:
        """
        Delete their identities, so that a source that is configured again counts as new. This waits until all
        servers have the same primary, since a leader with the former setting still needs that identity. That of
        the present primary stays until another is accepted, and that of a source until it is accepted in its new role.

        @return: whether there were any.
        """
        server, present = self._server, {key for one in self._sources.values() for key in (one.key, one.last_key())}
        present.update(map(primary_identity_key, (self._agreement.stored(), self._agreement.primary)))
        former = [key for key in server.store.tables.metadata.rows if key.startswith(IDENTITY_KEYS)]
        former = [key for key in former if key not in present]
        if not former:
            return False
        peers = [peer for peer in map(server_of, self._members()) if peer and peer.status != MemberStatus.LEFT]
        if all(peer.primary_datacenter in ("", server.primary or server.status.datacenter) for peer in peers):
            for key in former:
                _write(server, key, None).addErrback(lambda reason: reason.trap(TxconsulError))  # it is repeated
        return True
