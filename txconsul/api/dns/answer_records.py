"""
The records that answer a question about the domain.

Source: Consul's page on DNS.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from random import Random
from typing import NamedTuple

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.dns import resource_records as rr
from txconsul.api.dns.catalog_lookups import Instances, Lookups
from txconsul.api.dns.message import (
    AAAA,
    ANY,
    CNAME,
    NOERROR,
    NS,
    NXDOMAIN,
    SERVFAIL,
    SOA,
    SRV,
    TXT,
    A,
    Question,
    ResourceRecord,
    format_name,
)
from txconsul.api.dns.settings import DNSSettings, ServiceTTLs, valid_ttl
from txconsul.api.dns.truncation import Room
from txconsul.api.dns.weights import Weigher
from txconsul.errors import InvalidRequest, NoPathToDatacenter, NotFound, TxconsulError, drop_frames
from txconsul.language.dns_names import Name, ParsedName, Zone, address_of, lower_name, parse, parse_parent
from txconsul.language.duration import SECOND, BadDuration, parse_duration
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.mesh.virtual_ip import virtual_forms
from txconsul.system.throttled_log import ThrottledLog

#: CNAME records of this domain that are followed in a chain.
ALIASES_MAX = 16

#: The kinds of lookups that return instances of one service.
SERVICE_KINDS = frozenset({"service", "connect", "ingress", "api-gateway"})

#: Bytes of an SRV record with a compressed name, without the labels of its target.
_SRV_BYTES = 19
_NODE_TYPES = frozenset({ANY, A, AAAA, TXT})
#: For these query types, a host name is resolved to its addresses of both families.
_BOTH_FAMILIES = frozenset({ANY, SRV})
#: The type of a record that stands for those of a host name of another domain, until all such names are resolved.
_UNRESOLVED = -1


#: Resolves host names with other DNS servers; see L{Recursor.resolve<txconsul.api.dns.recursor.Recursor.resolve>}.
Resolve = Callable[[Sequence[Name], Sequence[int]], Awaitable[dict[Name, list[ResourceRecord]]]]


class _NoSuchName(Exception):
    """The name does not exist (NXDOMAIN)."""


class AnswerContext(NamedTuple):
    """
    What all answers of a server have in common.

    @ivar rng: for the order of instances.
    @ivar resolve: resolves names of other domains; None without recursors.
    @ivar weigher: None without C{use_weights}.
    """

    settings: DNSSettings
    zone: Zone
    ttl_of: ServiceTTLs
    rng: Random
    resolve: Resolve | None
    log: ThrottledLog
    weigher: Weigher | None


class AnswerRecords(msgspec.Struct):
    """
    Finds and collects the records for one question. They are complete after L{resolve_host_names}.

    @ivar domain: as it is written in the question.
    @ivar room: in the response.
    @ivar aliases: the names whose CNAME records have led to the question, in lower case.
    """

    context: AnswerContext
    question: Question
    domain: Name
    lookups: Lookups
    room: Room
    answer: list[ResourceRecord] = []
    additional: list[ResourceRecord] = []
    aliases: tuple[Name, ...] = ()

    @property
    def kind(self) -> int:
        """The query type."""
        return self.question.type

    @property
    def settings(self) -> DNSSettings:
        """The settings of the server."""
        return self.context.settings

    async def find(self, name: Name, lookup: ParsedName | None) -> int:
        """
        Find the records for a name.

        @param name: that of the question, without the domain.
        @param lookup: what it stands for; None if it is invalid.
        @return: the response code.
        """
        try:
            exists = (lookup is not None and await self._look_up(lookup)) or await self._exists_without_records(
                name, lookup
            )
        except TxconsulError as error:
            if type(error) is NoPathToDatacenter:  # a missing one may only be down
                drop_frames(error)
                return NXDOMAIN
            self.context.log.warn(
                type(error), "DNS lookup of {name} failed: {error}", name=format_name(self.question.name), error=error
            )
            self.lookups.count_failure(error)
            drop_frames(error)
            return SERVFAIL
        return NOERROR if exists else NXDOMAIN

    async def resolve_host_names(self, resolve: Resolve) -> None:
        """Resolve all host names of other domains together, and replace their placeholders by the resulting records."""
        sections = self.answer, self.additional
        names = [record.name for section in sections for record in section if record.type == _UNRESOLVED]
        if not names:
            return
        resolved = await resolve(names, _address_types(ANY if self.kind in (NS, SOA) else self.kind))
        for section in sections:
            section[:] = [one for old in section for one in (resolved[old.name] if old.type == _UNRESOLVED else (old,))]

    async def _look_up(self, lookup: ParsedName) -> bool:
        """
        Collect the records of a lookup.

        @return: whether its name exists.
        """
        try:
            if lookup.kind in SERVICE_KINDS:
                await self._add_service(lookup)
            elif lookup.kind == "query":
                await self._add_prepared_query(lookup)
            elif lookup.kind == "node":
                await self._add_node(lookup)
            elif lookup.kind == "virtual":
                await self._add_virtual_address(lookup)
            else:
                self._add_encoded_address(lookup)
        except _NoSuchName, NotFound:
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
            return any(rr.healthy(await lookups.instances(lookup)))
        if lookup.kind in ("node", "query"):
            return await lookups.has_names_below(lookup, lookup.datacenter or own_datacenter)
        if lookup.kind != "service" or not lookup.tag:
            return False
        instances = await lookups.instances(msgspec.structs.replace(lookup, tag=""))
        services = [instance.service for instance in rr.usable(instances, lookup.port) if instance.service]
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

    async def node_records(self, node: Node, kind: int, name: Name) -> list[ResourceRecord]:
        """
        The records of a node's address.

        @param kind: the query type.
        @param name: the name of the records.
        """
        ttl = self.settings.node_ttl
        host = rr.node_address(self.settings, node, "" if node.peer_name else node.datacenter, kind)
        address = rr.parse_address(host)
        if address is not None:
            return [rr.address_record(name, address, ttl)] if rr.has_type(address, kind) else []
        target = rr.host_name(host)
        if not target:
            return []
        return [ResourceRecord(name, CNAME, ttl, (target,)), *await self._resolve_alias(target, kind)]

    async def _add_virtual_address(self, lookup: ParsedName) -> None:
        # Each datacenter assigns its own virtual addresses, so the last label names a peer, not a datacenter.
        peer = lookup.peer or lookup.place
        host = await self.lookups.virtual_address(lookup.name, peer, self.settings.datacenter)
        ttl = self.context.ttl_of(lookup.name, self.settings.node_ttl)
        kind = A if self.kind == SRV else self.kind  # as in Consul, an SRV query gets the IPv4 address
        for address_text in virtual_forms(host, dual_stack=self.settings.dual_stack) if host else ():
            if (address := rr.parse_address(address_text)) is not None and rr.has_type(address, kind):
                self.answer.append(rr.address_record(self._lowercase_name(), address, ttl))

    def _add_encoded_address(self, lookup: ParsedName) -> None:
        address = address_of(lookup.name)
        if address is None:
            raise _NoSuchName
        record = rr.address_record(self._lowercase_name(), address, self.settings.node_ttl)
        (self.answer if self.kind in (record.type, ANY) else self.additional).append(record)

    def _lowercase_name(self) -> Name:
        """The name of the query, in lower case except for the domain."""
        return lower_name(self.question.name[: -len(self.domain)]) + self.domain

    # ---- services ----

    def shuffled(self, instances: Instances) -> Iterator[CheckServiceNode]:
        """Yield the instances in random order, which spreads the load. Only the consumed ones are shuffled."""
        remaining, random = list(instances), self.context.rng.random
        if len(remaining) > 1:
            self.lookups.is_random = True
        while remaining:
            index = int(random() * len(remaining))
            yield remaining[index]
            remaining[index] = remaining[-1]
            remaining.pop()

    async def _add_service(self, lookup: ParsedName) -> None:
        if not lookup.name:
            raise InvalidRequest("Must provide service name")
        instances = await self.lookups.instances(lookup)
        if not any(rr.usable(instances, lookup.port)):
            raise _NoSuchName
        if self.context.weigher is not None and self.kind != SRV:
            await self._add_by_weight(self.context.weigher, lookup, instances)
            return
        was_random = self.lookups.is_random
        chosen = rr.usable(self.shuffled(instances), lookup.port)
        await self._add_instances(chosen, rr.datacenter_of(self.settings, lookup), self.context.ttl_of(lookup.name))
        if not self.answer:  # then the order did not matter
            self.lookups.is_random = was_random

    async def _add_by_weight(self, weigher: Weigher, lookup: ParsedName, instances: Instances) -> None:
        """Add address records that are drawn by weight; a CNAME record only if there is no address."""
        hosts = weigher.hosts(self.question, lookup, instances, self.lookups.view)
        addresses, names = await hosts if isinstance(hosts, Deferred) else hosts
        if len(addresses or names) > 1:  # a few cached responses cannot have the shares of the weights
            self.lookups.is_cacheable = False
        random, ttl = self.context.rng.random, self.context.ttl_of(lookup.name)
        chosen = addresses.choose(min(self.settings.a_record_limit or self.room.answers, self.room.answers), random)
        self.answer += [rr.address_record(self.question.name, address, ttl) for address in chosen]
        if names and not addresses:
            await self._add_alias(names.choose(1, random)[0], ttl)

    async def _add_prepared_query(self, lookup: ParsedName) -> None:
        """Add the records for the results of a prepared query, in its order."""
        response = await self.lookups.query(lookup.name, lookup.datacenter or self.settings.datacenter)
        if not response.nodes:
            raise _NoSuchName
        if len(response.nodes) > 1:
            self.lookups.is_random = True
        ttl = _parse_ttl(response.dns.ttl) if response.dns.ttl else self.context.ttl_of(response.service)
        await self._add_instances(response.nodes, response.datacenter, ttl)

    def _add_instances(self, instances: Iterable[CheckServiceNode], datacenter: str, ttl: int) -> Awaitable[None]:
        return (self._add_srv_records if self.kind == SRV else self._add_address_records)(instances, datacenter, ttl)

    async def _add_address_records(self, instances: Iterable[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """Add an address record for each instance; a CNAME record only if no instance has an address."""
        settings, question = self.settings, self.question
        limit = min(settings.a_record_limit or self.room.answers, self.room.answers)
        addresses: dict[bytes, None] = {}
        alias: Name = ()
        for instance in instances:
            host, _ = rr.instance_host(settings, instance, datacenter, question)
            if isinstance(host, str):
                alias = alias or rr.host_name(host)
            elif rr.has_type(host, question.type):
                addresses[host] = None
                if len(addresses) >= limit:
                    break
        self.answer += [rr.address_record(question.name, address, ttl) for address in addresses]
        if alias and not addresses:
            await self._add_alias(alias, ttl)

    async def _add_alias(self, alias: Name, ttl: int) -> None:
        """Add the CNAME record of an instance's host name, and the records that it leads to."""
        record = ResourceRecord(self.question.name, CNAME, ttl, (alias,))
        self.answer += [record, *await self._resolve_alias(alias, self.kind)]

    async def _add_srv_records(self, instances: Iterable[CheckServiceNode], datacenter: str, ttl: int) -> None:
        """Add an SRV record for each instance, with its additional records; none if its names are not valid in DNS."""
        settings, question, domain = self.settings, self.question, self.domain
        answers_max, bytes_left = self.room
        seen: set[tuple[str, str, int]] = set()
        for instance in instances:
            node, service = instance.node, instance.service
            assert node is not None and service is not None
            service_host, port = rr.service_address(settings, service, datacenter, SRV)
            instance_key = node.node, service_host, port
            if instance_key in seen:
                continue
            seen.add(instance_key)
            host, is_node_address = rr.instance_host(settings, instance, datacenter, question)
            node_name = rr.node_name(node, domain)
            if isinstance(host, str):
                target = rr.host_name(host)
                if target:
                    self.additional += await self._resolve_alias(target, SRV)
            else:
                target = node_name if is_node_address else rr.address_name(host, node, domain)
                if target:
                    self.additional.append(rr.address_record(target, host, ttl))
            if target:
                self.answer.append(rr.srv_record(question.name, ttl, instance, port, target))
                bytes_left -= _SRV_BYTES + len(target) + sum(map(len, target))
            if settings.node_meta_txt and node.meta and node_name:
                self.additional += rr.metadata_records(node_name, node, ttl)
            if len(self.answer) >= answers_max or bytes_left < 0:
                return

    async def _resolve_alias(self, target: Name, kind: int) -> list[ResourceRecord]:
        """
        The CNAME chain of a host name and the records at its end, with their own TTLs; empty if it cannot be resolved.
        The part of the chain in another domain is left to L{resolve_host_names}.

        @param kind: the query type.
        """
        name_parts = self.context.zone.split(target)
        if name_parts is None:
            if self.context.resolve is None:
                return []
            self.lookups.is_cacheable = False
            return [ResourceRecord(target, _UNRESOLVED, 0, ())]
        aliases = (*self.aliases, lower_name(self.question.name))
        if lower_name(target) in aliases or len(aliases) > ALIASES_MAX:
            self.context.log.error(
                lower_name(target), "CNAME chain is a loop or too long: last={name}", name=format_name(target)
            )
            return []
        question = Question(target, ANY if kind in _BOTH_FAMILIES else kind)
        nested = AnswerRecords(self.context, question, name_parts[1], self.lookups, self.room, aliases=aliases)
        await nested.find(name_parts[0], parse(name_parts[0], False))
        kinds = (CNAME, _UNRESOLVED, *_address_types(kind))
        return [record for record in nested.answer if record.type in kinds]


def _address_types(kind: int) -> tuple[int, ...]:
    """Return the types to which a host name is resolved for a query type."""
    return (A, AAAA) if kind in _BOTH_FAMILIES else (kind,)


def _parse_ttl(duration: str) -> int:
    """Whole seconds of a duration; 0 if it is invalid."""
    try:
        return valid_ttl(parse_duration(duration) // SECOND)
    except BadDuration:
        return 0
