"""
Guarantees of all blocking queries: an answer that changes has a newer index, and waiting clients get it in the turn of
the change.
"""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.api.methods.serving import Served, evaluated
from tests.state.acl_commands import acl_commands, uuid
from tests.state.driving import Driven, key_op
from tests.state.model import IDS, Model
from tests.state.sequences import ALL_KEYS, ALL_NAMES, ALL_NODES, ALL_QUERIES, ALL_SESSIONS, COMMANDS, perform, settled
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.door.method_registry import Read
from txconsul.errors import TxconsulError
from txconsul.records.acl.requests import (
    ACLAuthMethodGetRequest,
    ACLAuthMethodListRequest,
    ACLBindingRuleGetRequest,
    ACLBindingRuleListRequest,
    ACLPolicyBatchGetRequest,
    ACLPolicyGetRequest,
    ACLPolicyListRequest,
    ACLRoleBatchGetRequest,
    ACLRoleGetRequest,
    ACLRoleListRequest,
    ACLTokenBatchGetRequest,
    ACLTokenListRequest,
)
from txconsul.records.base import Record
from txconsul.records.catalog.dns_lookups import NameSuffixRequest, ReverseLookupRequest
from txconsul.records.catalog.failing import FailingRequest
from txconsul.records.catalog.prepared_queries import PreparedQuerySpecificRequest
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.usage import OperatorUsageRequest
from txconsul.records.config_entry.requests import ConfigEntryListAllRequest, ConfigEntryQuery
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.kv.browsing import KeyFolderRequest, KeySearchRequest
from txconsul.records.kv.keys import KeyListRequest, KeyPageRequest, KeyRequest
from txconsul.records.kv.sessions import SessionSpecificRequest
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.mesh.federation import FederationStateOf
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest, PartitionSpecificRequest
from txconsul.records.mesh.intentions import (
    IntentionListRequest,
    IntentionMatchEntry,
    IntentionQueryExact,
    IntentionQueryMatch,
    IntentionQueryRequest,
)
from txconsul.records.mesh.service_config import ServiceConfigRequest
from txconsul.records.operator.feature_gates import FeatureGateQueryRequest
from txconsul.records.peering import PeeringQuery, TrustBundleListByServiceRequest
from txconsul.records.query import QueryOptions
from txconsul.records.txn import TxnReadRequest
from txconsul.state.catalog.list_rows import LazyRow

EXAMPLES = tries(4)

#: What each class of request is asked with. A read with another class needs a line here.
REQUESTS: dict[type[Record], list[Any]] = {
    DCSpecificRequest: [DCSpecificRequest(peer_name="")],
    NodeSpecificRequest: [NodeSpecificRequest(node=name) for name in (*ALL_NODES, IDS["n3"][:8])],
    ServiceSpecificRequest: [
        ServiceSpecificRequest(datacenter="dc1", service_name=name, **more)
        for name in ALL_NAMES
        for more in ({}, {"connect": True}, {"must_be_passing": True}, {"merge_central_config": True})
    ],
    ChecksInStateRequest: [ChecksInStateRequest(state=state) for state in ("any", "passing", "critical")],
    DiscoveryChainRequest: [DiscoveryChainRequest(datacenter="dc1", name="web")],
    FailingRequest: [FailingRequest(), FailingRequest(service="web")],
    ReverseLookupRequest: [ReverseLookupRequest(address=address) for address in ("10.0.0.1", "10.0.0.2")],
    NameSuffixRequest: [NameSuffixRequest(kind=kind, suffix="example") for kind in ("node", "query")],
    FeatureGateQueryRequest: [FeatureGateQueryRequest()],
    FederationStateOf: [FederationStateOf()],
    IntentionListRequest: [IntentionListRequest()],
    IntentionQueryRequest: [
        IntentionQueryRequest(
            exact=IntentionQueryExact(source_name="web", destination_name="db"),
            match=IntentionQueryMatch(type="destination", entries=(IntentionMatchEntry(name="db"),)),
        )
    ],
    IntentionUpstreamsRequest: [IntentionUpstreamsRequest(service_name="web", default_allow=True)],
    PartitionSpecificRequest: [PartitionSpecificRequest()],
    KeyRequest: [KeyRequest(key=key) for key in (b"a", b"a/", b"b")],
    ServiceDumpBody: [ServiceDumpBody(), ServiceDumpBody(service_kind="connect-proxy", use_service_kind=True)],
    OperatorUsageRequest: [OperatorUsageRequest()],
    KeyListRequest: [KeyListRequest(prefix=prefix) for prefix in (b"", b"a/")],
    KeyPageRequest: [KeyPageRequest(limit=1), KeyPageRequest(prefix=b"a/", limit=9, values=True)],
    KeyFolderRequest: [KeyFolderRequest(limit=1), KeyFolderRequest(prefix=b"a/", limit=9)],
    KeySearchRequest: [KeySearchRequest(name=b"a"), KeySearchRequest(prefix=b"a/")],
    PeeringQuery: [PeeringQuery(), PeeringQuery(name="a")],
    PreparedQuerySpecificRequest: [PreparedQuerySpecificRequest(query_id=id) for id in ALL_QUERIES],
    ServiceConfigRequest: [ServiceConfigRequest(name="web")],
    SessionSpecificRequest: [SessionSpecificRequest(session_id=id) for id in ALL_SESSIONS],
    ConfigEntryQuery: [ConfigEntryQuery(kind="service-defaults", name="web")],
    ConfigEntryListAllRequest: [ConfigEntryListAllRequest()],
    TrustBundleListByServiceRequest: [
        TrustBundleListByServiceRequest(service_name="web"),
        TrustBundleListByServiceRequest(kind="mesh-gateway"),
    ],
    TxnReadRequest: [TxnReadRequest(ops=tuple(key_op("get", key) for key in ALL_KEYS))],
    ACLAuthMethodGetRequest: [ACLAuthMethodGetRequest(auth_method_name="a")],
    ACLAuthMethodListRequest: [ACLAuthMethodListRequest()],
    ACLBindingRuleGetRequest: [ACLBindingRuleGetRequest(binding_rule_id=uuid(1))],
    ACLBindingRuleListRequest: [ACLBindingRuleListRequest(auth_method=name) for name in ("", "a")],
    ACLPolicyBatchGetRequest: [ACLPolicyBatchGetRequest(policy_ids=(uuid(1), uuid(2)))],
    ACLPolicyGetRequest: [ACLPolicyGetRequest(policy_id=uuid(1)), ACLPolicyGetRequest(policy_name="a")],
    ACLPolicyListRequest: [ACLPolicyListRequest()],
    ACLRoleBatchGetRequest: [ACLRoleBatchGetRequest(role_ids=(uuid(1), uuid(2)))],
    ACLRoleGetRequest: [ACLRoleGetRequest(role_id=uuid(1)), ACLRoleGetRequest(role_name="a")],
    ACLRoleListRequest: [ACLRoleListRequest(policy=policy) for policy in ("", uuid(1))],
    ACLTokenBatchGetRequest: [ACLTokenBatchGetRequest(accessor_ids=(uuid(1), uuid(2)))],
    ACLTokenListRequest: [
        ACLTokenListRequest(include_global=True, include_local=True, **more)
        for more in ({}, {"policy": uuid(1)}, {"role": uuid(1)}, {"auth_method": "a"}, {"service_name": "a"})
    ],
}

#: Reads that do not wait at all: a transaction of reads is answered at once.
AT_ONCE = {"Txn.Read"}


def plain(value: Any) -> Any:
    """An answer that can be compared."""
    if isinstance(value, LazyRow):
        return value.record
    return [plain(one) for one in value] if isinstance(value, list | tuple) else value


class Waiting:
    """A query that always blocks. Its answers are compared with those of new reads."""

    def __init__(self, served: Served, read: Read, request: Any) -> None:
        self._served = served
        self._read = read
        self.request = request
        self.index, self.value = self.fresh()
        self.waiting: Any = None
        self.park()

    def fresh(self) -> tuple[int, Any]:
        """The current result of the read. An error counts as an answer that never gets newer."""
        try:
            index, value = evaluated(self._read, self._served.store, self.request)
        except TxconsulError as error:
            return 0, str(error)
        return index, plain(value)

    def park(self) -> None:
        """Wait for the next change."""
        self.index, self.value = self.fresh()
        self.waiting = None
        if self.index:
            options = QueryOptions(min_query_index=self.index)
            self.waiting = self._served.call(self._read.name, _with(self.request, options))

    def after(self, case: SynchronousTestCase, command: Any) -> None:
        """Check the guarantees after a command."""
        what = (command, self._read.name, self.request)
        index, value = self.fresh()
        if value != self.value and index and self.index:
            case.assertGreater(index, self.index, what)
        if self.waiting is None:
            self.park()
            return
        answered = type(self.waiting) is not Deferred or self.waiting.called
        if value != self.value:
            case.assertTrue(answered, what)
        if answered:
            if index:
                answer = case.successResultOf(self.waiting)
                case.assertEqual((answer.index, plain(answer.value)), (index, value), what)
                case.assertGreater(index, self.index, what)
            else:
                case.failureResultOf(self.waiting)
            self.park()


def _with(request: Any, options: QueryOptions) -> Any:
    values = {name: getattr(request, name) for name in request.__struct_fields__}
    return type(request)(**{**values, "options": options})


class AllowAll:
    """Access control that allows everything."""

    def authorizer(self, token: str) -> Authorizer:
        """See L{TokenResolver}."""
        return ALLOW_ALL

    def recover_with(self, token: str) -> None:
        """See L{TokenResolver}."""


@slow
class WaitingTests(SynchronousTestCase):
    """After any commands, a blocking query is answered when its answer changed, with a newer index."""

    def _reads(self, served: Served, access_control: bool) -> list[Waiting]:
        """One blocking query for each read."""
        reads = [one for one in METHODS.values() if isinstance(one, Read) and one.name not in AT_ONCE]
        chosen = [read for read in reads if read.name.startswith("ACL.") == access_control]
        return [Waiting(served, read, request) for read in chosen for request in REQUESTS[read.request]]

    def test_noWakeUpIsLost(self) -> None:
        """
        After any sequence of writes, each blocking query outside ACLs whose result has changed is answered at once,
        with the current result and a newer index.
        """

        @settings(max_examples=EXAMPLES)
        @given(COMMANDS)
        def answered(commands: list[tuple[Any, ...]]) -> None:
            served, model = Served(), Model()
            driven = Driven(served.machine)
            driven.switch_virtual_ips_on()
            waiting = self._reads(served, access_control=False)
            for command in commands:
                command = settled(command, model)
                model.apply(driven.index + 1, command)
                perform(driven, command)
                for one in waiting:
                    one.after(self, command)

        answered()

    def test_noWakeUpIsLostOfAccessControl(self) -> None:
        """No blocking query for tokens, policies, roles, auth methods or binding rules misses a change."""

        @settings(max_examples=EXAMPLES)
        @given(st.lists(acl_commands, min_size=1, max_size=20))
        def answered(commands: list[tuple[int, Record]]) -> None:
            served = Served()
            served.context.token_resolver = AllowAll()
            driven = Driven(served.machine)
            driven.switch_virtual_ips_on()  # a log's first entry is never a write that anybody waits for
            waiting = self._reads(served, access_control=True)
            for command in commands:
                driven.apply(*command)
                for one in waiting:
                    one.after(self, command)

        answered()
