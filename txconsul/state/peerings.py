"""
The replicated state of cluster peerings: the peers, their trust bundles, and the secrets of the streams.

The services imported from a peer are in a catalog of their own, see
L{Store.of_peer<txconsul.state.store.Store.of_peer>}.

Source: Consul's documentation of cluster peering.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from txconsul.errors import InvalidRequest, invalid_as
from txconsul.language.go.quote import quote
from txconsul.records.operator.metadata_keys import WITHDRAWALS_KEY
from txconsul.records.peering import (
    DELETING,
    PENDING,
    STATES,
    TERMINATED,
    UNDEFINED,
    EstablishmentSecret,
    Peering,
    PeeringSecrets,
    PeeringTrustBundle,
    SecretsWriteRequest,
    StreamSecrets,
    Withdrawal,
)
from txconsul.records.secrets import same_secret
from txconsul.state.db.uuid_keys import digits
from txconsul.state.schema.names import BUNDLES

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

#: An entry of the index table.
INDEX = "peering"
_GOING = "cannot write to peering that is marked for deletion"


class Peerings:
    """Reads and writes peerings."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    # ---- reading ----

    @property
    def index(self) -> int:
        """The index of the list of peerings; never 0."""
        return self._tables.index(INDEX) or 1

    def all(self) -> list[Peering]:
        """All peerings, sorted by name."""
        return sorted(self._tables.peerings.rows.values(), key=lambda row: row.name)

    def by_name(self, name: str) -> Peering | None:
        """The peering with this name, or None."""
        keys = self._tables.peerings_by_name.keys(name.lower())
        return self._tables.peerings.rows[keys[0]] if keys else None

    def get(self, id: str) -> Peering | None:
        """The peering with this id, or None."""
        return self._tables.peerings.rows.get(digits(id))

    def secrets(self, id: str) -> PeeringSecrets:
        """The secrets of a peering; empty if there are none."""
        return self._tables.peering_secrets.rows.get(digits(id)) or PeeringSecrets(peer_id=id)

    def is_secret(self, id: str) -> bool:
        """Whether this is the secret of any peering."""
        return id in self._tables.peering_secret_ids

    def trust_bundle(self, name: str) -> PeeringTrustBundle | None:
        """The trust bundle of a peer: the CA certificates of its services."""
        return self._tables.trust_bundles.rows.get(name.lower())

    def withdrawals(self) -> tuple[int, list[Withdrawal]]:
        """Return the index of the last change of the withdrawals, and all of them, the oldest first."""
        row = self._tables.metadata.rows.get(WITHDRAWALS_KEY)
        if row is None:
            return 0, []
        try:
            return row.modify_index, msgspec.json.decode(row.value, type=list[Withdrawal])
        except msgspec.MsgspecError, UnicodeError:  # the next deletion replaces the row
            return row.modify_index, []

    # ---- peerings ----

    def write(self, index: int, peering: Peering, secrets: SecretsWriteRequest | None) -> None:
        """
        Write a peering and its secrets.

        @raise InvalidRequest: it conflicts with an existing peering, or its secrets are refused.
        """
        if not peering.id or not peering.name:
            raise InvalidRequest(f"Missing Peering {'Name' if peering.id else 'ID'}")
        if peering.state == DELETING and peering.deleted_at is None:
            raise InvalidRequest("Missing deletion time for peering in deleting state")
        if peering.deleted_at is not None and peering.state != DELETING:
            raise InvalidRequest(f"Unexpected state for peering with deletion time: {STATES[peering.state]}")
        present = self.by_name(peering.name)
        if present is None:
            changed = self._new(index, peering)
        elif present.state in (DELETING, TERMINATED) and peering.state in (present.state, TERMINATED):
            self._check_same(peering, present)
            return
        else:
            self._check_same(peering, present)
            if present.state == DELETING:
                raise InvalidRequest(_GOING)
            changed = replace(
                peering,
                state=peering.state or present.state,
                remote=peering.remote or present.remote,
                stream_status=None,
                create_index=present.create_index,
                modify_index=index,
            )
        key = digits(peering.id)
        if not changed.is_active and key in self._tables.peering_secrets.rows:
            self._tables.peering_secrets.remove(key)
        self._put(index, changed)
        if secrets is not None:
            with invalid_as("failed to write peering establishment secret"):
                self.write_secrets(secrets)

    def _check_same(self, peering: Peering, present: Peering) -> None:
        if peering.dials != present.dials:
            modes = f"{str(present.dials).lower()} to {str(peering.dials).lower()}"
            raise InvalidRequest(f"Cannot switch peering dialing mode from {modes}")
        if digits(peering.id) != digits(present.id):
            raise InvalidRequest(
                f"A peering already exists with the name {quote(peering.name)} and a different ID {quote(present.id)}"
            )

    def _new(self, index: int, peering: Peering) -> Peering:
        if self.get(peering.id) is not None:
            raise InvalidRequest(f"A peering already exists with the ID {quote(peering.id)} and a different name")
        if not peering.is_active:
            raise InvalidRequest("cannot create a new peering marked for deletion")
        state = PENDING if peering.state == UNDEFINED else peering.state
        return replace(peering, state=state, create_index=index, modify_index=index)

    def _put(self, index: int, peering: Peering) -> None:
        self._tables.peerings.put(digits(peering.id), peering)
        self._tables.indexes.put(INDEX, index)

    def delete(self, index: int, name: str) -> None:
        """
        Delete a peering that was marked for deletion.

        @raise InvalidRequest: it was not.
        """
        present = self.by_name(name)
        if present is None:
            return
        if present.is_active:
            raise InvalidRequest("cannot delete a peering without first marking for deletion")
        self._tables.peerings.remove(digits(present.id))
        self._tables.indexes.put(INDEX, index)

    def terminate(self, index: int, id: str) -> None:
        """Mark a peering as terminated by the peer."""
        present = self.get(id)
        if present is not None:
            self._put(index, replace(present, state=TERMINATED, modify_index=index))

    # ---- trust bundles ----

    def write_bundle(self, index: int, bundle: PeeringTrustBundle) -> None:
        """
        Store a peer's trust bundle.

        @raise InvalidRequest: there is no such peering.
        """
        if not bundle.peer_name:
            raise InvalidRequest("missing peer name")
        peering = self.by_name(bundle.peer_name)
        if peering is None:
            raise InvalidRequest(f"cannot write peering trust bundle for unknown peering {bundle.peer_name}")
        if peering.state == DELETING:
            raise InvalidRequest(_GOING)
        pems = tuple([pem if pem.endswith("\n") else f"{pem}\n" for pem in bundle.root_pems])
        self._put(index, replace(peering, peer_ca_pems=pems, modify_index=index))
        self._tables.write(index, self._tables.trust_bundles, bundle.peer_name.lower(), bundle)

    def delete_bundle(self, index: int, name: str) -> None:
        """Delete a peer's trust bundle."""
        if name.lower() in self._tables.trust_bundles.rows:
            self._tables.trust_bundles.remove(name.lower())
            self._tables.indexes.put(BUNDLES, index)

    # ---- secrets ----

    def write_secrets(self, request: SecretsWriteRequest) -> None:
        """
        Apply a step in the exchange of secrets.

        @raise InvalidRequest: the step is not valid now.
        """
        peering = self.get(request.peer_id)
        if peering is None:
            raise InvalidRequest(f"unknown peering {quote(request.peer_id)} for secret")
        present = self.secrets(request.peer_id)
        stream = present.stream or StreamSecrets()
        if peering.dials or request.establish is not None:
            if not peering.dials:
                raise InvalidRequest("an accepting peer should not have called Establish RPC")
            if request.establish is None:
                raise InvalidRequest("invalid request when persisting stream secret for dialing peer")
            changed = PeeringSecrets(stream=StreamSecrets(active_secret_id=request.establish.active_stream_secret))
        elif request.generate_token is not None:
            new_secret = self._require_unused(request.generate_token.establishment_secret)
            changed = replace(present, establishment=EstablishmentSecret(secret_id=new_secret))
        elif request.exchange_secret is not None:
            establishment = present.establishment
            if establishment is None or not establishment.secret_id:
                raise InvalidRequest("invalid establishment secret: peering was already established")
            if not same_secret(establishment.secret_id, request.exchange_secret.establishment_secret):
                raise InvalidRequest("invalid establishment secret")
            new_secret = self._require_unused(request.exchange_secret.pending_stream_secret)
            changed = PeeringSecrets(stream=replace(stream, pending_secret_id=new_secret))
        elif request.promote_pending is not None:
            promoted = request.promote_pending.active_stream_secret
            if not same_secret(stream.pending_secret_id, promoted):
                raise InvalidRequest("invalid pending stream secret")
            changed = replace(present, stream=StreamSecrets(active_secret_id=promoted))
        else:
            raise InvalidRequest("invalid secret write request: unexpected request type")
        self._tables.peering_secrets.put(digits(peering.id), replace(changed, peer_id=request.peer_id))

    def _require_unused(self, secret: str) -> str:
        if not secret:
            raise InvalidRequest("invalid secret write request: missing secret ID")
        if self.is_secret(secret):
            raise InvalidRequest("peering secret is already in use, retry the operation")
        return secret
