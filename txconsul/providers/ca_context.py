"""What a server gives to a certificate authority."""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from twisted.internet.defer import Deferred

from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.records.mesh.ca import CAConsulProviderState, CARequest

#: The most characters of a key and its value together.
STORED_CHARACTERS_MAX = 64 * 1024


class CAUnavailable(Unavailable):
    """The service that has the keys of a certificate authority cannot be used now."""


class CAWorker(typing.Protocol):
    """A thread for what blocks, such as making a key."""

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """Run C{work(*arguments)} after all earlier tasks. The Deferred fires in the reactor's thread."""


class CAStorage:
    """
    Strings by key, in the replicated state of the datacenter. Each plugin has its own keys, which all its
    configurations share. The HTTP API does not show them, but the servers' disks and snapshots have them unencrypted.

    Every server can read. Only the leader can write: writes fail with L{Unavailable} elsewhere.
    """

    def __init__(
        self,
        plugin: str,
        rows: Callable[[], Mapping[str, CAConsulProviderState]],
        change: Callable[[CARequest], Awaitable[object]],
    ) -> None:
        """
        Only txconsul creates this storage. The values are rows of the built-in authority's table, so that Consul's
        servers replicate them, too.
        """
        self._prefix = f"plugin/{plugin}/"
        self._rows = rows
        self._change = change
        #: The values that this operation has read or written.
        self._seen: dict[str, str | None] = {}

    def get(self, key: str) -> str | None:
        """Return the value of a key; None if there is none."""
        value = self._seen[key] = self._stored(key)
        return value

    async def put(self, key: str, value: str) -> None:
        """
        Store a value. It is committed when this returns.

        @raise ValueError: key and value are not strings, or have more than 65,536 characters together.
        @raise Unavailable: it may not be stored; or it was not, because another operation has changed the key since
            this one read it. So a slow operation cannot replace the private key that a later one has made.
        """
        if not (isinstance(key, str) and isinstance(value, str) and len(key) + len(value) <= STORED_CHARACTERS_MAX):
            raise ValueError(f"key and value must be strings of at most {STORED_CHARACTERS_MAX} characters together")
        await self._write("set-provider-state", key, value)

    async def delete(self, key: str) -> None:
        """Delete a key, if it exists. @raise Unavailable: as for L{put}."""
        await self._write("delete-provider-state", key, None)

    def _stored(self, key: str) -> str | None:
        row = self._rows().get(self._prefix + key)
        return None if row is None else row.private_key

    async def _write(self, operation: str, key: str, value: str | None) -> None:
        if key in self._seen and self._seen[key] != self._stored(key):
            raise Unavailable("the stored data of the CA provider was changed by another operation")
        row = CAConsulProviderState(id=self._prefix + key, private_key=value or "")
        await self._change(CARequest(op=operation, provider_state=row))
        self._seen[key] = value


@dataclass(frozen=True, kw_only=True)
class CAContext:
    """
    The argument C{context} of L{ICAProviderFactory.provider<txconsul.interfaces.ICAProviderFactory.provider>}. Later
    releases may add attributes.

    @ivar is_primary: whether this is the primary datacenter. Its authority has the root; those of the others have
        intermediate certificates.
    @ivar cluster_id: a UUID that all datacenters share.
    @ivar trust_domain: the host of all SPIFFE IDs: C{CLUSTER_ID.consul}.
    @ivar leaf_seconds: the configured lifetime of leaf certificates; likewise C{intermediate_seconds} and
        C{root_seconds}.
    @ivar network: with its clock.
    @ivar now: returns the time of day, in seconds since 1970.
    @ivar entropy: returns so many unpredictable bytes.
    @ivar environment: the environment variables of the server.
    @ivar credential_directories: C{token_dirs}: files with credentials must be below one of them; empty for all.
    @ivar cache: the plugin's own dict in this server's memory, for what its operations share, such as a login.
    @ivar report: call it after each round of C{maintain}, with the error or with None. The doctor shows repeated
        errors, so they must not have secrets.
    """

    datacenter: str
    is_primary: bool
    cluster_id: str
    trust_domain: str
    leaf_seconds: float
    intermediate_seconds: float
    root_seconds: float
    network: INetwork
    now: Callable[[], float]
    entropy: Callable[[int], bytes]
    worker: CAWorker
    storage: CAStorage
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    credential_directories: tuple[str, ...] = ()
    cache: dict[str, object] = field(default_factory=dict, repr=False)
    report: Callable[[Exception | None], object] = field(default=lambda error: None, repr=False)
