"""
C{twist txconsul-gossip}: one member of a gossip pool as a Twisted application, without a Consul server.

Each event of the pool is logged. The node leaves the pool when the service stops; if the process is killed, the other
members see a failure.
"""

from __future__ import annotations

import socket
import sys
from base64 import b64decode
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from typing import Any

from twisted.application.service import IService, Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure
from twisted.python.usage import Options as UsageOptions
from twisted.python.usage import UsageError

from txconsul.errors import error_text, not_on_windows

if sys.platform == "win32":  # before the imports that would fail there
    raise SystemExit(not_on_windows("twist txconsul-gossip"))

from txconsul.gossip.addresses import BadAddress, address_of, parse
from txconsul.gossip.pool import GossipPool, JoinFailed
from txconsul.gossip.protocol import printable
from txconsul.interfaces import INetwork
from txconsul.language.host_port import join_address
from txconsul.net.direct import DirectNetwork
from txconsul.serf.members import Member
from txconsul.serf.outputs import Event, MemberEvent, NameLost, QueryReceived, UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.serf.tags import TagsTooLong, write_tags
from txconsul.storage.disk_thread import DiskThread, Worker
from txconsul.swim.keyring import BadKey, Keyring
from txconsul.swim.timing import LAN, LOCAL, WAN
from txconsul.system.process.own_process import monotonic
from txconsul.system.process.twistd_support import ProcessStatus, process_status
from txconsul.system.reactor_types import global_reactor
from txconsul.system.scheduling.alarm import Alarm

#: Serf's default port.
DEFAULT_PORT = 7946
#: Seconds until all addresses are tried again, if none could be joined.
RETRY_SECONDS = 2.0
_TIMINGS = {"lan": LAN, "wan": WAN, "local": LOCAL}

_log = Logger()


class GossipOptions(UsageOptions):
    """
    The command line's options.

    @ivar pool: arguments for L{GossipPool}.
    @ivar joins: addresses of members to join.
    """

    longdesc = "A member of a gossip pool, in which HashiCorp's Serf may be as well. What happens in it is logged."
    optParameters = [
        ["name", "n", None, "What this node is called; it must be unique in the pool. Default: the host's name."],
        ["bind", "b", "127.0.0.1", "IP address and port to listen at, over UDP and TCP. Default port: 7946."],
        ["advertise", "a", None, "IP address and port at which others reach this node, if not those of --bind."],
        ["timing", "t", "lan", "How fast failures are noticed: local, lan or wan."],
        ["encrypt", "e", None, "The pool's key in base64, as printed by 'txconsul keygen'."],
        ["keyring", "k", None, "File for the keys, which the pool can change; created with the key of --encrypt."],
        ["snapshot", "s", None, "File from which a restarted node rejoins its pool."],
    ]

    def __init__(self) -> None:
        super().__init__()
        self.joins: list[tuple[str, int]] = []
        self.pool: dict[str, Any] = {}
        self._tags: dict[str, str] = {}

    def opt_join(self, text: str) -> None:
        """IP address and port of a member to join by; may be given several times."""
        self.joins.append(_parse_address(text))

    def opt_tag(self, text: str) -> None:
        """A tag of this node, key=value; may be given several times."""
        key, equals, value = text.partition("=")
        if not (key and equals):
            raise UsageError(f"a tag is key=value, not {text!r}")
        self._tags[key] = value

    opt_j, opt_T = opt_join, opt_tag

    def postOptions(self) -> None:
        """
        See L{UsageOptions}.

        @raise UsageError: an option is invalid.
        """
        host, port = _parse_address(self["bind"])
        advertise = None if self["advertise"] is None else _parse_address(self["advertise"])
        if advertise is None and ip_address(host).is_unspecified:
            raise UsageError(f"others cannot reach {host}: give an address with --advertise")
        if self["timing"] not in _TIMINGS:
            raise UsageError(f"unknown timing {self['timing']!r}: it must be local, lan or wan")
        try:
            keyring = None if self["encrypt"] is None else Keyring([b64decode(self["encrypt"], validate=True)])
            write_tags(self._tags)
        except (ValueError, BadKey, TagsTooLong) as error:
            raise UsageError(str(error)) from None
        self.pool = {
            "name": self["name"] or socket.gethostname(),
            "settings": Settings(timing=_TIMINGS[self["timing"]]),
            "host": host,
            "port": port,
            "advertise": advertise,
            "tags": self._tags,
            "keyring": keyring,
            "keyring_file": self["keyring"],
            "snapshot": self["snapshot"],
        }


def _parse_address(text: str) -> tuple[str, int]:
    """@raise UsageError: the text is not an IP address, with or without a port."""
    try:
        address = parse(text, DEFAULT_PORT)
    except BadAddress as error:
        raise UsageError(str(error)) from None
    host = address_of(address.host)
    if host is None or address.node:
        raise UsageError(f"{text} is not an IP address")
    return host, address.port


class PoolService(Service):
    """
    A member that joins a pool when it starts, logs its events, and leaves when it stops.
    """

    def __init__(
        self,
        network: INetwork,
        joins: Sequence[tuple[str, int]],
        worker: Worker,
        status: Callable[[], ProcessStatus],
        **pool: Any,
    ) -> None:
        """
        @param joins: addresses of members; one that can be joined is enough.
        @param worker: runs file operations; closed with the service.
        @param status: returns where to report whether the pool was opened.
        @param pool: arguments for L{GossipPool}.
        """
        self.pool = GossipPool(network, worker=worker, **pool)
        self.pool.on_event = self._log_event
        self._worker = worker
        self._status = status
        self._joins = joins
        self._retry = Alarm(network.clock, lambda: Deferred.fromCoroutine(self._join()))

    def startService(self) -> None:
        super().startService()
        self._status().starting()
        opening = self.pool.open()
        opening.addCallbacks(lambda _: self._on_opened(), self._on_open_failed)
        opening.addErrback(lambda failure: _log.failure("gossip cannot join", failure))

    def stopService(self) -> Deferred[None]:
        """
        See L{Service}.

        @return: a Deferred that fires when the node has left.
        """
        super().stopService()
        self._retry.cancel()
        return Deferred.fromCoroutine(self._stop())

    async def _stop(self) -> None:
        if self.pool.node is not None:
            await self.pool.leave()
        await self.pool.stopService()
        await self._worker.close()

    def _on_opened(self) -> Deferred[None]:
        _log.info("{name} is at {address}", name=printable(self.pool.name), address=join_address(*self.pool.address))
        self._status().started()
        return Deferred.fromCoroutine(self._join())

    def _on_open_failed(self, failure: Failure) -> None:
        _log.error("gossip cannot start: {error}", error=printable(error_text(failure)))
        self._status().fail(failure.getErrorMessage())

    async def _join(self) -> None:
        """Try the addresses one after the other until one is joined."""
        for host, port in self._joins:
            try:
                await self.pool.join(host, port)
            except JoinFailed as error:
                _log.warn("{peer} cannot be joined: {error}", peer=join_address(host, port), error=printable(error))
            else:
                _log.info("joined by {address}", address=join_address(host, port))
                return
        if self._joins and self.running:
            self._retry.start(RETRY_SECONDS)

    def _log_event(self, event: Event) -> None:
        match event:
            case MemberEvent():
                _log.info("{kind}: {member}", kind=event.kind.value, member=_describe_member(event.member))
            case UserEventReceived():
                _log.info("event: {name} {payload!r}", name=printable(event.name), payload=event.payload)
            case QueryReceived():
                name, source = printable(event.name), printable(event.source)
                _log.info("query: {name} {payload!r} from {source}", name=name, payload=event.payload, source=source)
            case NameLost():
                _log.critical("another node has this node's name, and the pool has decided for the other one")


def _describe_member(member: Member) -> str:
    address = join_address(str(ip_address(member.addr)), member.port)
    return " ".join([printable(member.name), address, *[printable(f"{key}={member.tags[key]}") for key in member.tags]])


#: C{twist} looks for this name.
Options = GossipOptions


def makeService(options: GossipOptions) -> IService:
    reactor = global_reactor()
    monotonic(reactor)
    worker = DiskThread(reactor, "gossip")
    network = DirectNetwork(reactor)
    return PoolService(network, options.joins, worker, lambda: process_status(reactor), **options.pool)
