"""
Responses of the authoritative server: the records for each name and type.

Source: Consul's page on DNS; RFC 1034 4.3.2 and RFC 2308 2 for names and types that do not exist.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from copy import copy
from functools import lru_cache
from random import Random
from struct import pack

import msgspec
from twisted.logger import Logger

from txconsul.api.dns import resource_records as rr
from txconsul.api.dns.address_answers import ADDRESS_BYTES, AddressAnswers, Layout
from txconsul.api.dns.answer_records import SERVICE_KINDS, AnswerContext, AnswerRecords, Resolve
from txconsul.api.dns.catalog_lookups import DNSReader, Instances, Lookups
from txconsul.api.dns.message import (
    ANY,
    AXFR,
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
    Message,
    Question,
    ResourceRecord,
    format_name,
    make_name,
)
from txconsul.api.dns.queries import Form
from txconsul.api.dns.settings import ServiceTTLs
from txconsul.api.dns.truncation import TCP_ANSWERS_MAX, Room, encode_for_tcp, encode_for_udp, room_for_answers
from txconsul.api.dns.weights import Weigher, WeightedHosts
from txconsul.errors import TxconsulError
from txconsul.language.dns_names import (
    Name,
    ParsedName,
    address_of,
    is_arpa,
    is_reverse,
    is_reversed_network,
    lower_name,
    parse,
    reversed_address,
)
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.operator.entrances import SETTING
from txconsul.system.throttled_log import ThrottledLog

#: Name servers in one response.
NAME_SERVERS_MAX = 3
#: Layouts of responses that are remembered.
LAYOUTS_MAX = 4096

_NOT_IN_HOST_NAME = re.compile(r"[^A-Za-z0-9.\-]")
_log = Logger("txconsul.dns")


class DNSReply(msgspec.Struct):
    """
    A complete response.

    @ivar message: not truncated yet.
    @ivar forward: whether the query is to be forwarded to the recursors. C{message} is sent if they fail.
    @ivar name_exists: C{message} is also sent if they respond with NXDOMAIN.
    """

    message: Message
    forward: bool = False
    name_exists: bool = False


class DNSSubject(msgspec.Struct, frozen=True, gc=False):
    """
    What a question is about, whatever its letter case.

    @ivar domain_labels: the number of labels of the domain in the name; 0 if the name is outside.
    @ivar lookup: what the labels before them stand for; None if they are invalid, or do not matter.
    @ivar request: for the instances of a service, if the lookup is for these.
    """

    domain_labels: int = 0
    lookup: ParsedName | None = None
    request: ServiceSpecificRequest | None = None


def refusal(question: Question, form: Form, rcode: int, recursion_available: bool = False) -> Message:
    """A response with an error code and without records."""
    message = _empty_response(question, form, recursion_available)
    message.rcode = rcode
    _add_edns(form, message)
    return message


def _empty_response(question: Question, form: Form, recursion_available: bool) -> Message:
    return Message(
        response=True,
        recursion_desired=form.recursion_desired,
        recursion_available=recursion_available,
        checking_disabled=form.checking_disabled,
        questions=[question],
    )


def _add_edns(form: Form, message: Message, is_global: bool = True) -> None:
    """
    Add an OPT record, if the query has one.

    @param is_global: the response does not depend on the client's subnet.
    """
    if form.edns is None:
        return
    is_global = is_global or message.rcode != NOERROR
    options = [(code, data[:3] + (b"\0" if is_global else data[2:3]) + data[4:]) for code, data in form.edns.options]
    message.additional.append(EDNS(form.edns.size, tuple(options)).record(message.rcode))


class Responder:
    """
    Makes the responses for the names of the domain and for reverse lookups. Their ID is 0.

    @param resolve: resolves names of other domains; None without recursors.
    @param now_utc: seconds since 1970, for serial numbers.
    @param weigher: None without C{use_weights}.
    """

    def __init__(
        self,
        reader: DNSReader,
        rng: Random,
        now_utc: Callable[[], float],
        resolve: Resolve | None,
        log: ThrottledLog,
        weigher: Weigher | None,
    ) -> None:
        self._reader = reader
        self._settings = settings = reader.settings
        self._now_utc = now_utc
        self._resolve = resolve
        self._zone = settings.zone()
        self._context = AnswerContext(
            settings, self._zone, ServiceTTLs(settings.service_ttl), rng, resolve, log, weigher
        )
        self._random = rng.random
        self._cached_layout = lru_cache(LAYOUTS_MAX)(copy(self)._layout)  # a copy makes no reference cycle

    def subject(self, question: Question) -> DNSSubject:
        """Parse a question's name into its lookup and, for a service, the request for the service's instances."""
        name_parts = None if is_reverse(question.name) else self._zone.split(question.name)
        if name_parts is None:
            return DNSSubject()
        lookup = None if question.type in (SOA, NS, AXFR) else parse(name_parts[0], question.type == SRV)
        is_service = lookup is not None and lookup.kind in SERVICE_KINDS and lookup.name
        request = self._reader.instances_request(lookup) if lookup is not None and is_service else None
        return DNSSubject(len(name_parts[1]), lookup, request)

    def addresses(
        self, question: Question, lookup: ParsedName, instances: Instances, weighted: WeightedHosts | None
    ) -> AddressAnswers | None:
        """
        The answers to a question about a service, if they are addresses of one family; else use L{answer}.

        @param weighted: the hosts of the instances; None without C{use_weights}.
        """
        if question.type not in ADDRESS_BYTES:
            return None
        settings = self._settings
        usable, datacenter = rr.usable(instances, lookup.port), rr.datacenter_of(settings, lookup)
        addresses = weighted.addresses if weighted else rr.instance_addresses(settings, usable, datacenter, question)
        if not addresses:
            return None
        ttl, limit = self._context.ttl_of(lookup.name), settings.a_record_limit or TCP_ANSWERS_MAX + 1
        return AddressAnswers(addresses, question.type, ttl, limit, self._cached_layout, self._random)

    def encoded_address(self, question: Question, lookup: ParsedName) -> AddressAnswers | None:
        """The answer to a question about C{HEX.addr}, if that is an address of its type; else use L{answer}."""
        address = address_of(lookup.name) if lookup.kind == "addr" else None
        if address is None or len(address) != ADDRESS_BYTES.get(question.type):
            return None
        return AddressAnswers([address], question.type, self._settings.node_ttl, 1, self._cached_layout, self._random)

    def _layout(self, form: Form, question_bytes: int, kind: int, count: int) -> Layout:
        """The layout of responses with this many addresses, for any name of this length."""
        name = (b"x" * (question_bytes - 6),)
        message = self._authoritative_response(Question(name, kind), form)
        record = rr.address_record(name, bytes(ADDRESS_BYTES[kind]), 0)
        message.answer = [record] * min(count, self._room(form, kind).answers)
        _add_edns(form, message)
        return Layout.of(self.encode(message, form), question_bytes, kind)

    def _room(self, form: Form, kind: int) -> Room:
        return room_for_answers(form.udp, form.size, self._settings.udp_answer_limit, kind)

    def encode(self, message: Message, form: Form) -> bytes:
        """Truncate and encode a response."""
        settings = self._settings
        compress = not settings.disable_compression
        if form.udp:
            return encode_for_udp(message, compress, form.size, settings.udp_answer_limit, settings.enable_truncate)
        return encode_for_tcp(message, compress, settings.enable_truncate)

    async def answer(self, question: Question, form: Form, subject: DNSSubject, lookups: Lookups) -> DNSReply:
        """Make the response to a query."""
        if not subject.domain_labels:
            if is_arpa(question.name):
                return await self._reverse_reply(question, form, lookups)
            if self._resolve is not None:
                return DNSReply(refusal(question, form, SERVFAIL, True), forward=True)
            self._count_other_domain(question, lookups)
            return DNSReply(refusal(question, form, REFUSED))
        name, domain = question.name[: -subject.domain_labels], question.name[-subject.domain_labels :]
        records = AnswerRecords(self._context, question, domain, lookups, self._room(form, question.type))
        message = self._authoritative_response(question, form)
        message.answer, message.additional = records.answer, records.additional
        if question.type == SOA:
            await self._add_name_servers(records, message.authority)
            records.answer.append(self._soa_record(question.name))
            lookups.is_cacheable = False  # the serial number is the time
        elif question.type == NS:
            await self._add_name_servers(records, records.answer)
        elif question.type == AXFR:
            message.rcode = NOTIMP
        else:
            message.rcode = await records.find(name, subject.lookup)
            if message.rcode in (NOERROR, NXDOMAIN) and not records.answer:
                # Resolvers cache negative responses only with an SOA record (RFC 2308 5).
                message.authority.append(self._soa_record(question.name))
        if self._resolve is not None:
            await records.resolve_host_names(self._resolve)
        _add_edns(form, message, subject.lookup is None or subject.lookup.kind != "query")
        return DNSReply(message)

    def _count_other_domain(self, question: Question, lookups: Lookups) -> None:
        """Count a refused query for Consul's default domain. Clients that send it expect this agent to serve that."""
        if lower_name(question.name[-1:]) == (b"consul",):
            lookups.is_cacheable = False
            text = f"names in consul. are refused, since the setting domain is {format_name(self._zone.domain)}"
            self._reader.metrics.count_refusal(SETTING, text)

    def _authoritative_response(self, question: Question, form: Form) -> Message:
        """An authoritative response without records."""
        message = _empty_response(question, form, self._resolve is not None)
        message.authoritative = True
        return message

    # ---- the zone ----

    def _soa_record(self, name: Name) -> ResourceRecord:
        settings = self._settings
        name_parts = self._zone.split(name)
        domain = self._zone.domain if name_parts is None else lower_name(name_parts[1])
        serial = int(self._now_utc()) & 0xFFFFFFFF
        numbers = pack(
            "!5I", serial, settings.soa_refresh, settings.soa_retry, settings.soa_expire, settings.soa_minimum
        )
        return ResourceRecord(domain, SOA, settings.soa_minimum, ((b"ns", *domain), (b"hostmaster", *domain), numbers))

    async def _add_name_servers(self, records: AnswerRecords, section: list[ResourceRecord]) -> None:
        """Add NS records for up to three servers to a section, and their addresses as additional records."""
        settings = self._settings
        try:
            instances = await records.lookups.instances(ParsedName("service", SERVERS_SERVICE))
        except TxconsulError as error:
            self._context.log.warn(type(error), "cannot find the name servers of the zone: {error}", error=error)
            return
        for instance in rr.healthy(records.shuffled(instances)):
            node = instance.node
            if node is None or _NOT_IN_HOST_NAME.search(node.node):
                continue
            host = lower_name(rr.node_name(node, records.domain))
            if not host:
                continue
            section.append(ResourceRecord(records.domain, NS, settings.node_ttl, (host,)))
            records.additional.extend(await records.node_records(node, ANY, host))
            if len(section) >= NAME_SERVERS_MAX:
                return

    # ---- reverse lookups ----

    async def _reverse_reply(self, question: Question, form: Form, lookups: Lookups) -> DNSReply:
        message = self._authoritative_response(question, form)
        is_network = is_reversed_network(question.name)
        try:
            record = await self._ptr_record(question.name, lookups)
        except TxconsulError as error:
            self._context.log.warn(
                type(error), "DNS lookup of {name} failed: {error}", name=format_name(question.name), error=error
            )
            lookups.count_failure(error)
            return DNSReply(
                refusal(question, form, SERVFAIL, self._resolve is not None), forward=self._resolve is not None
            )
        if question.type == SOA:
            message.authority.append(self._soa_record(question.name))
        if record is not None:
            message.answer.append(record)
        elif self._resolve is not None and not is_network:
            return DNSReply(refusal(question, form, SERVFAIL, True), forward=True)
        else:
            message.rcode = NOERROR if is_network else NXDOMAIN
            message.authority.append(self._soa_record(question.name))
        _add_edns(form, message)
        return DNSReply(message, forward=is_network and self._resolve is not None, name_exists=is_network)

    async def _ptr_record(self, name: Name, lookups: Lookups) -> ResourceRecord | None:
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
        return ResourceRecord(name, PTR, ttl, (target,))
