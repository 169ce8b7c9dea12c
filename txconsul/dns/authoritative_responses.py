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
    format_name,
    lower_name,
    make_name,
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


def has_one_question(message: Message) -> bool:
    """Whether a message has exactly one question."""
    return len(message.questions) == 1


def empty_response(query: Message, rcode: int = NOERROR) -> Message:
    """A response without records."""
    is_query = query.opcode == 0
    return Message(
        id=query.id,
        response=True,
        opcode=query.opcode,
        recursion_desired=is_query and query.recursion_desired,
        checking_disabled=is_query and query.checking_disabled,
        rcode=rcode,
        questions=query.questions[:1],
    )


def refusal(query: Message, rcode: int, recursion_available: bool = False) -> Message:
    """A response with an error code and without records."""
    message = empty_response(query, rcode)
    message.recursion_available = recursion_available
    add_edns(query, message)
    return message


def add_edns(query: Message, message: Message, is_global: bool = True) -> None:
    """
    Add an OPT record, if the query has one.

    @param is_global: the response does not depend on the client's subnet.
    """
    edns = query.edns()
    if edns is None:
        return
    options = []
    for code, data in edns.options:
        if code == CLIENT_SUBNET:
            if len(data) < 4:
                raise Malformed("a client subnet is cut off")
            scope_is_global = is_global or message.rcode != NOERROR
            options.append((code, data[:3] + (b"\0" if scope_is_global else data[2:3]) + data[4:]))
            break
    message.additional.append(EDNS(edns.size, tuple(options)).record(message.rcode))


class Responder:
    """
    Makes the responses for the names of the domain and for reverse lookups.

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
        Create the object that reads the catalog for one response.

        @param client_address: the address of the client.
        """
        return Lookups(self._door, self._settings, self._options, self._missing, client_address)

    async def answer(self, query: Message, lookups: Lookups, answers_max: int) -> Reply:
        """
        Make the response to a query.

        @param query: a message with one question.
        @param answers_max: more answers would not fit into the response.
        @raise Malformed: its EDNS options are invalid.
        """
        question = query.questions[0]
        edns = query.edns()  # invalid EDNS is refused before any lookup
        if edns is not None and edns.options:
            lookups.client_address = edns.subnet() or lookups.client_address
        if is_arpa(question.name):
            return await self._reverse_reply(query, lookups)
        split = self._zone.split(question.name)
        if split is None:
            if self._resolve is not None:
                return Reply(refusal(query, SERVFAIL, True), forward=True)
            return Reply(refusal(query, REFUSED))
        records = AnswerRecords(self._context, question, split[1], lookups, answers_max)
        message = self._authoritative_response(query)
        message.answer, message.additional = records.answer, records.additional
        is_global = True
        if question.type == SOA:
            await self._add_name_servers(records, message.authority)
            records.answer.append(self._soa_record(question.name))
        elif question.type == NS:
            await self._add_name_servers(records, records.answer)
        elif question.type == AXFR:
            message.rcode = NOTIMP
        else:
            if edns is not None and edns.options:
                lookup = parse(split[0], question.type == SRV)
                is_global = lookup is None or lookup.kind != "query"
            message.rcode = await records.find(split[0])
            if message.rcode in (NOERROR, NXDOMAIN) and not records.answer:
                # Resolvers cache negative responses only with an SOA record (RFC 2308 5).
                message.authority.append(self._soa_record(question.name))
        add_edns(query, message, is_global)
        return Reply(message)

    def _authoritative_response(self, query: Message) -> Message:
        """An authoritative response without records."""
        message = empty_response(query)
        message.authoritative = True
        message.recursion_available = self._resolve is not None
        return message

    # ---- the zone ----

    def _soa_record(self, name: Name) -> Record:
        settings = self._settings
        split = self._zone.split(name)
        domain = self._zone.domain if split is None else lower_name(split[1])
        serial = int(self._now_utc()) & 0xFFFFFFFF
        numbers = pack(
            "!5I", serial, settings.soa_refresh, settings.soa_retry, settings.soa_expire, settings.soa_minimum
        )
        return Record(domain, SOA, settings.soa_minimum, ((b"ns", *domain), (b"hostmaster", *domain), numbers))

    async def _add_name_servers(self, records: AnswerRecords, section: list[Record]) -> None:
        """Add NS records for up to three servers to a section, and their addresses as additional records."""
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
                host = lower_name(node_name(node, records.domain))
            except BadName:
                continue
            section.append(Record(records.domain, NS, settings.node_ttl, (host,)))
            records.additional.extend(await records.node_records(node, ANY, host))
            if len(section) >= NAME_SERVERS_MAX:
                return

    # ---- reverse lookups ----

    async def _reverse_reply(self, query: Message, lookups: Lookups) -> Reply:
        question = query.questions[0]
        message = self._authoritative_response(query)
        is_network = is_reversed_network(question.name)
        try:
            record = await self._ptr_record(question.name, lookups)
        except TxconsulError as error:
            _log.warn("DNS lookup of {name} failed: {error}", name=format_name(question.name), error=error)
            return Reply(refusal(query, SERVFAIL, self._resolve is not None), forward=self._resolve is not None)
        if question.type == SOA:
            message.authority.append(self._soa_record(question.name))
        if record is not None:
            message.answer.append(record)
        elif self._resolve is not None and not is_network:
            return Reply(refusal(query, SERVFAIL, True), forward=True)
        else:
            message.rcode = NOERROR if is_network else NXDOMAIN
            message.authority.append(self._soa_record(question.name))
        add_edns(query, message)
        return Reply(message, forward=is_network and self._resolve is not None, name_exists=is_network)

    async def _ptr_record(self, name: Name, lookups: Lookups) -> Record | None:
        """The PTR record of a name; None if no node or service has this address, or its name is not valid in DNS."""
        address = reversed_address(name)
        owner = None if address is None else await lookups.name_of(address)
        if owner is None:
            return None
        settings = self._settings
        try:
            target = make_name(f"{owner.name}.{owner.kind}.{settings.datacenter}.{format_name(self._zone.domain)}")
        except BadName as error:
            _log.debug("not a valid DNS name: {name}", name=error)
            return None
        ttl = settings.node_ttl if owner.kind == "node" else self._context.ttl_of(owner.name)
        return Record(name, PTR, ttl, (target,))
