"""With C{-config-expand}, values come from environment variables and from files."""

import json
import os
from dataclasses import replace
from pathlib import Path

from twisted.internet.task import Clock
from twisted.logger import LogLevel
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.configuring import ConfigurationTestCase, host_info
from txconsul.agent.lifecycle.auto_reload_config import INTERVAL_SECONDS, ChangedFiles, files_of
from txconsul.agent.lifecycle.reloading import Reloading
from txconsul.agent.logs.formatting import json_line, text_line
from txconsul.agent.monitoring.debug_config import debug_config, without_secrets
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration.references import FILE_BYTES_MAX, escape_references
from txconsul.configuration.schema import CONFIGURATION
from txconsul.configuration.value_types import BlockKind, BlockList, BlockMap, Map, Opaque, Opaques, Strings
from txconsul.errors import ConfigurationError, TxconsulError
from txconsul.language.file_contents import FileContents
from txconsul.metrics.jobs import public_text


class ReferencesTestCase(ConfigurationTestCase):
    def setUp(self):
        self.folder = Path(self.directory()).absolute()
        self.secret = self.folder / "secret"

    def expanded(self, text, name="a.hcl", **variables):
        """Load a file with this text, in an environment with these variables."""
        path = self.write(name, text, str(self.folder))
        host = replace(host_info(), environment=variables)
        return self.load("-config-expand", "-config-file", path, host=host, for_start=True)

    def value(self, text, **variables):
        return self.expanded(json.dumps({"node_meta": {"a": text}}), "a.json", **variables).node_meta["a"]

    def error(self, text, **variables):
        return str(self.assertRaises(ConfigurationError, self.expanded, text, **variables))


class ExpansionTests(ReferencesTestCase):
    def test_texts(self):
        """
        References to variables and files are replaced by their values or defaults. Escaped references, other uses of
        C{$}, and references inside a variable's value stay as text.
        """
        variables = {"A": "x", "EMPTY": "", "CODE": '" } server = true ${env:A} \\n'}
        for text, expected in {
            "a-${env:A}-${env:A}": "a-x-x",
            "${env:A:-d}${env:EMPTY:-e}${env:UNSET:-f:-g}${env:UNSET:-}": "xef:-g",
            "${file:missing:-d}": "d",
            "$${env:A} $${file:a} ${env:A}": "${env:A} ${file:a} x",
            "${HOME} $${HOME} ${node} ${file:-x} $A": "${HOME} $${HOME} ${node} ${file:-x} $A",
            "${env:CODE}": variables["CODE"],
            escape_references("${env:A} $${env:A}"): "${env:A} $${env:A}",
        }.items():
            self.assertEqual(self.value(text, **variables), expected)

    def test_malformed(self):
        """A reference that is empty, unclosed or nested, or has a space or NUL in its name, is refused."""
        for text in ("${env:}", "${env:A", "${env: A}", "${env:B:-${env:A}}", "${file:a\0}"):
            self.assertIn("do not nest", str(self.assertRaises(ConfigurationError, self.value, text, A="x")))

    def test_misspelled(self):
        """A reference with C{ENV} in capitals causes a warning that it is not expanded."""
        self.assertIn("is not expanded", self.expanded('node_meta { a = "${ENV:A}" }').warnings[0])

    def test_numbersAndBooleans(self):
        """A reference can give the value of an integer, boolean or float setting."""
        text = 'ports { http = "${env:P}" } discard_check_output = "${env:B}" limits { rpc_rate = "${env:R:-2.5}" }'
        loaded = self.expanded(text, P="8080", B="True")
        self.assertEqual((loaded.ports.http, loaded.discard_check_output, loaded.limits.rpc_rate), (8080, True, 2.5))

    def test_false(self):
        """A variable with the text "false" turns a boolean setting off."""
        self.assertFalse(self.expanded('enable_script_checks = "${env:B}"', B="false").enable_script_checks)

    def test_notBoolean(self):
        """A variable with the text "yes" is refused for a boolean setting, instead of counting as false."""
        self.assertIn("expected true or false", self.error('acl { enabled = "${env:B}" }', B="yes"))

    def test_notNumbers(self):
        """
        An integer setting refuses a variable that is not a plain decimal number, and any text that is not exactly one
        reference.
        """
        for value in ("80.5", "010", "1_000", "x", "9" * 5000):
            self.assertIn("expected a whole number", self.error('ports { http = "${env:P}" }', P=value))
        for text in ("80", "8${env:P}", "$${env:P}"):
            self.assertIn("expected type 'int'", self.error(f'ports {{ http = "{text}" }}', P="1"))

    def test_freeKeys(self):
        """Values are expanded at any depth, and keys are not."""
        loaded = self.expanded('watches = [{ args = ["a", "${env:A}"], "${env:A}" = 1 }]', A="x")
        self.assertEqual(loaded.watches, ({"args": ["a", "x"], "${env:A}": 1},))

    def test_unresolved(self):
        """The error names the file, the key, the reference and the cause."""
        for variables, cause in (({}, "is not set"), ({"K": ""}, "is empty"), ({"K": "\n"}, "is empty")):
            error = self.error('encrypt = "${env:K}"', **variables)
            self.assertIn("a.hcl", error)
            self.assertIn(f"cannot resolve ${{env:K}} in 'encrypt': the variable {cause}", error)

    def test_received(self):
        """References in settings that the agent has received from servers are not expanded."""
        loaded = self.load("-config-expand", received={"node_meta": {"a": "${env:A:-x}"}})
        self.assertEqual(loaded.node_meta, {"a": "${env:A:-x}"})

    def test_settingsOfProgram(self):
        """References in the JSON settings that a program passes are expanded."""
        self.assertEqual(self.load("-config-expand", settings='{"node_name": "${env:A:-x}"}').node_name, "x")

    def test_withoutFlag(self):
        """Without C{-config-expand}, a reference stays as text, and a warning names the flag."""
        loaded = self.load(hcl='node_meta { a = "${env:A}" }')
        self.assertEqual(loaded.node_meta, {"a": "${env:A}"})
        self.assertIn("-config-expand", loaded.warnings[0])

    def test_errorWithoutFlag(self):
        """If an unexpanded reference makes a setting invalid, the error names the flag C{-config-expand}."""
        for text in ('ports { http = "${env:A}" }', 'encrypt = "${file:a}"'):
            self.assertIn("-config-expand", self.refused(hcl=text))


class FileTests(ReferencesTestCase):
    def test_asSaved(self):
        """
        A referenced file gives the same text with or without a final line end or a byte order mark, and in UTF-16.
        """
        for data in (b"a b", b"a b\n", b"\xef\xbb\xbfa b\r\n", "a b\r\n".encode("utf-16")):
            self.secret.write_bytes(data)
            self.assertEqual(self.value("${file:secret}"), "a b")

    def test_oneLineEnd(self):
        """Only the last line end of a referenced file is removed, and other white space stays."""
        self.secret.write_text(" a\n\n")
        self.assertEqual(self.value("${file:secret}"), " a\n")

    def test_whiteSpace(self):
        """A referenced file causes a warning if it ends with more white space than one line end."""
        for text, count in (("a\n", 0), ("a \n", 1), ("a\n\n", 1)):
            self.secret.write_text(text)
            warnings = self.expanded('node_meta { a = "${file:secret}" }').warnings
            self.assertEqual(sum("white space" in warning for warning in warnings), count)

    def test_refused(self):
        """A referenced file that is empty or is not text is refused, and the error does not show its content."""
        for data, cause in ((b"", "is empty"), (b"\n", "is empty"), (b"hush\xff", "not text"), (b"hush\0", "not text")):
            self.secret.write_bytes(data)
            error = self.error('encrypt = "${file:secret}"')
            self.assertIn(cause, error)
            self.assertNotIn("hush", error)

    def test_size(self):
        """A referenced file may have C{FILE_BYTES_MAX} bytes, and one more byte is refused."""
        text = 'acl { tokens { agent = "${file:secret}" } }'
        self.secret.write_text("a" * FILE_BYTES_MAX)
        self.assertEqual(len(self.expanded(text).acl.tokens["agent"]), FILE_BYTES_MAX)
        self.secret.write_text("a" * (FILE_BYTES_MAX + 1))
        self.assertIn("more than 1048576 bytes", self.error(text))

    def test_notRegular(self):
        """A reference to a FIFO, a device or a directory is refused, even if it has a default."""
        os.mkfifo(self.secret)
        for path in ("secret", os.devnull, "."):
            self.assertIn("not a regular file", self.error(f'encrypt = "${{file:{path}:-a}}"'))

    def test_replacedByFIFO(self):
        """A file that becomes a FIFO just before it is opened does not block."""
        os.mkfifo(self.secret)
        real = os.stat
        self.patch(os, "stat", lambda path, **more: real(__file__ if path == str(self.secret) else path, **more))
        self.assertIn("not a regular file", self.error('encrypt = "${file:secret}"'))

    def test_linkedConfiguration(self):
        """
        If a configuration file is a symbolic link, a relative reference starts in the link's folder, not in the
        target's.
        """
        self.secret.write_text("near")
        (self.folder / "a.hcl").symlink_to(os.path.abspath(self.write("a.hcl", 'node_name = "${file:secret}"')))
        for flag in (f"-config-dir={self.folder}", f"-config-file={self.folder}/a.hcl"):
            self.assertEqual(self.load("-config-expand", flag).node_name, "near")

    def test_fragment(self):
        """In an C{-hcl} fragment, a relative reference to a file starts in the working directory."""
        self.secret.write_text("here")
        text = f'node_name = "${{file:{os.path.relpath(self.secret)}}}"'
        self.assertEqual(self.load("-config-expand", hcl=text).node_name, "here")


def with_each_key(kind, value, depth=0):
    """Yield values of a kind, each of which has C{value} in another place."""
    if isinstance(kind, BlockKind):
        named = {"name": "web"} if "name" in kind.fields else {}
        for key, inner in kind.fields.items() if depth < 4 else ():
            yield from [named | {key: one} for one in with_each_key(inner, value, depth + 1)]
    elif isinstance(kind, BlockList):
        yield from [[one] for one in with_each_key(kind.of, value, depth)]
    elif isinstance(kind, Map | BlockMap):
        yield from [{"a": one} for one in with_each_key(kind.of, value, depth)]
    else:
        free = {"type": value, "kind": value}
        yield {Strings: [value], Opaque: free, Opaques: [free]}.get(type(kind), value)


class SecrecyTests(ReferencesTestCase):
    def shown(self, settings):
        """Return the error, or the warnings and the DebugConfig."""
        try:
            loaded = self.expanded(json.dumps(settings), "a.json")
            loaded = validate_configuration(loaded, Clock(), here=False)
        except TxconsulError as error:
            return Failure(error).getTraceback()
        return f"{loaded.warnings} {debug_config(loaded, '')}"

    def assertAlwaysHidden(self, content):
        self.secret.write_text(content)
        table = [one for one in with_each_key(CONFIGURATION, "${file:secret}") if not {"service", "check"} & set(one)]
        self.assertGreater(len(table), 400)
        shown = [(settings, self.shown(settings).lower()) for settings in table]
        leaks = [(settings, text[text.index("qzx") - 60 :][:150]) for settings, text in shown if "qzx" in text]
        self.assertFalse(leaks, "\n".join(map(str, leaks)))

    @slow
    def test_word(self):
        """Whichever setting refers to a secret file, its content appears in no error, warning or C{DebugConfig}."""
        self.assertAlwaysHidden("QzxHushQzx")

    @slow
    def test_escapedAndSplit(self):
        """
        A long secret with quotes, separators and template braces appears in no error, warning or C{DebugConfig}, not
        even in part.
        """
        self.assertAlwaysHidden('5Qzx"é\\ qzx,Qzx/qzx:qzx=qzx\n{{ qzx }}' + "qzx" * 100)

    def test_reference(self):
        """The error for an invalid value from a file shows the reference in place of the content."""
        self.secret.write_text("fd1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a")
        self.assertIn('invalid duration: "${file:secret}"', self.error('session_ttl_min = "${file:secret}"'))

    def test_debugConfig(self):
        """C{DebugConfig} shows the reference for a value from a file, but the value itself for one from a variable."""
        self.secret.write_text("hush")
        config = debug_config(self.expanded('pid_file = "/a/${file:secret}" datacenter = "${env:A}"', A="b"), "")
        self.assertEqual((config["PidFile"], config["Datacenter"]), ("/a/${file:secret}", "b"))

    def test_logAndDoctor(self):
        """Text logs, JSON logs and public error texts show a file's reference in place of its content."""
        self.secret.write_text("hush-hush")
        loaded = self.expanded('retry_join = ["${file:secret}"]')
        failure = Failure(ValueError(loaded.retry_join[0]))
        event = {"log_format": "at {a}", "a": "hush-hush:1", "log_level": LogLevel.warn, "log_failure": failure}
        for text in (text_line(event), json_line(event), public_text(failure.value)):
            self.assertNotIn("hush", text)
            self.assertIn("${file:secret}", text)

    def test_namesInLog(self):
        """A node name that comes from a file is not hidden in the log."""
        self.secret.write_text("public-name")
        loaded = self.expanded('node_name = "${file:secret}"')
        self.assertIn("public-name", text_line({"log_format": loaded.node_name}))


class HidingTests(SynchronousTestCase):
    def test_onlyReference(self):
        """A secret setting is shown only if it is nothing but a reference to a file."""
        values = ("${file:a}", "s3cret", "${env:A}", "${file:a:-s3cret}", "${file:a}s3cret")
        self.assertEqual([one for one in values if without_secrets(one, "Token") == one], ["${file:a}"])

    def test_words(self):
        """Of the single words of a file, only the long ones are hidden."""
        self.assertEqual(FileContents({"the long-s3cret": "${file:a}"}).hide("long-s3cret, the"), "${file:a}, the")

    def test_shortContent(self):
        """A message hides a short content, even without quotes."""
        self.assertEqual(FileContents({"s3cret": "${file:a}"}).hide_in_message("bad s3cret here"), "bad ${file:a} here")


class ReloadTests(ReferencesTestCase):
    """The secret is mounted as Kubernetes does it: C{secret} links to C{..data/secret}, and C{..data} to a folder."""

    def setUp(self):
        super().setUp()
        self.replace_secret("old")
        self.secret.symlink_to("..data/secret")
        path = self.path = self.write("a.hcl", f'node_meta {{ a = "${{file:{self.secret}}}" }}')

        def read():
            return self.load("-config-expand", "-config-file", path)

        async def accept(configuration):
            pass

        reloading = self.reloading = Reloading(read(), read, list, accept)
        self.clock = Clock()
        files = ChangedFiles(
            lambda: files_of(reloading.current, reloading.refused_files), reloading.hang_up, self.clock
        )
        files.startService()
        self.addCleanup(files.stopService)

    def replace_secret(self, text):
        (self.folder / "new").symlink_to(os.path.abspath(os.path.dirname(self.write("secret", text))))
        os.replace(self.folder / "new", self.folder / "..data")

    def poll(self):
        self.clock.advance(INTERVAL_SECONDS)
        return self.reloading.current.node_meta["a"]

    def test_swappedLink(self):
        """The configuration is reloaded with the new secret after the link C{..data} is switched to another folder."""
        self.replace_secret("new")
        self.assertEqual(self.poll(), "new")

    def test_failure(self):
        """The old configuration stays until the file is corrected."""
        self.replace_secret("")
        self.assertEqual(self.poll(), "old")
        self.replace_secret("new")
        self.assertEqual(self.poll(), "new")

    def test_fileAfterReference(self):
        """A file that arrives after its reference has failed a reload is noticed."""
        Path(self.path).write_text(f'node_meta {{ a = "${{file:{self.folder}/later}}" }}')
        self.assertEqual(self.poll(), "old")
        (self.folder / "later").write_text("new")
        self.assertEqual(self.poll(), "new")
