"""
The records that answer a question about the domain.

Source: Consul's page on DNS.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import NamedTuple

import msgspec
from twisted.logger import Logger

from txconsul.dns.catalog_lookups import Lookups
from txconsul.dns.message import (
    AAAA,
    ANY,
    CNAME,
    NOERROR,
    NXDOMAIN,
    SERVFAIL,
    SRV,
    TXT,
    A,
    BadName,
    Name,
    Question,
    Record,
    lower_name,
    make_name,
    show_name,
)
from txconsul.dns.query_names import ParsedName, Zone, address_of, parse, parse_parent
from txconsul.dns.resource_records import (
    address_name,
    address_record,
    at_port,
    metadata_records,
    node_address,
    node_name,
    parse_address,
    service_address,
    service_port,
    srv_record,
)
from txconsul.dns.settings import DNSSettings, ServiceTTLs
from txconsul.errors import InvalidRequest, NoPathToDatacenter, NotFound, TxconsulError
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.records.catalog.nodes import CheckServiceNode, Node

#: CNAME records of this domain that are followed in a chain.
ALIASES_MAX = 16

_NODE_TYPES = frozenset({ANY, A, AAAA, TXT})
#: For these query types, a host name is resolved to its addresses of both families.
_BOTH_FAMILIES = frozenset({ANY, SRV})

_log = Logger()

#: Resolves a host name with other DNS servers; see L{Recursor.resolve<txconsul.dns.recursor.Recursor.resolve>}.
Resolve = Callable[[Name, Sequence[int]], Awaitable[list[Record]]]


class _NoSuchName(Exception):
    """The name does not exist (NXDOMAIN)."""


class AnswerContext(NamedTuple):
    """
    What all answers of a server have in common.

    @ivar rng: for the order of instances.
    @ivar resolve: resolves names of other domains; None without recursors.
    """

    settings: DNSSettings
    zone: Zone
    ttl_of: ServiceTTLs
    rng: Random
    resolve: Resolve | None


class AnswerRecords(msgspec.Struct):
    """
    Finds and collects the records for one question.

    @ivar domain: as it is written in the question.
    @ivar answers_max: more answers would not fit into the response.
    @ivar aliases: the names whose CNAME records have led to the question, in lower case.
    """

    context: AnswerContext
    question: Question
    domain: Name
    lookups: Lookups
    answers_max: int
    answer: list[Record] = []
    additional: list[Record] = []
    aliases: tuple[Name, ...] = ()

    @property
    def kind(self) -> int:
        """The query type."""
        return self.question.type

    @property
    def settings(self) -> DNSSettings:
        """The settings of the server."""
        return self.context.settings

    async def find(self, name: Name) -> int:
        """
        Find the records for a name.

        @param name: that of the question, without the domain.
        @return: the response code.
        """
        what = parse(name, self.kind == SRV)
        try:
            exists = (what is not None and await self._look_up(what)) or await self._exists_without_records(name, what)
        except NoPathToDatacenter:
            return NXDOMAIN
        except TxconsulError as error:
            _log.warn("DNS lookup of {name} failed: {error}", name=show_name(self.question.name), error=error)
            return SERVFAIL
        return NOERROR if exists else NXDOMAIN

    async def _look_up(self, what: ParsedName) -> bool:
        """
        Collect the records of a lookup.

        @return: whether its name exists.
        """
        try:
            if what.kind in ("service", "connect", "ingress", "query"):
                await (self._query if what.kind == "query" else self._service)(what)
            elif what.kind == "node":
                await self._node(what)
            elif what.kind == "virtual":
                await self._virtual(what)
            else:
                self._address(what)
        except (_NoSuchName, NotFound):
            return False
        return True

    async def _exists_without_records(self, name: Name, what: ParsedName | None) -> bool:
        """
        Whether a name has names below it, or records of another type. Resolvers take NXDOMAIN to mean that there are
        neither (RFC 8020), and many ask for the parents of a name first (RFC 9156).

        @param what: the lookup that has found nothing; None if the name stands for none.
        """
        lookups, own_datacenter = self.lookups, self.settings.datacenter
        parent = parse_parent(name)
        if parent is not None and await lookups.has_datacenter(parent.datacenter or own_datacenter):
            return True
        if what is None:
            what = parse(name, True)
            if what is None or not what.name:
                return False
            return bool(await lookups.instances(what, what.datacenter or own_datacenter))
        datacenter = what.datacenter or own_datacenter
        if what.kind in ("node", "query"):
            return await lookups.has_names_below(what, datacenter)
        if what.kind != "service" or not what.tag:
            return False
        instances = await lookups.instances(what._replace(tag=""), datacenter)
        services = [one.service for one in (at_port(instances, what.port) if what.port else instances) if one.service]
        if what.tag == "port" and any(service.ports for service in services):
            return True
        return any(tag.lower().endswith("." + what.tag) for service in services for tag in service.tags or ())

    async def _node(self, what: ParsedName) -> None:
        kind = self.kind
        if kind not in _NODE_TYPES:
            return
        node = await self.lookups.node(what.name, what.datacenter or self.settings.datacenter, what.peer)
        if node is None:
            raise _NoSuchName
        name = self.question.name
        if kind != TXT:
            self.answer.extend(await self.node_records(node, kind, name))
        if kind in (TXT, ANY):
            self.answer.extend(metadata_records(name, node, self.settings.node_ttl))
        elif self.settings.node_meta_txt:
            self.additional.extend(metadata_records(name, node, self.settings.node_ttl))

    async def node_records(self, node: Node, kind: int, name: Name) -> list[Record]:
        """
        The records of a node's address.

        @param kind: the query type; C{name}: of the records.
        """
        ttl = self.settings.node_ttl
        text = node_address(self.settings, node, kind)
        address = parse_address(text)
        if address is not None:
            record = address_record(name, address, ttl, kind)
            return [] if record is None else [record]
        try:
            target = make_name(text)
        except BadName:
            return []
        if not target:
            return []
        return [Record(name, CNAME, ttl, (target,)), *await self._alias(target, kind)]

    async def _virtual(self, what: ParsedName) -> None:
        # Each datacenter assigns its own virtual addresses, so the last label names a peer, not a datacenter.
        peer = what.peer or what.place
        text = await self.lookups.virtual_address(what.name, peer, self.settings.datacenter)
        address = parse_address(text) if text else None
        if address is not None:
            ttl = self.context.ttl_of(what.name, self.settings.node_ttl)
            record = address_record(self._lowered(), address, ttl, ANY)
            assert record is not None
            self.answer.append(record)

    def _address(self, what: ParsedName) -> None:
        address = address_of(what.name)
        if address is None:
            raise _NoSuchName
        record = address_record(self._lowered(), address, self.settings.node_ttl, ANY)
        assert record is not None
        (self.answer if self.kind in (record.type, ANY) else self.additional).append(record)

    def _lowered(self) -> Name:
        """The name of the query, in lower case except for the domain."""
        return lower_name(self.question.name[: -len(self.domain)]) + self.domain

    # ---- services ----

    def shuffle(self, instances: list[CheckServiceNode]) -> None:
        """Change the order of instances, which spreads the load."""
        if len(instances) > 1:
            self.context.rng.shuffle(instances)
            self.lookups.is_random = True

    async def _service(self, what: ParsedName) -> None:
        if not what.name:
            raise InvalidRequest("Must provide service name")
        datacenter = what.datacenter or self.settings.datacenter
        instances = await self.lookups.instances(what, datacenter)
        if what.port:
            instances = [*at_port(instances, what.port)]
        if not instances:
            raise _NoSuchName
        self.shuffle(instances)
        # a peer's datacenter may have the same name as this one
        place = "" if what.kind == "service" and what.peer else datacenter
        await self._instances(instances, place, self.context.ttl_of(what.name))

    async def _query(self, what: ParsedName) -> None:
        """The results of a prepared query, in its order."""
        response = await self.lookups.query(what.name, what.datacenter or self.settings.datacenter)
        if not response.nodes:
            raise _NoSuchName
        if len(response.nodes) > 1:
            self.lookups.is_random = True
        ttl = _seconds(response.dns.ttl) if response.dns.ttl else self.context.ttl_of(response.service)
        await self._instances(response.nodes, response.datacenter, ttl)

    async def _instances(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        if self.kind == SRV:
            await self._places(instances, datacenter, ttl)
        else:
            await self._addresses(instances, datacenter, ttl)

    async def _addresses(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """An address record for each instance; a CNAME record only if no instance has an address."""
        most = min(self.settings.a_record_limit or self.answers_max, self.answers_max)
        seen: set[Record] = set()
        alias: Record | None = None
        for instance in instances:
            records, _ = await self._instance(instance, datacenter, ttl)
            if not records or records[0] in seen:
                continue
            seen.add(records[0])
            if records[0].type == CNAME:
                alias = alias or records[0]
                continue
            self.answer.extend(records)
            if len(self.answer) >= most:
                return
        if alias is not None and not self.answer:
            self.answer += [alias, *await self._alias(alias.data[0], self.kind)]  # type: ignore[arg-type]

    async def _places(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """An SRV record for each instance."""
        seen: set[tuple[str, str, int]] = set()
        for instance in instances:
            node, service = instance.node, instance.service
            assert node is not None and service is not None
            place = (
                node.node,
                service_address(self.settings, service, datacenter, SRV),
                service_port(self.settings, service, datacenter),
            )
            if place in seen:
                continue
            seen.add(place)
            records, more = await self._instance(instance, datacenter, ttl)
            self.answer.extend(records)
            self.additional.extend(more)
            if self.settings.node_meta_txt and node.meta:
                try:
                    name = node_name(node, self.domain)
                except BadName:
                    continue
                self.additional.extend(metadata_records(name, node, ttl))
            if len(self.answer) >= self.answers_max:
                return

    async def _instance(
        self, instance: CheckServiceNode, datacenter: str, ttl: int
    ) -> tuple[list[Record], list[Record]]:
        """The answer and additional records of an instance; none if its names are not valid in DNS."""
        node, service = instance.node, instance.service
        assert node is not None and service is not None
        kind = self.kind
        own = service_address(self.settings, service, datacenter, kind)
        host = node_address(self.settings, node, kind)
        address = parse_address(host)
        try:
            if own:
                own_address = parse_address(own)
                if own_address is not None:
                    name = address_name(own_address, node, self.domain) if kind == SRV else ()
                    return self._at(instance, datacenter, ttl, own_address, name)
                alias = make_name(own)
                if address is None or lower_name(alias) != lower_name(self.question.name):
                    return await self._named(instance, datacenter, ttl, alias)
            elif address is None:
                return await self._named(instance, datacenter, ttl, make_name(host)) if host else ([], [])
            elif host != node.address:
                name = address_name(address, node, self.domain) if kind == SRV else ()
                return self._at(instance, datacenter, ttl, address, name)
            assert address is not None
            return self._at(instance, datacenter, ttl, address, node_name(node, self.domain) if kind == SRV else ())
        except BadName as error:
            _log.debug("not a valid DNS name: {name}", name=error)
            return [], []

    def _at(
        self,
        instance: CheckServiceNode,
        datacenter: str,
        ttl: int,
        address: object,
        target: Name,
    ) -> tuple[list[Record], list[Record]]:
        """
        The records of an instance with an address.

        @param target: of its SRV record.
        """
        asked = self.question
        record = address_record(target or asked.name, address, ttl, asked.type)  # type: ignore[arg-type]
        if record is None:
            return [], []
        if asked.type != SRV:
            return [record], []
        assert instance.service is not None
        port = service_port(self.settings, instance.service, datacenter)
        return [srv_record(asked.name, ttl, instance, port, target)], [record]

    async def _named(
        self, instance: CheckServiceNode, datacenter: str, ttl: int, target: Name
    ) -> tuple[list[Record], list[Record]]:
        """The records of an instance with a host name. A CNAME record is not followed yet."""
        asked = self.question
        if asked.type != SRV:
            return [Record(asked.name, CNAME, ttl, (target,))], []
        assert instance.service is not None
        port = service_port(self.settings, instance.service, datacenter)
        return [srv_record(asked.name, ttl, instance, port, target)], await self._alias(target, SRV)

    async def _alias(self, target: Name, kind: int) -> list[Record]:
        """
        The CNAME chain of a host name and the records at its end, with their own TTLs; empty if it cannot be resolved.

        @param kind: the query type.
        """
        kinds = (A, AAAA) if kind in _BOTH_FAMILIES else (kind,)
        split = self.context.zone.split(target)
        if split is None:
            if self.context.resolve is None:
                return []
            self.lookups.is_cacheable = False
            return await self.context.resolve(target, kinds)
        aliases = (*self.aliases, lower_name(self.question.name))
        if lower_name(target) in aliases or len(aliases) > ALIASES_MAX:
            _log.error("CNAME chain is a loop or too long: last={name}", name=show_name(target))
            return []
        question = Question(target, ANY if kind in _BOTH_FAMILIES else kind)
        inner = AnswerRecords(self.context, question, split[1], self.lookups, self.answers_max, aliases=aliases)
        await inner.find(split[0])
        return [record for record in inner.answer if record.type == CNAME or record.type in kinds]


def _seconds(text: str) -> int:
    """Whole seconds of a duration; 0 if it is invalid."""
    try:
        return parse_duration(text) // SECOND
    except BadDuration:
        return 0
