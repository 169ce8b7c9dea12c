"""Errors that would stop an agent are found before its start, and by C{txconsul validate}."""

from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.lifecycle.one_agent import INVITATION
from txconsul.agent.links import TransportFileError
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import ConfigurationError, agent_flags

CHECK = '{ id = "c" name = "c" ttl = "1s" }'


class VettingTests(SynchronousTestCase):
    """Configurations as texts."""

    def setUp(self) -> None:
        """A folder, with a file in it."""
        self.folder = Path(self.mktemp())
        self.folder.mkdir(parents=True)
        (self.folder / "file").write_text("text")

    def load(self, text: str) -> str:
        """Return the error, or an empty text."""
        path = self.folder / "agent.hcl"
        path.write_text(f'data_dir = "{self.folder}/data"\nbind_addr = "127.0.0.1"\n{text}\n')
        try:
            load_and_validate(agent_flags([f"-config-file={path}"]), Clock())
        except ConfigurationError as error:
            self.assertIn(str(path), str(error), "the file is named")
            return str(error)
        return ""

    def test_refused(self) -> None:
        """
        Each invalid configuration raises L{ConfigurationError} with a message that names the file and the offending key
        or value.
        """
        for text, words in (
            (f'pid_file = "{self.folder}/no/pid"', "pid_file"),
            (f'pid_file = "{self.folder}"', "pid_file"),
            ('unix_sockets { user = "no-such-user" }', "'no-such-user'"),
            ('unix_sockets { group = "no-such-group" }', "'no-such-group'"),
            ('server = true\nraft_logstore { backend = "none" }', "'none'"),
            ('domain = "a..b"', "domain: 'a..b'"),
            ('recursors = ["127.0.0.1:99999"]', "127.0.0.1:99999"),
            ('log_level = "loud"', "loud"),
            ('watches = [{ type = "keys" key = "a" args = ["true"] }]', "Unsupported watch type: keys"),
            ('watches = [{ type = "key" key = "a" handler = "true" args = ["true"] }]', "Only one watch handler"),
            ('service { name = "a" check { args = ["true"] interval = "1s" } }', "Scripts are disabled"),
            ('services = [{ name = "a" port = 1 }, { name = "a" port = 2 }]', 'service ID "a"'),
            (f'services = [{{ name = "a" check {CHECK} }}, {{ name = "b" check {CHECK} }}]', 'check ID "c"'),
            (f'service {{ name = "a" check {CHECK} }}\ncheck {CHECK}', 'check ID "c"'),
        ):
            self.assertIn(words, self.load(text), text)

    def test_onAnotherMachine(self) -> None:
        """If the agent will run on another machine, missing files are only warnings."""
        path = self.folder / "agent.hcl"
        for text, words in (
            ('log_file = "/none/log"', "on this machine, an agent could not write to log_file /none/log"),
            ('server = true snapshot_agent { local_storage { path = "/none" } }', "/none is no directory"),
            ('tls { defaults { ca_file = "none" } }', "ca_file none: No such file or directory"),
            ('unix_sockets { user = "no-such-user" }', "'no-such-user'"),
            ('check { id = "c" name = "c" ttl = "1s" service_id = "none" }', 'ServiceID "none" does not exist'),
            ('acl { default_policy = "maybe" }', "acl.default_policy: 'maybe' is not one of"),
        ):
            path.write_text(f'data_dir = "{self.folder}/data"\nbind_addr = "127.0.0.1"\n{text}\n')
            found = load_and_validate(agent_flags([f"-config-file={path}"]), Clock(), here=False)
            self.assertIn(words, "\n".join(found.warnings), text)

    def test_filesOfTransport(self) -> None:
        """A transport's missing file is an error here, and a warning for another machine."""
        files = 'tls { internal_rpc { ca_file = "none" cert_file = "none" key_file = "none" } }'
        flags = agent_flags(["-dev", f"-hcl={files}", '-hcl=transports { lan = "tls" }'])
        self.assertRaises(TransportFileError, load_and_validate, flags, Clock())
        warnings = load_and_validate(flags, Clock(), here=False).warnings
        self.assertIn("would not start: transports.lan", "\n".join(warnings))

    def test_invitation(self) -> None:
        """An invitation for a client agent is accepted in a client agent's configuration, and refused in a server's."""
        (path := self.folder / "invitation").write_text(INVITATION.line())
        self.assertEqual(self.load(f'invitation_file = "{path}"'), "")
        flags = ["-server", "-bind=127.0.0.1", f"-data-dir={self.folder}/data", f"-invitation-file={path}"]
        with self.assertRaisesRegex(ConfigurationError, "the invitation is for the role client agent"):
            load_and_validate(agent_flags(flags), Clock())

    def test_filesInNewDataDirectory(self) -> None:
        """
        Settings may name files in or beside a data directory that does not exist yet. Validation for another machine
        neither warns nor creates it, and validation for a start creates it with the mode 0700.
        """
        data = self.folder / "new" / "data"
        hcl = f'pid_file = "{data}/pid"\nlog_file = "{data.parent}/"\nserver = true\nbind_addr = "127.0.0.1"'
        flags = [f"-data-dir={data}", f"-hcl={hcl}"]
        self.assertEqual(load_and_validate(agent_flags(flags), Clock(), here=False).warnings, ())
        self.assertFalse(data.parent.exists())
        load_and_validate(
            agent_flags([*flags, f'-hcl=snapshot_agent {{ local_storage {{ path = "{data}" }} }}']), Clock()
        )
        self.assertEqual(data.stat().st_mode & 0o777, 0o700)

    def test_snapshotAgent(self) -> None:
        """
        A configuration for Consul Enterprise's snapshot agent is accepted. Warnings name the keys without effect, and
        say that no snapshots are taken without a storage.
        """
        path = self.folder / "agent.hcl"
        path.write_text(
            f'data_dir = "{self.folder}/data"\nserver = true\nbind_addr = "127.0.0.1"\n'
            'snapshot_agent { token = "t" log { level = "INFO" } snapshot { retain = 3 stale = false } }'
        )
        warnings = load_and_validate(agent_flags([f"-config-file={path}"]), Clock()).warnings
        ignored = "snapshot_agent.token, snapshot_agent.log, snapshot_agent.snapshot.stale"
        self.assertIn(f"{path}: without effect in this release of txconsul: {ignored}", warnings)
        self.assertIn(
            "snapshot_agent takes no snapshots: neither local_storage.path nor aws_storage.s3_bucket is set in it",
            warnings,
        )

    def test_taken(self) -> None:
        """Valid configurations are accepted."""
        (self.folder / "run").mkdir()
        for text in (
            f'pid_file = "{self.folder}/pid"\nlog_file = "{self.folder}/"',
            f'pid_file = "{self.folder}/run/pid"',
            f'log_file = "{self.folder}/not/mounted/"',
            f'server = true\nsnapshot_agent {{ local_storage {{ path = "{self.folder}/not/mounted" }} }}',
            f'snapshot_agent {{ local_storage {{ path = "{self.folder}/only/servers/need/it" }} }}',
            'unix_sockets { user = "12345" }',
            'watches = [{ type = "key" key = "a" args = ["true"] }]',
            f'service {{ name = "a" check {CHECK} }}',
            'check { id = "c" name = "c" ttl = "1s" service_id = "a" }\nservice { name = "a" }',
            'services = [{ name = "a" port = 1 }, { name = "a" port = 1 }]',
        ):
            self.assertEqual(self.load(text), "", text)


class NewCapitalTests(SynchronousTestCase):
    """A name with a capital that the catalog would refuse gets a warning."""

    def warnings(self, text: str) -> str:
        flags = agent_flags([f"-data-dir={self.mktemp()}", "-bind=127.0.0.1", f"-hcl={text}"])
        return "".join(load_and_validate(flags, Clock()).warnings)

    def test_service(self) -> None:
        """A configured service with such a name gets a warning."""
        self.assertIn("The catalog refuses it", self.warnings('service { name = "a\ua7cb" }'))

    def test_node(self) -> None:
        """A node with such a name gets a warning."""
        self.assertIn("The catalog refuses it", self.warnings('node_name = "a\ua7cb"'))
