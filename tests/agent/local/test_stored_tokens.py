"""The order of the present and the stored default token, and the requests that get them."""

import json
from pathlib import Path
from random import Random
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import NODE, LocalAgent
from txconsul.agent.local.catalog_diff import repairs
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.stored_tokens import try_tokens
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.errors import InvalidRequest, NoLeader, PermissionDenied
from txconsul.records.catalog.services import CheckType, NodeService, ServiceDefinition
from txconsul.records.health import HealthCheck


class StoredTokenTests(SynchronousTestCase):
    def repair(self, present):
        """Return the registration of a service, whose checks have another stored token and a token of their own."""
        local = LocalState(0.0, False, Random(1))
        local.node_in_sync = True
        local.add_service(NodeService(id="web", service="web"), stored_token="old")
        local.add_check(HealthCheck(check_id="later", service_id="web"), stored_token="new")
        local.add_check(HealthCheck(check_id="explicit", service_id="web"), "new")
        return next(repairs(local, NODE, AgentTokens({"default": present})))[0]

    def test_order(self):
        """
        A sync tries the present default token before the one stored with the registration, and each token only once. An
        empty default token is tried last.
        """
        for present, expected in (("new", ["new", "old"]), ("old", ["old"]), ("", ["old", ""])):
            repair = self.repair(present)
            self.assertEqual([repair.token, *repair.other_tokens], expected)

    def test_checks(self):
        """
        A service's sync request includes its check that was registered without a token, but not the check with a token
        of its own.
        """
        for present in ("new", ""):
            self.assertEqual([check.check_id for check in self.repair(present).request.checks], ["later"])

    def test_onlyAfterDenial(self):
        """
        L{try_tokens} repeats a request with the next token after a denial, but not after a success or any other error.
        """
        for first, calls in ((True, 1), (NoLeader(), 1), (InvalidRequest(), 1), (PermissionDenied(), 2)):
            send = Mock(side_effect=[first, True])
            try_tokens(send, ["new", "old"]).addErrback(lambda reason: None)
            self.assertEqual(send.call_count, calls)

    def test_error(self):
        """
        If both tokens are denied, L{try_tokens} fails with the first denial. If the second request fails for another
        reason, it fails with that error.
        """
        denial, outage = PermissionDenied("first"), NoLeader()
        for second, expected in ((PermissionDenied("second"), denial), (outage, outage)):
            response = try_tokens(Mock(side_effect=[denial, second]), ["new", "old"])
            self.assertIs(self.failureResultOf(response).value, expected)


class FileTests(SynchronousTestCase):
    def setUp(self):
        self.directory = self.mktemp()
        Path(self.directory).mkdir()
        self.registrations = LocalAgent(self.directory).registrations

    def register(self, default, token):
        self.registrations.change_default_token(default)
        self.registrations.register_service(ServiceDefinition(name="web", check=CheckType(ttl=10**12)), token, False)

    def test_field(self):
        """
        The files of a service and its check store the default token of the latest registration in C{DefaultToken},
        unless the request had its own token or there is no default token.
        """
        for default, token, stored in (("old", "", "old"), ("new", "", "new"), ("new", "own", None), ("", "", None)):
            self.register(default, token)
            files = [json.loads(path.read_bytes()) for path in Path(self.directory).glob("*/*") if path.is_file()]
            self.assertEqual([(one["Token"], one.get("DefaultToken")) for one in files], [(token, stored)] * 2)

    def test_restart(self):
        """
        A service and its check keep the default token that was stored with them across restarts with another default
        token.
        """
        self.register("old", "")
        for _ in range(2):
            agent = LocalAgent(self.directory)
            agent.registrations.change_default_token("new")
            agent.registrations.loader.load([], [])
            entries = [*agent.local.services.values(), *agent.local.checks.values()]
            self.assertEqual([(one.token, one.stored_token) for one in entries], [("", "old")] * 2)
