"""
Responses of the authoritative server: the records for each name and type.

Source: Consul's page on DNS; RFC 1034 4.3.2 and RFC 2308 2 for names and types that do not exist.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from random import Random
from struct import pack

import msgspec
from twisted.logger import Logger

from txconsul.dns.answer_records import AnswerContext, AnswerRecords, Resolve
from txconsul.dns.catalog_lookups import IDoor, Lookups, MissingMethods, read_options
from txconsul.dns.message import (
    ANY,
    AXFR,
    CLIENT_SUBNET,
    EDNS,
    NOERROR,
    NOTIMP,
    NS,
    NXDOMAIN,
    PTR,
    REFUSED,
    SERVFAIL,
    SOA,
    SRV,
    BadName,
    Malformed,
    Message,
    Name,
    Record,
    lower_name,
    make_name,
    show_name,
)
from txconsul.dns.query_names import ParsedName, is_arpa, is_reversed_network, parse, reversed_address
from txconsul.dns.resource_records import node_name
from txconsul.dns.settings import DNSSettings, ServiceTTLs
from txconsul.errors import TxconsulError

#: Name servers in one response.
NAME_SERVERS_MAX = 3
#: The service of Consul's servers.
SERVERS = "consul"

_NOT_A_LABEL = re.compile(r"[^A-Za-z0-9\-]")
_log = Logger()


class Reply(msgspec.Struct):
    """
    A complete response.

    @ivar message: not truncated yet.
    @ivar forward: whether the query is to be forwarded to the recursors. C{message} is sent if they fail.
    @ivar name_exists: C{message} is also sent if they respond with NXDOMAIN.
    """

    message: Message
    forward: bool = False
    name_exists: bool = False


def is_complete(message: Message) -> bool:
    """Whether a message has exactly one question."""
    return len(message.questions) == 1


def begin_reply(question: Message, rcode: int = NOERROR) -> Message:
    """A response without records."""
    query = question.opcode == 0
    return Message(
        id=question.id,
        response=True,
        opcode=question.opcode,
        recursion_desired=query and question.recursion_desired,
        checking_disabled=query and question.checking_disabled,
        rcode=rcode,
        questions=question.questions[:1],
    )


def refusal(question: Message, rcode: int, available: bool = False) -> Message:
    """A response with an error code and without records."""
    message = begin_reply(question, rcode)
    message.recursion_available = available
    add_edns(question, message)
    return message


def add_edns(question: Message, message: Message, everywhere: bool = True) -> None:
    """
    Add an OPT record, if the query has one.

    @param everywhere: the response does not depend on the client's subnet.
    """
    edns = question.edns()
    if edns is None:
        return
    options = []
    for code, data in edns.options:
        if code == CLIENT_SUBNET:
            if len(data) < 4:
                raise Malformed("a client subnet is cut off")
            globally = everywhere or message.rcode != NOERROR
            options.append((code, data[:3] + (b"\0" if globally else data[2:3]) + data[4:]))
            break
    message.additional.append(EDNS(edns.size, tuple(options)).record(message.rcode))


class Responder:
    """
    Makes the responses.

    @param resolve: resolves names of other domains; None without recursors.
    @param now_utc: seconds since 1970, for serial numbers.
    """

    def __init__(
        self, door: IDoor, settings: DNSSettings, rng: Random, now_utc: Callable[[], float], resolve: Resolve | None
    ) -> None:
        self._door = door
        self._settings = settings
        self._options = read_options(settings)
        self._now_utc = now_utc
        self._missing = MissingMethods(now_utc)
        self._resolve = resolve
        self._zone = settings.zone()
        self._context = AnswerContext(settings, self._zone, ServiceTTLs(settings.service_ttl), rng, resolve)

    def lookups(self, client_address: str) -> Lookups:
        """
        The catalog reads for a response.

        @param client_address: the address of the client.
        """
        return Lookups(self._door, self._settings, self._options, self._missing, client_address)

    async def answer(self, question: Message, lookups: Lookups, answers_max: int) -> Reply:
        """
        Make the response to a query.

        @param question: a message with one question.
        @param answers_max: more answers would not fit into the response.
        @raise Malformed: its EDNS options are invalid.
        """
        asked = question.questions[0]
        edns = question.edns()  # invalid EDNS is refused before any lookup
        if edns is not None and edns.options:
            lookups.client_address = edns.subnet() or lookups.client_address
        if is_arpa(asked.name):
            return await self._reverse(question, lookups)
        split = self._zone.split(asked.name)
        if split is None:
            if self._resolve is not None:
                return Reply(refusal(question, SERVFAIL, True), forward=True)
            return Reply(refusal(question, REFUSED))
        records = AnswerRecords(self._context, asked, split[1], lookups, answers_max)
        message = self._begin(question)
        message.answer, message.additional = records.answer, records.additional
        everywhere = True
        if asked.type == SOA:
            await self._name_servers(records, message.authority)
            records.answer.append(self._soa(asked.name))
        elif asked.type == NS:
            await self._name_servers(records, records.answer)
        elif asked.type == AXFR:
            message.rcode = NOTIMP
        else:
            if edns is not None and edns.options:
                what = parse(split[0], asked.type == SRV)
                everywhere = what is None or what.kind != "query"
            message.rcode = await records.find(split[0])
            if message.rcode in (NOERROR, NXDOMAIN) and not records.answer:
                # Resolvers cache negative responses only with an SOA record (RFC 2308 5).
                message.authority.append(self._soa(asked.name))
        add_edns(question, message, everywhere)
        return Reply(message)

    def _begin(self, question: Message) -> Message:
        """An authoritative response without records."""
        message = begin_reply(question)
        message.authoritative = True
        message.recursion_available = self._resolve is not None
        return message

    # ---- the zone ----

    def _soa(self, name: Name) -> Record:
        settings = self._settings
        split = self._zone.split(name)
        domain = self._zone.domain if split is None else lower_name(split[1])
        serial = int(self._now_utc()) & 0xFFFFFFFF
        numbers = pack(
            "!5I", serial, settings.soa_refresh, settings.soa_retry, settings.soa_expire, settings.soa_minimum
        )
        return Record(domain, SOA, settings.soa_minimum, ((b"ns", *domain), (b"hostmaster", *domain), numbers))

    async def _name_servers(self, records: AnswerRecords, found: list[Record]) -> None:
        """Up to three servers, with their addresses."""
        settings = self._settings
        try:
            instances = await records.lookups.instances(ParsedName("service", SERVERS), settings.datacenter)
        except TxconsulError as error:
            _log.warn("cannot find the name servers of the zone: {error}", error=error)
            return
        records.shuffle(instances)
        for instance in instances:
            node = instance.node
            if node is None or _NOT_A_LABEL.search(node.node):
                continue
            try:
                full = lower_name(node_name(node, records.domain))
            except BadName:
                continue
            found.append(Record(records.domain, NS, settings.node_ttl, (full,)))
            records.additional.extend(await records.node_records(node, ANY, full))
            if len(found) >= NAME_SERVERS_MAX:
                return

    # ---- reverse lookups ----

    async def _reverse(self, question: Message, lookups: Lookups) -> Reply:
        asked = question.questions[0]
        message = self._begin(question)
        is_network = is_reversed_network(asked.name)
        try:
            record = await self._pointer(asked.name, lookups)
        except TxconsulError as error:
            _log.warn("DNS lookup of {name} failed: {error}", name=show_name(asked.name), error=error)
            return Reply(refusal(question, SERVFAIL, self._resolve is not None), forward=self._resolve is not None)
        if asked.type == SOA:
            message.authority.append(self._soa(asked.name))
        if record is not None:
            message.answer.append(record)
        elif self._resolve is not None and not is_network:
            return Reply(refusal(question, SERVFAIL, True), forward=True)
        else:
            message.rcode = NOERROR if is_network else NXDOMAIN
            message.authority.append(self._soa(asked.name))
        add_edns(question, message)
        return Reply(message, forward=is_network and self._resolve is not None, name_exists=is_network)

    async def _pointer(self, name: Name, lookups: Lookups) -> Record | None:
        """The PTR record of a name; None if no node or service has this address, or its name is not valid in DNS."""
        address = reversed_address(name)
        owner = None if address is None else await lookups.name_of(address)
        if owner is None:
            return None
        settings = self._settings
        try:
            target = make_name(f"{owner.name}.{owner.kind}.{settings.datacenter}.{show_name(self._zone.domain)}")
        except BadName as error:
            _log.debug("not a valid DNS name: {name}", name=error)
            return None
        ttl = settings.node_ttl if owner.kind == "node" else self._context.ttl_of(owner.name)
        return Record(name, PTR, ttl, (target,))
