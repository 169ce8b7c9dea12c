"""
Creates the initial ACL objects: the built-in policies, the initial management token and the anonymous token.

Source: Consul's documentation of the ACL system and of C{acl.tokens.initial_management}.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.methods.acl.tokens import INITIAL_DESCRIPTION
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, error_text
from txconsul.metrics.jobs import Job
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET, BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import (
    ACLLink,
    ACLPolicyBatchSetRequest,
    ACLToken,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.command import Command
from txconsul.remedies.tokens import delete_initial_management_token
from txconsul.state.acl.hashes import policy_hash, token_hash
from txconsul.system.scheduling.alarm import Alarm

#: Seconds before a failed write is repeated.
RETRY_SECONDS = 5.0


class ACLInitialization(Service):
    """While leading in the primary datacenter: create the initial ACL objects if they are missing."""

    name = "acl-initialization"
    _log = Logger("txconsul.leader")

    def __init__(
        self, server: ServerContext, *, initial: str, new_id: Callable[[], str], wall: Callable[[], bytes]
    ) -> None:
        """
        @param initial: the secret of the initial management token; empty for none.
        @param wall: the time of day, as Go's 15 bytes.
        """
        self._server = server
        self._store = server.store
        self._initial = initial
        self._new_id = new_id
        self._wall = wall
        self._alarm = Alarm(server.clock, self._initialize)
        self._job = Job("initialization", server.clock.seconds, "ACLs")
        self.jobs = [self._job]

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._initialize()

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        self._alarm.cancel()

    def _initialize(self) -> None:
        self._job.track(Deferred.fromCoroutine(self.write_missing())).addErrback(self._retry_later)

    def _retry_later(self, reason: Failure) -> None:
        if self.running:
            self._log.error("Cannot initialize the ACL system yet: {error}", error=error_text(reason))
            self._alarm.start(RETRY_SECONDS)

    async def write_missing(self) -> None:
        """Create the objects that are missing."""
        acl = self._store.acl_policies
        for id, policy in BUILTIN_POLICIES.items():
            present = acl.policy(id)[1]
            if present is None or present.rules != policy.rules:
                if present is not None:
                    policy = replace(policy, name=present.name, description=present.description)
                policy = replace(policy, hash=policy_hash(policy))
                await self._server.term.propose(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(policy,)))
        if self._initial and self._store.acl_tokens.with_secret(self._initial)[1] is None:
            await self._write_initial()
        if self._store.acl_tokens.with_secret(ANONYMOUS_SECRET)[1] is None:
            await self._server.term.propose(
                Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(self._anonymous_token(),))
            )

    async def close_bootstrap(self) -> None:
        """
        Mark the ACL system as bootstrapped, in a datacenter that becomes the primary. Replication does not copy that
        mark, and without it any client could get a management token. The command needs a token, so it writes the
        anonymous one again.
        """
        tokens = self._store.acl_tokens
        if not tokens.bootstrap_index:
            token = tokens.with_secret(ANONYMOUS_SECRET)[1] or self._anonymous_token()
            await self._server.term.propose(Command.ACL_BOOTSTRAP, ACLTokenBootstrapRequest(token=token))

    def _anonymous_token(self) -> ACLToken:
        token = ACLToken(accessor_id=ANONYMOUS, secret_id=ANONYMOUS_SECRET, description="Anonymous Token")
        return self._with_time_and_hash(token)

    def _with_time_and_hash(self, token: ACLToken) -> ACLToken:
        return replace(token, create_time=self._wall(), hash=token_hash(token))

    async def _write_initial(self) -> None:
        """Bootstrap the ACL system with the initial token, or add the token if that was done already."""
        token = self._with_time_and_hash(
            ACLToken(
                accessor_id=self._new_id(),
                secret_id=self._initial,
                description=INITIAL_DESCRIPTION,
                policies=(ACLLink(id=MANAGEMENT),),
            )
        )
        if not self._store.acl_tokens.bootstrap_index:
            try:
                await self._server.term.propose(Command.ACL_BOOTSTRAP, ACLTokenBootstrapRequest(token=token))
            except InvalidRequest as error:
                self._log.warn("The ACL system was bootstrapped already: {error}", error=error)
            else:
                return
        await self._server.term.propose(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))
        self._log.warn(
            "Created the management token {accessor} from acl.tokens.initial_management, since no token had that"
            " secret. {remedy}",
            accessor=token.accessor_id,
            remedy=delete_initial_management_token(),
        )
