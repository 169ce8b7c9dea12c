"""
Writes what the first server of a datacenter has made before its start.

Each step can be repeated. The cluster's record is the last, so whatever needs it finds the rest too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from inspect import isawaitable

from twisted.internet.defer import Deferred

from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.acl.initialization import ACLInitialization
from txconsul.leader.secure.tokens import new_id, write_agent_tokens, write_global_tokens, write_policies
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.secure.cluster import Founding


class FoundingDuty(StateWatcher):
    """
    Completes the first setup of a secured datacenter, when the datacenter's first server becomes the leader. It writes
    the certificate authority and the tokens that this server has generated, and the server's own record, to the Raft
    state.
    """

    name = "founding"

    def __init__(
        self,
        writer: SecureWriter,
        founding: Callable[[], Founding | None],
        founded: Callable[[], Awaitable[object] | None],
    ) -> None:
        """
        Prepare the duty that writes the founding of a datacenter to the state.

        @param founded: called when the whole founding is in the state, and again if the call fails.
        @param founding: returns what this server has made before its first start; None if there is nothing to write.
        """
        super().__init__(writer.server.store, writer.server.clock)
        self._writer = writer
        self._founding = founding
        self._founded = founded
        self._job = Job("initialization", self._clock.seconds, "secured cluster")
        self.jobs = [self._job]

    def _check(self) -> None:
        founding = self._founding()
        if founding is not None:
            done = self._job.track(Deferred.fromCoroutine(self._complete(founding)))
            done.addErrback(self._try_again, "Cannot set up the secured cluster yet")

    async def _complete(self, founding: Founding) -> None:
        await self._writer.exclusively(partial(self._write, founding))
        if self._founding() is not None and isawaitable(stored := self._founded()):
            await stored

    async def _write(self, founding: Founding) -> None:
        writer, server = self._writer, self._writer.server
        if (present := writer.state.cluster) is not None:
            if present.authority.cluster_id != founding.cluster.authority.cluster_id:
                raise InvalidRequest("this server has joined a cluster that another server has founded")
            return
        if founding.management_token:
            await ACLInitialization(
                server,
                initial=founding.management_token,
                new_id=partial(new_id, writer),
                wall=lambda: pack_time(int(writer.now() * SECOND)),
            ).write_missing()
            await write_global_tokens(writer, founding.cluster)
        await write_policies(writer)  # in a secondary, DNS then works before the first replication
        await write_agent_tokens(writer, founding.agent, founding.agent_token, founding.dns_token)
        await writer.put(founding.agent)
        await writer.put(founding.cluster)
