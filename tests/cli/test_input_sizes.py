"""Commands read only a bounded part of a file or pipe that is far too large."""

from io import BufferedReader, BytesIO, RawIOBase
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.commands.kv import keys
from txconsul.cli.dispatch import dispatch
from txconsul.cli.transport import connect

OF_FILES = (
    "kv put a @{}",
    "kv get -token-file={} a",
    "kv get -http-addr=https://127.0.0.1:1 -ca-file={} a",
    "config write {}",
    "config delete -filename={}",
    "acl bootstrap {}",
    "acl policy create -name=a -rules=@{}",
    "acl set-agent-token agent @{}",
    "acl auth-method create -type=jwt -name=a -config=@{}",
    "acl token create -templated-policy-file={}",
    "catalog nodes -filter=@{}",
    "connect ca set-config -config-file={}",
    "intention create -file {}",
    "login -method=a -bearer-token-file={0} -token-sink-file={0}.token",
    "services register {}",
    "tls cert create -client -ca={0} -key={0}",
)
OF_PIPES = ("kv put a -", "config write -", "acl bootstrap -", "acl policy create -name=a -rules=-", "exec -")


class EndlessPipe(RawIOBase):
    def readable(self):
        return True

    def readinto(self, buffer):
        buffer[:] = bytes(len(buffer))
        return len(buffer)


class SizeTests(SynchronousTestCase):
    def assert_refused(self, line, stdin):
        err = BytesIO()
        status = dispatch(
            line.split(), {}, stdin, BytesIO(), err, connect if "-ca-file" in line else FakeAgent().connect
        )
        self.assertEqual(status, 1, line)
        self.assertRegex(err.getvalue().decode(), r"it has more than \d+ bytes", line)

    @slow
    def test_file(self):
        """A file of 3 GB is refused with the bound."""
        self.patch(keys, "_VALUE_BYTES_MAX", 1000)
        with open(name := self.mktemp() + ".json", "wb") as file:
            file.truncate(3 << 30)
        self.addCleanup(Path(name).unlink)
        for line in OF_FILES:
            self.assert_refused(line.format(name), BytesIO())

    def test_pipe(self):
        """A pipe without an end is refused with the bound."""
        self.patch(keys, "_VALUE_BYTES_MAX", 1000)
        for line in OF_PIPES:
            self.assert_refused(line, BufferedReader(EndlessPipe()))

    def test_largeValue(self):
        """C{kv put} leaves it to the agent whether a value may be larger than a text."""
        agent = FakeAgent({"PUT /v1/kv/a": answer("true")})
        self.assertEqual(invoke("kv", "put", "a", "-", agent=agent, stdin=bytes(17 << 20)).status, 0)
        self.assertEqual(len(agent.bodies[0]), 17 << 20)
