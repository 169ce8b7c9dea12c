"""The tokens and copied keys that must outlast the changes of the primary, and the tokens that must stay deleted."""

from simulation.agents_kv_replication import COPYING
from simulation.datacenters.federation import DATACENTERS, USER_TOKEN, NoResponse, SimulatedFederation
from simulation.invariants import InvariantViolated

LAST_COPIES = "last_copies_stay"


class LastingData:
    """
    Creates and deletes tokens in the primary, and checks two rules.

    A deleted token works again only after a restore, or a loss that the manual names. No last copy disappears without a
    user's deletion or confirmation, apart from the losses that the manual names. For tokens, that is the promotion of a
    datacenter without them: those that replicate tokens then lose theirs.

    @ivar deleted: the secrets of the deleted tokens.
    """

    def __init__(self, federation: SimulatedFederation) -> None:
        self.deleted: list[str] = []
        self._federation = federation
        #: By secret, the accessor ID of each token that is not deleted, and the datacenter that has created it.
        self._tokens: dict[str, tuple[str, str]] = {}
        self._keys: list[str] = []

    def _stores(self, dc: str, secret: str) -> bool:
        """Return whether a leader's state has a token. No request shows the tokens that are not valid there."""
        leader = self._federation.cluster.leader(dc)
        if leader is None or leader.agent is None:
            raise NoResponse(f"{dc} has no leader")
        return secret in leader.agent.server.store.tables.acl.tokens.rows

    async def change_tokens(self) -> None:
        """Delete the oldest of these tokens that the primary has, and create another."""
        federation, primary = self._federation, self._federation.primary
        if not federation.has_acls:
            return
        present = [secret for secret in self._tokens if self._stores(primary, secret)]
        if present:
            await federation.insist(primary, "DELETE", f"/v1/acl/token/{self._tokens.pop(present[0])[0]}")
            self.deleted.append(present[0])
        if not self._stores(primary, USER_TOKEN):  # agents use it for DNS
            token = {"SecretID": USER_TOKEN, "Policies": [{"Name": "users"}]}
            await federation.insist(primary, "PUT", "/v1/acl/token", token)
        created = (await federation.insist(primary, "PUT", "/v1/acl/token", {})).json()
        self._tokens[created["SecretID"]] = created["AccessorID"], primary

    def give_up_tokens(self, dc: str) -> None:
        """Record that a datacenter is lost, or that an operator has confirmed the loss of its tokens."""
        self._tokens = {secret: token for secret, token in self._tokens.items() if token[1] != dc}

    async def note_keys(self) -> None:
        """Record the copied keys."""
        self._keys = await self._copied_keys()

    async def _copied_keys(self) -> list[str]:
        return [
            key for key in (await self._federation.insist(COPYING, "GET", "/v1/kv/?keys")).json() if "copied/" in key
        ]

    async def check_keys(self) -> None:
        """@raise InvariantViolated: a recorded key is gone."""
        if lost := set(self._keys).difference(await self._copied_keys()):
            raise InvariantViolated(LAST_COPIES, f"{COPYING} has lost {sorted(lost)}")

    async def check_tokens(self) -> None:
        """@raise InvariantViolated: a token is gone, or a deleted one works."""
        await self._federation.eventually(LAST_COPIES, self._require_stored)
        await self._federation.eventually("deleted_tokens_stay_deleted", self._require_refused)

    async def _require_stored(self) -> None:
        for secret, (accessor, dc) in self._tokens.items():
            if not self._federation.replicates_tokens[dc] and not self._stores(dc, secret):
                raise NoResponse(f"{dc} has lost the token {accessor}")

    async def _require_refused(self) -> None:
        for dc in DATACENTERS:
            for secret in self.deleted:
                server = self._federation.servers[dc][0]
                if (await self._federation.send(server, "GET", "/v1/acl/token/self", token=secret)).status != 403:
                    raise NoResponse(f"{dc} does not refuse the deleted token {secret}")
