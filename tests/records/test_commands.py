"""The records of log commands and snapshots are decoded, and encoded to Consul's bytes."""

import contextlib

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.records.ordering import in_order
from tests.records.strategies import records
from tests.vectors import data, load
from txconsul.errors import Corrupt
from txconsul.records.acl.objects import (
    ACLAuthMethod,
    ACLAuthMethodBatchDeleteRequest,
    ACLAuthMethodBatchSetRequest,
    ACLBindingRule,
    ACLBindingRuleBatchDeleteRequest,
    ACLBindingRuleBatchSetRequest,
    ACLPolicy,
    ACLPolicyBatchDeleteRequest,
    ACLPolicyBatchSetRequest,
    ACLRole,
    ACLRoleBatchDeleteRequest,
    ACLRoleBatchSetRequest,
    ACLToken,
    ACLTokenBatchDeleteRequest,
    ACLTokenBatchSetRequest,
    ACLTokenBootstrapRequest,
)
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest
from txconsul.records.codec.gomsgpack import decode, encode, pack, unpack
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.kv.keys import DirEntry, KVSRequest, TombstoneRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CALeafRequest, CARequest, CARoot
from txconsul.records.mesh.federation import FederationStateRequest
from txconsul.records.operator.autopilot import AutopilotConfig, AutopilotSetConfigRequest, SystemMetadataRequest
from txconsul.records.txn import TxnRequest, TxnResponse

COMMAND_RECORDS: dict[int, type[Record]] = {
    Command.REGISTER: RegisterRequest,
    Command.DEREGISTER: DeregisterRequest,
    Command.KVS: KVSRequest,
    Command.SESSION: SessionRequest,
    Command.TOMBSTONE: TombstoneRequest,
    Command.PREPARED_QUERY: PreparedQueryRequest,
    Command.TXN: TxnRequest,
    Command.AUTOPILOT: AutopilotSetConfigRequest,
    Command.SYSTEM_METADATA: SystemMetadataRequest,
    Command.CONNECT_CA: CARequest,
    Command.CONNECT_CA_LEAF: CALeafRequest,
    Command.FEDERATION_STATE: FederationStateRequest,
    Command.ACL_BOOTSTRAP: ACLTokenBootstrapRequest,
    Command.ACL_TOKEN_SET: ACLTokenBatchSetRequest,
    Command.ACL_TOKEN_DELETE: ACLTokenBatchDeleteRequest,
    Command.ACL_POLICY_SET: ACLPolicyBatchSetRequest,
    Command.ACL_POLICY_DELETE: ACLPolicyBatchDeleteRequest,
    Command.ACL_ROLE_SET: ACLRoleBatchSetRequest,
    Command.ACL_ROLE_DELETE: ACLRoleBatchDeleteRequest,
    Command.ACL_BINDING_RULE_SET: ACLBindingRuleBatchSetRequest,
    Command.ACL_BINDING_RULE_DELETE: ACLBindingRuleBatchDeleteRequest,
    Command.ACL_AUTH_METHOD_SET: ACLAuthMethodBatchSetRequest,
    Command.ACL_AUTH_METHOD_DELETE: ACLAuthMethodBatchDeleteRequest,
}
SNAPSHOT_RECORDS: dict[int, type[Record]] = {
    Command.REGISTER: RegisterRequest,
    Command.KVS: DirEntry,
    Command.SESSION: Session,
    Command.TOMBSTONE: DirEntry,
    Command.PREPARED_QUERY: PreparedQuery,
    Command.AUTOPILOT: AutopilotConfig,
    Command.CONNECT_CA: CARoot,
    Command.CONNECT_CA_PROVIDER_STATE: CAConsulProviderState,
    Command.CONNECT_CA_CONFIG: CAConfiguration,
    Command.FEDERATION_STATE: FederationStateRequest,
    Command.ACL_TOKEN_SET: ACLToken,
    Command.ACL_POLICY_SET: ACLPolicy,
    Command.ACL_ROLE_SET: ACLRole,
    Command.ACL_BINDING_RULE_SET: ACLBindingRule,
    Command.ACL_AUTH_METHOD_SET: ACLAuthMethod,
}
#: Bodies in protobuf, not msgpack.
PROTOBUF = {*range(35, 41), 42}


class VectorTests(SynchronousTestCase):
    """Consul's own bytes."""

    def check(self, name: str, records_by_type: dict[int, type[Record]]) -> int:
        seen = 0
        for vector in load(name):
            if "type_byte" not in vector["decoded"] or vector["decoded"]["type_byte"] < 0:
                continue
            type_, body = data(vector)[0] & ~IGNORABLE, data(vector)[1:]
            record = records_by_type.get(type_)
            if record is not None:
                again = encode(decode(record, body))
                self.assertEqual(again, pack(in_order(unpack(body))), vector["name"])
                if again != body:  # the same but for the order of a map
                    self.assertEqual(sorted(again), sorted(body), vector["name"])
                seen += 1
            elif type_ not in PROTOBUF:
                self.assertEqual(pack(unpack(body)), body, vector["name"])
        return seen

    def test_logCommands(self) -> None:
        """Each supported command is decoded and encoded to the same bytes, with all fields and with none."""
        self.assertGreaterEqual(self.check("log_commands", COMMAND_RECORDS), 38)

    def test_capturedCommands(self) -> None:
        """The commands in a real cluster's log are decoded and encoded to the same bytes; others stay plain values."""
        self.assertGreater(self.check("log_captured", COMMAND_RECORDS), 5)

    def test_snapshotRecords(self) -> None:
        """The records of a snapshot are decoded and encoded to the same bytes."""
        self.assertGreaterEqual(self.check("fsm_snapshot_records", SNAPSHOT_RECORDS), 3)

    def test_capturedSnapshotRecords(self) -> None:
        """The records of a real cluster's snapshot are decoded and encoded to the same bytes."""
        self.assertGreaterEqual(self.check("snapshot_records_captured", SNAPSHOT_RECORDS), 3)


@slow
class RoundTripTests(SynchronousTestCase):
    """The leader applies its own record, the followers the decoded one, so both must be equal."""

    def check(self, record: type[Record]) -> None:
        @settings(max_examples=tries(6))
        @given(records(record))
        def same(one: Record) -> None:
            self.assertEqual(decode(type(one), encode(one)), one)

        same()

    def test_everyCommand(self) -> None:
        """decode(encode(r)) == r for every command's record."""
        for record in (*COMMAND_RECORDS.values(), Coordinate, TxnResponse):
            self.check(record)

    def test_anyBytesDecodeOrAreRefused(self) -> None:
        """Any bytes give a record or L{Corrupt}."""

        @given(st.sampled_from([*COMMAND_RECORDS.values()]), st.binary(max_size=80))
        def decided(record: type[Record], garbage: bytes) -> None:
            with contextlib.suppress(Corrupt):
                decode(record, garbage)

        decided()
