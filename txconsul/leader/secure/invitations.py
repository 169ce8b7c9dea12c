"""Creates, lists and deletes invitations, and ends those that have expired."""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.api.methods.secure.errors import BadInvitationRequest, InvitationNotFound, TooManyInvitations
from txconsul.connect.ca.agents_authority import fingerprint
from txconsul.language.duration import SECOND
from txconsul.language.host_port import join_address, split_address
from txconsul.leader.secure.datacenters import DatacenterAdmission
from txconsul.leader.secure.tokens import new_id
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.secure.cluster import CLIENT, DATACENTER, ServerAddresses, StoredInvitation
from txconsul.records.secure.invitation import ROLES, Invitation, InvitationInfo, InvitationRequest, hash_secret
from txconsul.state.history.authors import ChangeAuthor
from txconsul.state.secure import INVITATIONS_WATCH, SecureState, invitation_info

TTL_DEFAULT_SECONDS = 3600
TTL_HOURS_MAX = 8760
USES_MAX = 100_000
#: With less, a restart or a short outage would cost an agent its name.
TAKE_OVER_SECONDS_MIN = 60
#: The most invitations that can still be used.
OPEN_MAX = 1000
#: The most rows, with the invitations that have expired or are used up.
ROWS_MAX = 2000
ADDRESSES_MAX = 16
DESCRIPTION_LENGTH_MAX = 256
#: An expired invitation is kept so long, so that a refusal can name the cause.
KEPT_SECONDS = 86400.0
#: The longest time between two checks, because the time of day may jump.
CHECK_SECONDS = 60.0
_DATACENTER = re.compile(r"[a-z0-9_][a-z0-9_-]{0,62}")
_HOST = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}")


def invalid_request(cause: str) -> BadInvitationRequest:
    """Return an error which says that an invitation cannot be created because of C{cause}."""
    # Other agents recognize the error by its first words.
    return BadInvitationRequest(f"{BadInvitationRequest.text}: {cause}")


def has_expired(invitation: StoredInvitation, now: float) -> bool:
    """Return whether an invitation has expired by the time C{now}, or an earlier leader has marked it as expired."""
    return invitation.is_expired or now >= invitation.expires


def is_open(state: SecureState, invitation: StoredInvitation, now: float) -> bool:
    """Return whether an invitation can still admit an agent: it has not expired, and has a use left."""
    return not has_expired(invitation, now) and state.used(invitation) < invitation.uses


class Invitations:
    """
    Creates, lists and deletes invitations at the leader. It implements
    L{txconsul.door.secure_parts.InvitationAccess}.
    """

    _log = Logger("txconsul.leader")

    def __init__(
        self, writer: SecureWriter, servers: Callable[[], Sequence[ServerAddresses]], datacenters: DatacenterAdmission
    ) -> None:
        """
        Keep the writer of the cluster's state, and the sources of the addresses that new invitations name.

        @param servers: returns the addresses of this datacenter's servers, beginning with this server.
        """
        self._writer = writer
        self._servers = servers
        self._datacenters = datacenters

    async def create(self, request: InvitationRequest, creator: ChangeAuthor) -> InvitationInfo:
        """
        Validate a request, store a new invitation, and return the invitation with the secret text that a new agent
        needs to join. Only a hash of the secret is stored.
        """
        request = replace(
            request,
            role=request.role or (DATACENTER if request.new_datacenter else CLIENT),
            new_datacenter=request.new_datacenter.lower(),
            uses=request.uses or 1,
            ttl=request.ttl or TTL_DEFAULT_SECONDS * SECOND,
        )
        _validate(request, self._writer.server.status.datacenter)
        own = [server.rpc for server in self._servers()]
        if request.role == DATACENTER:
            own = [server.rpc for server in self._datacenters.wan_servers() if server.rpc] or own
        port = split_address(own[0])[1]
        addresses = [_with_port(address, port) for address in request.addresses or ()] or own[:ADDRESSES_MAX]
        return await self._writer.exclusively(partial(self._create, request, creator, tuple(addresses)))

    async def _create(
        self, request: InvitationRequest, creator: ChangeAuthor, addresses: tuple[str, ...]
    ) -> InvitationInfo:
        writer = self._writer
        cluster = writer.cluster
        if request.role == DATACENTER and (
            problem := self._datacenters.problem(request.new_datacenter, request.replace)
        ):
            raise invalid_request(problem)
        await self._make_room()
        secret = urlsafe_b64encode(writer.entropy(32), padded=False).decode()
        stored = StoredInvitation(
            id=new_id(writer),
            hash=hash_secret(secret),
            role=request.role,
            datacenter=request.new_datacenter or cluster.authority.datacenter,
            replace=request.replace,
            take_over_after=request.take_over_after / SECOND,
            uses=request.uses,
            expires=writer.now() + request.ttl / SECOND,
            description=request.description,
            creator=creator.accessor,
        )
        await writer.put(stored, creator)
        self._log.info(
            "Created an invitation: id={id} role={role} uses={uses} accessor={accessor}",
            id=stored.id,
            role=stored.role,
            uses=stored.uses,
            accessor=creator.accessor,
        )
        invitation = Invitation(
            role=stored.role,
            datacenter=cluster.authority.datacenter,
            new_datacenter=stored.datacenter if stored.role == DATACENTER else "",
            domain=cluster.domain,
            addresses=addresses,
            fingerprint=fingerprint(cluster.authority.roots[-1]),
            secret=secret,
        )
        return replace(invitation_info(stored, 0), invitation=invitation.line())

    async def _make_room(self) -> None:
        """
        Delete the closed invitation that expires first, if the table of invitations is full.

        @raise TooManyInvitations: there are L{OPEN_MAX} open invitations.
        """
        state, now = self._writer.state, self._writer.now()
        rows = state.invitations.values()
        closed = [row for row in rows if not is_open(state, row, now)]
        if len(rows) - len(closed) >= OPEN_MAX:
            raise TooManyInvitations(f"{TooManyInvitations.text}: {OPEN_MAX} are open. Delete some, or use -uses")
        if len(rows) >= ROWS_MAX:
            await self._writer.delete(min(closed, key=lambda row: (row.expires, row.id)))

    def listed(self) -> list[InvitationInfo]:
        """Return the invitations that have not expired, sorted by their expiry and without their secrets."""
        now = self._writer.now()
        rows = sorted(self._writer.state.invitations.values(), key=lambda row: (row.expires, row.id))
        return [invitation_info(row, self._writer.state.used(row)) for row in rows if not has_expired(row, now)]

    async def delete(self, id: str, author: ChangeAuthor) -> None:
        """
        Delete the invitation with an ID, so that no more agents can join with it.

        @raise InvitationNotFound: no invitation has the ID.
        """
        await self._writer.exclusively(partial(self._delete, id.lower(), author))

    async def _delete(self, id: str, author: ChangeAuthor) -> None:
        row = self._writer.state.invitations.get(id)
        if row is None:
            raise InvitationNotFound()
        await self._writer.delete(row, author)
        self._log.info("Deleted an invitation: id={id}", id=id)


def _validate(request: InvitationRequest, datacenter: str) -> None:
    if request.role not in ROLES:
        raise invalid_request('Role must be "client", "server" or "datacenter"')
    if not 1 <= request.uses <= USES_MAX:
        raise invalid_request(f"Uses must be between 1 and {USES_MAX}")
    if not SECOND <= request.ttl <= TTL_HOURS_MAX * 3600 * SECOND:
        raise invalid_request(f"TTL must be between 1s and {TTL_HOURS_MAX}h")
    if request.take_over_after and request.role != CLIENT:
        raise invalid_request("TakeOverAfter is only for client agents")
    if (
        request.take_over_after
        and not TAKE_OVER_SECONDS_MIN <= request.take_over_after / SECOND <= TTL_HOURS_MAX * 3600
    ):
        raise invalid_request(f"TakeOverAfter must be between {TAKE_OVER_SECONDS_MIN}s and {TTL_HOURS_MAX}h")
    if len(request.description) > DESCRIPTION_LENGTH_MAX:
        raise invalid_request(f"Description is longer than {DESCRIPTION_LENGTH_MAX} characters")
    if len(request.addresses or ()) > ADDRESSES_MAX:
        raise invalid_request(f"an invitation has at most {ADDRESSES_MAX} addresses")
    if request.role != DATACENTER:
        if request.replace or request.new_datacenter not in ("", datacenter):
            raise invalid_request('Datacenter and Replace are for the role "datacenter": for an existing one, use ?dc=')
    elif not _DATACENTER.fullmatch(request.new_datacenter):
        raise invalid_request("the new datacenter needs a name of at most 63 letters, digits, '-' and '_'")
    elif request.new_datacenter == datacenter:
        raise invalid_request(f"the datacenter {datacenter} exists already: it is this one")
    elif request.uses != 1:
        raise invalid_request(
            "an invitation for a new datacenter has one use: that datacenter invites its other servers"
        )


def _with_port(address: str, default_port: int) -> str:
    """
    Return an address as C{HOST:PORT}, with the default port if it has no port.

    @raise BadInvitationRequest: this is not C{HOST[:PORT]}.
    """
    with suppress(ValueError):
        return join_address(ip_address(address), default_port)
    try:
        host, port = split_address(address, default_port)
        if not _HOST.fullmatch(host):
            ip_address(host)
        if port > 0:
            return join_address(host, port)
    except ValueError:
        pass
    raise invalid_request(f"the address {address[:100]!a} is not HOST or HOST:PORT")


class InvitationExpiry(StateWatcher):
    """
    Marks invitations as expired and deletes them a day later, while this server is the leader. The mark makes a later
    leader refuse them too, even if that leader's clock is behind.
    """

    name = "invitation-expiry"

    def __init__(self, writer: SecureWriter) -> None:
        """Prepare the leader's duty that ends expired invitations, and its background job."""
        super().__init__(writer.server.store, writer.server.clock)
        self._writer = writer
        self._job = Job("invitation_expiry", self._clock.seconds)
        self.jobs = [self._job]

    def _check(self) -> None:
        self._unwatch()
        first = min(map(_due, self._writer.state.invitations.values()), default=None)
        if first is not None and first <= self._writer.now():
            self._job.track(self._writer.exclusively(self._expire)).addCallbacks(
                lambda _: self._check_in(0), self._try_again, errbackArgs=("Cannot end expired invitations",)
            )
            return
        self._job.idle()
        if first is not None:
            self._check_in(min(CHECK_SECONDS, first - self._writer.now() + 0.01))
        self._watch_keys(INVITATIONS_WATCH)

    async def _expire(self) -> None:
        """Write one row, so that no agent waits for many."""
        writer = self._writer
        row = min(writer.state.invitations.values(), key=_due, default=None)
        if row is not None and _due(row) <= writer.now():
            await (writer.delete(row) if row.is_expired else writer.put(replace(row, is_expired=True)))


def _due(row: StoredInvitation) -> float:
    return row.expires + KEPT_SECONDS if row.is_expired else row.expires
