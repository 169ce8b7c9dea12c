"""Each target reads a few hundred fixed inputs, without a fuzzer."""

import gc
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.fuzz.rpc import shared_server
from tests.fuzz.targets import TARGETS

#: For each target, a function in its parser that valid input reaches behind all checksums and keys.
INNER_FUNCTIONS = {
    "http1": "net.http_server.body_reader.BodyReader.take",
    "http2": "net.grpc.framing.Incoming._next_message",
    "https": "net.http_server.http2_connection.request_head",
    "check": "agent.checks.http_response.CheckResponse.add_body",
    "yamux": "rpc.yamux.session.YamuxSession.consumed",
    "rpc-messages": "rpc.raft.decoding._uint",
    "rpc-bodies": "api.rpc.bodies._typed_response",
    "server-port": "api.rpc.bodies.RequestForm.decode_typed",
    "gossip-packets": "serf.node.read_relay",
    "gossip-streams": "swim.stream._read_whole",
    "dns": "api.dns.message.read_options",
    "snapshot-archive": "storage.snapshot_archive.decode_meta",
    "snapshot-state": "state.snapshot_restore._restore_registration",
    "raft-log": "storage.segment_files.decode_frame",
    "stored-cache": "agent.stored.files.decode_value",
    "json": "records.codec.json._decode_record",
    "hcl": "language.hcl.values._convert_like",
    "filter": "records.filter._Patterns.compile",
    "acl-rules": "acl.rules.read_loose_json",
    "invitation": "records.secure.invitation.decode",
}


class _Planted(Exception):
    """An error that no parser declares."""


@slow
class TargetTests(SynchronousTestCase):
    """All targets."""

    def setUp(self) -> None:
        self.addCleanup(shared_server.cache_clear)
        if gc.isenabled():  # it could log the errors that other tests have left, which would count as findings
            gc.disable()
            self.addCleanup(gc.enable)

    def test_inputs(self) -> None:
        """No parser raises or logs an error that it does not declare."""
        for name, target in TARGETS.items():
            for data in target.fixed_inputs(200):
                try:
                    target.check(data)
                except Exception as error:
                    raise AssertionError(f"{name} fails for {data!r}") from error

    def test_plantedErrors(self) -> None:
        """
        Each fuzz target raises an error that is planted in an inner function of its parser, given only its seed inputs.
        """
        for name, target in TARGETS.items():
            seeds = list(target.seeds())
            with patch(f"txconsul.{INNER_FUNCTIONS[name]}", side_effect=_Planted), self.assertRaises(_Planted):
                for data in seeds:
                    target.check(data)
                self.fail(f"{name} has not reported the error")
        self.flushLoggedErrors(_Planted)

    def test_modules(self) -> None:
        """The files whose coverage guides the fuzzer exist."""
        for name, target in TARGETS.items():
            for pattern in target.modules:
                self.assertTrue(target._replace(modules=(pattern,)).files(), (name, pattern))
