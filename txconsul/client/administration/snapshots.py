"""Snapshots of the servers' state."""

from __future__ import annotations

import zlib

from txconsul.client.errors import ClientError
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import KeyConsistency, ReadOptions, datacenter_params

_PATH = "/v1/snapshot"
#: Seconds for a whole transfer.
TIMEOUT = 600.0
#: Compressed bytes that are verified before other tasks get a turn.
_PIECE_BYTES = 1 << 14


class SnapshotAPI[Mode = Asynchronous](Part[Mode]):
    """Saves and restores the archives of C{consul snapshot}. A whole archive is held in memory."""

    @operation
    async def save(
        self, *, consistency: KeyConsistency = "default", datacenter: str = "", timeout: float = TIMEOUT
    ) -> bytes:
        """
        Take a snapshot. It contains all secrets of the datacenter.

        @param consistency: C{stale} needs no leader.
        @param timeout: seconds, instead of those of the client.
        @raise ClientError: the archive is incomplete or damaged.
        """
        params = ReadOptions(consistency, None, datacenter).params
        response = await self._connection.request("GET", _PATH, params, timeout=timeout)
        await self._verify(response.body)
        return response.body

    @operation
    async def restore(self, archive: bytes, *, datacenter: str = "", timeout: float = TIMEOUT) -> None:
        """Replace the whole state of the datacenter with a result of L{save}."""
        await self._connection.request("PUT", _PATH, datacenter_params(datacenter), archive, timeout=timeout)

    async def _verify(self, archive: bytes) -> None:
        """Check the checksum of gzip. An agent has already sent status 200 when it loses its server."""
        reader = zlib.decompressobj(16 + zlib.MAX_WBITS)
        try:
            for start in range(0, len(archive), _PIECE_BYTES):
                reader.decompress(archive[start : start + _PIECE_BYTES])
                await self._connection.sleep(0)
        except zlib.error as error:
            raise ClientError(f"GET {_PATH}: the archive is damaged: {error}") from None
        if not reader.eof:
            raise ClientError(f"GET {_PATH}: the archive is incomplete after {len(archive)} bytes")
