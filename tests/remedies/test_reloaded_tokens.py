"""What a reload does with the tokens of C{set-agent-token}, what the operator is told, and whether the advice works."""

import re
from itertools import product
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.secured import ROOT
from tests.agent.lifecycle.one_agent import OneAgentTestCase
from tests.cli.invoking import invoke
from tests.remedies import follows
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.api.http.write_warnings import WARNING_BYTES_MAX
from txconsul.remedies import tokens as remedies

#: Each kind of token, with its oldest name in the HTTP API and its attribute of L{AgentTokens}.
KINDS = {
    "agent": ("acl_agent_token", "agent"),
    "agent_recovery": ("acl_agent_master_token", "recovery"),
    "config_file_service_registration": ("config_file_service_registration", "registration"),
    "default": ("acl_token", "default"),
    "dns": ("dns_token", "dns"),
    "replication": ("acl_replication_token", "replication"),
}
OLD, SET, NEW = "secret-old", "secret-set", "secret-new"
#: Persistence, and the token of the former configuration, of the HTTP API and of the new configuration. Then the token
#: in use after the reload, and a word of the reload's warning.
RELOADS = [
    (False, "", SET, "", SET, "kept"),
    (False, OLD, SET, OLD, OLD, "replaced"),
    (False, OLD, SET, NEW, NEW, "replaced"),
    (False, "", SET, NEW, NEW, "replaced"),
    (False, OLD, SET, "", "", "dropped"),
    (False, SET, SET, "", "", "dropped"),
    (False, OLD, SET, SET, SET, None),
    (False, OLD, "", OLD, OLD, "replaced"),
    (False, OLD, "", "", "", None),
    (False, "", "", "", "", None),
    (True, "", SET, "", SET, None),
    (True, OLD, SET, "", SET, None),
    (True, "", SET, NEW, SET, "hide"),
    (True, OLD, SET, OLD, SET, "hide"),
    (True, OLD, SET, SET, SET, None),
    (True, OLD, "", OLD, OLD, "replaced"),
]


class TableTests(SynchronousTestCase):
    def tokens(self, is_persistent, configured):
        return AgentTokens(configured, Path(self.mktemp()) if is_persistent else None)

    def test_reloads(self):
        """Each kind of token has the listed value after a reload, and the warning names the kind but no secret."""
        for kind, row in product(KINDS, RELOADS):
            (name, attribute), (is_persistent, former, given, new, expected, word) = KINDS[kind], row
            tokens = self.tokens(is_persistent, {kind: former})
            tokens.set(name, given)
            tokens.configure({kind: new})
            said = " ".join(tokens.reload_warnings)
            self.assertEqual(getattr(tokens, attribute), expected, (kind, row))
            self.assertRegex(said, rf"{word} .*: {kind}\." if word else "^$", (kind, row))
            self.assertNotIn("secret-", said)

    def test_warningAtOnce(self):
        """Setting a token warns exactly if a reload of the same configuration would undo it."""
        for is_persistent, configured, given in product((False, True), ("", OLD, SET), ("", SET)):
            tokens = self.tokens(is_persistent, {"default": configured})
            tokens.set("acl_token", given)
            has_warned = bool(tokens.warnings_about("acl_token"))
            tokens.configure({"default": configured})
            self.assertEqual(has_warned, tokens.default != given, (is_persistent, configured, given))

    def test_issuedReturns(self):
        """A token that a secured cluster has issued is in use again after an empty token and a reload."""
        tokens = self.tokens(True, {})
        tokens.use_issued({"replication": OLD})
        tokens.set("replication", "")
        tokens.configure({})
        self.assertEqual(tokens.replication, OLD)

    def test_fitHeader(self):
        """The warnings about all kinds together are not cut in a response."""
        for is_persistent in (False, True):
            tokens = self.tokens(is_persistent, {"agent": OLD})
            for kind in KINDS:
                tokens.set(kind, "" if kind == "dns" else SET)
            tokens.configure(dict.fromkeys(KINDS if is_persistent else ["dns"], NEW))
            self.assertEqual(len(tokens.reload_warnings), 2 if is_persistent else 3)
            self.assertLessEqual(len(" ".join(tokens.reload_warnings)), WARNING_BYTES_MAX)


@slow
class CommandTests(OneAgentTestCase):
    def acl(self, is_persistent=False, **tokens):
        tokens = {"initial_management": ROOT, "agent": ROOT, **tokens}
        return {"enabled": True, "default_policy": "deny", "enable_token_persistence": is_persistent, "tokens": tokens}

    def command(self, *words, status=0):
        """Run a command, and return its standard error."""
        outcome = invoke(*words, agent=Connected(self.host), environment={"CONSUL_HTTP_TOKEN": ROOT})
        self.assertEqual(outcome.status, status, outcome)
        return outcome.err

    def set_dns(self):
        return self.command("acl", "set-agent-token", "dns", SET)

    def test_kept(self):
        """Each reload says that it has kept a token, in the log and in the output of the command."""
        self.begin(acl=self.acl())
        self.assertEqual(self.set_dns(), "")
        self.cluster.result(self.host.agent.reloading.hang_up())
        self.assertRegex(self.command("reload"), r"^Warning: The reload kept .*: dns\.\n$")
        self.assertEqual((self.host.agent.tokens.dns, len(self.lines("The reload kept"))), (SET, 2))

    def test_failedReload(self):
        """A reload that fails drops no token, and reports none."""
        self.begin(acl=self.acl(dns=OLD))
        self.set_dns()
        self.configure(no_such_setting=1)
        self.assertNotIn("set-agent-token", self.command("reload", status=1))
        self.assertEqual((self.host.agent.tokens.dns, self.lines("The reload replaced")), (SET, []))

    @follows(remedies.replace_configured_token)
    def test_configuredToken(self):
        """After the advice of C{set-agent-token}, a reload keeps the new token and warns of nothing."""
        self.begin(acl=self.acl(dns=OLD))
        kind = re.search(r"give acl\.tokens\.(\w+) the same value", self.set_dns())[1]
        self.configure(acl=self.acl(**{kind: SET}))
        self.assertEqual((self.command("reload"), self.host.agent.tokens.dns), ("", SET))

    @follows(remedies.replace_stored_token)
    def test_storedToken(self):
        """The command that a reload advises puts the configuration's token into use, and ends the warning."""
        self.begin(acl=self.acl(True))
        for kind, (name, attribute) in KINDS.items():
            self.host.agent.tokens.set(name, OLD)
            new = f"{NEW}-recovery" if kind == "agent_recovery" else NEW
            self.configure(acl=self.acl(True, **{"agent": NEW, kind: new}))
            words = re.search(r"set it with txconsul (.*) SECRET_ID", self.command("reload"))[1].split()
            self.assertEqual(self.command(*words, new) + self.command("reload"), "")
            self.assertEqual(getattr(self.host.agent.tokens, attribute), new)
        self.assertEqual(self.lines("secret-"), [])
