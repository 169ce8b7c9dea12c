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

from txconsul.dns import resource_records as rr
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
    format_name,
    lower_name,
    make_name,
)
from txconsul.dns.query_names import ParsedName, Zone, address_of, parse, parse_parent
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
        lookup = parse(name, self.kind == SRV)
        try:
            exists = (lookup is not None and await self._look_up(lookup)) or await self._exists_without_records(
                name, lookup
            )
        except NoPathToDatacenter:
            return NXDOMAIN
        except TxconsulError as error:
            _log.warn("DNS lookup of {name} failed: {error}", name=format_name(self.question.name), error=error)
            return SERVFAIL
        return NOERROR if exists else NXDOMAIN

    async def _look_up(self, lookup: ParsedName) -> bool:
        """
        Collect the records of a lookup.

        @return: whether its name exists.
        """
        try:
            if lookup.kind in ("service", "connect", "ingress", "query"):
                await (self._add_prepared_query if lookup.kind == "query" else self._add_service)(lookup)
            elif lookup.kind == "node":
                await self._add_node(lookup)
            elif lookup.kind == "virtual":
                await self._add_virtual_address(lookup)
            else:
                self._add_encoded_address(lookup)
        except (_NoSuchName, NotFound):
            return False
        return True

    async def _exists_without_records(self, name: Name, lookup: ParsedName | None) -> bool:
        """
        Whether a name has names below it, or records of another type. Resolvers take NXDOMAIN to mean that there are
        neither (RFC 8020), and many ask for the parents of a name first (RFC 9156).

        @param lookup: the lookup that has found nothing; None if the name stands for none.
        """
        lookups, own_datacenter = self.lookups, self.settings.datacenter
        parent = parse_parent(name)
        if parent is not None and await lookups.has_datacenter(parent.datacenter or own_datacenter):
            return True
        if lookup is None:
            lookup = parse(name, True)
            if lookup is None or not lookup.name:
                return False
            return bool(await lookups.instances(lookup, lookup.datacenter or own_datacenter))
        datacenter = lookup.datacenter or own_datacenter
        if lookup.kind in ("node", "query"):
            return await lookups.has_names_below(lookup, datacenter)
        if lookup.kind != "service" or not lookup.tag:
            return False
        instances = await lookups.instances(lookup._replace(tag=""), datacenter)
        services = [
            one.service for one in (rr.at_port(instances, lookup.port) if lookup.port else instances) if one.service
        ]
        if lookup.tag == "port" and any(service.ports for service in services):
            return True
        return any(tag.lower().endswith("." + lookup.tag) for service in services for tag in service.tags or ())

    async def _add_node(self, lookup: ParsedName) -> None:
        kind = self.kind
        if kind not in _NODE_TYPES:
            return
        node = await self.lookups.node(lookup.name, lookup.datacenter or self.settings.datacenter, lookup.peer)
        if node is None:
            raise _NoSuchName
        name = self.question.name
        if kind != TXT:
            self.answer.extend(await self.node_records(node, kind, name))
        if kind in (TXT, ANY):
            self.answer.extend(rr.metadata_records(name, node, self.settings.node_ttl))
        elif self.settings.node_meta_txt:
            self.additional.extend(rr.metadata_records(name, node, self.settings.node_ttl))

    async def node_records(self, node: Node, kind: int, name: Name) -> list[Record]:
        """
        The records of a node's address.

        @param kind: the query type.
        @param name: the name of the records.
        """
        ttl = self.settings.node_ttl
        host = rr.node_address(self.settings, node, kind)
        address = rr.parse_address(host)
        if address is not None:
            record = rr.address_record(name, address, ttl, kind)
            return [] if record is None else [record]
        try:
            target = make_name(host)
        except BadName:
            return []
        if not target:
            return []
        return [Record(name, CNAME, ttl, (target,)), *await self._resolve_alias(target, kind)]

    async def _add_virtual_address(self, lookup: ParsedName) -> None:
        # Each datacenter assigns its own virtual addresses, so the last label names a peer, not a datacenter.
        peer = lookup.peer or lookup.place
        host = await self.lookups.virtual_address(lookup.name, peer, self.settings.datacenter)
        address = rr.parse_address(host) if host else None
        if address is not None:
            ttl = self.context.ttl_of(lookup.name, self.settings.node_ttl)
            record = rr.address_record(self._lowercase_name(), address, ttl, ANY)
            assert record is not None
            self.answer.append(record)

    def _add_encoded_address(self, lookup: ParsedName) -> None:
        address = address_of(lookup.name)
        if address is None:
            raise _NoSuchName
        record = rr.address_record(self._lowercase_name(), address, self.settings.node_ttl, ANY)
        assert record is not None
        (self.answer if self.kind in (record.type, ANY) else self.additional).append(record)

    def _lowercase_name(self) -> Name:
        """The name of the query, in lower case except for the domain."""
        return lower_name(self.question.name[: -len(self.domain)]) + self.domain

    # ---- services ----

    def shuffle(self, instances: list[CheckServiceNode]) -> None:
        """Change the order of instances, which spreads the load."""
        if len(instances) > 1:
            self.context.rng.shuffle(instances)
            self.lookups.is_random = True

    async def _add_service(self, lookup: ParsedName) -> None:
        if not lookup.name:
            raise InvalidRequest("Must provide service name")
        datacenter = lookup.datacenter or self.settings.datacenter
        instances = await self.lookups.instances(lookup, datacenter)
        if lookup.port:
            instances = [*rr.at_port(instances, lookup.port)]
        if not instances:
            raise _NoSuchName
        self.shuffle(instances)
        # a peer's datacenter may have the same name as this one
        place = "" if lookup.kind == "service" and lookup.peer else datacenter
        await self._add_instances(instances, place, self.context.ttl_of(lookup.name))

    async def _add_prepared_query(self, lookup: ParsedName) -> None:
        """Add the records for the results of a prepared query, in its order."""
        response = await self.lookups.query(lookup.name, lookup.datacenter or self.settings.datacenter)
        if not response.nodes:
            raise _NoSuchName
        if len(response.nodes) > 1:
            self.lookups.is_random = True
        ttl = _parse_ttl(response.dns.ttl) if response.dns.ttl else self.context.ttl_of(response.service)
        await self._add_instances(response.nodes, response.datacenter, ttl)

    async def _add_instances(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        if self.kind == SRV:
            await self._add_srv_records(instances, datacenter, ttl)
        else:
            await self._add_address_records(instances, datacenter, ttl)

    async def _add_address_records(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """Add an address record for each instance; a CNAME record only if no instance has an address."""
        limit = min(self.settings.a_record_limit or self.answers_max, self.answers_max)
        seen: set[Record] = set()
        alias: Record | None = None
        for instance in instances:
            records, _ = await self._instance_records(instance, datacenter, ttl)
            if not records or records[0] in seen:
                continue
            seen.add(records[0])
            if records[0].type == CNAME:
                alias = alias or records[0]
                continue
            self.answer.extend(records)
            if len(self.answer) >= limit:
                return
        if alias is not None and not self.answer:
            self.answer += [alias, *await self._resolve_alias(alias.data[0], self.kind)]  # type: ignore[arg-type]

    async def _add_srv_records(self, instances: Sequence[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """Add an SRV record for each instance, with its additional records."""
        seen: set[tuple[str, str, int]] = set()
        for instance in instances:
            node, service = instance.node, instance.service
            assert node is not None and service is not None
            place = (
                node.node,
                rr.service_address(self.settings, service, datacenter, SRV),
                rr.service_port(self.settings, service, datacenter),
            )
            if place in seen:
                continue
            seen.add(place)
            records, additional = await self._instance_records(instance, datacenter, ttl)
            self.answer.extend(records)
            self.additional.extend(additional)
            if self.settings.node_meta_txt and node.meta:
                try:
                    name = rr.node_name(node, self.domain)
                except BadName:
                    continue
                self.additional.extend(rr.metadata_records(name, node, ttl))
            if len(self.answer) >= self.answers_max:
                return

    async def _instance_records(
        self, instance: CheckServiceNode, datacenter: str, ttl: int
    ) -> tuple[list[Record], list[Record]]:
        """The answer and additional records of an instance; none if its names are not valid in DNS."""
        node, service = instance.node, instance.service
        assert node is not None and service is not None
        kind = self.kind
        service_host = rr.service_address(self.settings, service, datacenter, kind)
        host = rr.node_address(self.settings, node, kind)
        address = rr.parse_address(host)
        try:
            if service_host:
                service_ip = rr.parse_address(service_host)
                if service_ip is not None:
                    name = rr.address_name(service_ip, node, self.domain) if kind == SRV else ()
                    return self._records_for_address(instance, datacenter, ttl, service_ip, name)
                alias = make_name(service_host)
                if address is None or lower_name(alias) != lower_name(self.question.name):
                    return await self._records_for_host_name(instance, datacenter, ttl, alias)
            elif address is None:
                return (
                    await self._records_for_host_name(instance, datacenter, ttl, make_name(host)) if host else ([], [])
                )
            elif host != node.address:
                name = rr.address_name(address, node, self.domain) if kind == SRV else ()
                return self._records_for_address(instance, datacenter, ttl, address, name)
            assert address is not None
            return self._records_for_address(
                instance, datacenter, ttl, address, rr.node_name(node, self.domain) if kind == SRV else ()
            )
        except BadName as error:
            _log.debug("not a valid DNS name: {name}", name=error)
            return [], []

    def _records_for_address(
        self, instance: CheckServiceNode, datacenter: str, ttl: int, address: object, target: Name
    ) -> tuple[list[Record], list[Record]]:
        """
        The records of an instance with an address.

        @param target: of its SRV record.
        """
        question = self.question
        record = rr.address_record(target or question.name, address, ttl, question.type)  # type: ignore[arg-type]
        if record is None:
            return [], []
        if question.type != SRV:
            return [record], []
        assert instance.service is not None
        port = rr.service_port(self.settings, instance.service, datacenter)
        return [rr.srv_record(question.name, ttl, instance, port, target)], [record]

    async def _records_for_host_name(
        self, instance: CheckServiceNode, datacenter: str, ttl: int, target: Name
    ) -> tuple[list[Record], list[Record]]:
        """The records of an instance with a host name. A CNAME record is not followed yet."""
        question = self.question
        if question.type != SRV:
            return [Record(question.name, CNAME, ttl, (target,))], []
        assert instance.service is not None
        port = rr.service_port(self.settings, instance.service, datacenter)
        return [rr.srv_record(question.name, ttl, instance, port, target)], await self._resolve_alias(target, SRV)

    async def _resolve_alias(self, target: Name, kind: int) -> list[Record]:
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
            _log.error("CNAME chain is a loop or too long: last={name}", name=format_name(target))
            return []
        question = Question(target, ANY if kind in _BOTH_FAMILIES else kind)
        inner = AnswerRecords(self.context, question, split[1], self.lookups, self.answers_max, aliases=aliases)
        await inner.find(split[0])
        return [record for record in inner.answer if record.type == CNAME or record.type in kinds]


def _parse_ttl(duration: str) -> int:
    """Whole seconds of a duration; 0 if it is invalid."""
    try:
        return parse_duration(duration) // SECOND
    except BadDuration:
        return 0
