"""C{txconsul validate} names the libraries and address providers that a configuration needs and lacks."""

import re
import sys
from pathlib import Path
from types import ModuleType

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from tests.sources import CONTRIB

BUCKET = 'snapshot_agent { aws_storage { s3_bucket = "b" s3_region = "r" } }'
AWS, K8S = "the library botocore of the extra aws", "the library kubernetes of the extra k8s"


class MissingLibrariesTests(SynchronousTestCase):
    """An installation without extras."""

    def setUp(self) -> None:
        """Make the imports of the libraries fail."""
        for name in ("botocore.session", "kubernetes.client"):
            if name in sys.modules:
                self.addCleanup(sys.modules.__setitem__, name, sys.modules[name])
            self.addCleanup(sys.modules.pop, name)
            sys.modules[name] = None

    def missing(self, text: str) -> list[tuple[str, str]]:
        """Return what valid settings lack, and for which key, from the lines that C{contrib/install} looks for."""
        path = Path(self.mktemp() + ".hcl")
        path.write_text(f'data_dir = "data"\nbind_addr = "127.0.0.1"\n{text}\n')
        outcome = invoke("validate", str(path))
        self.assertEqual(outcome.status, 0, outcome.err)
        (start,) = re.findall(r"grep '(.*)' <<<", (CONTRIB / "install").read_text())
        return re.findall(start + r"(.*), which (\S+) needs", outcome.err, re.MULTILINE)

    def test_eachSetting(self) -> None:
        """
        C{validate} names the missing Kubernetes library, and the setting that needs it, for each setting that accepts a
        provider.
        """
        automatic = 'tls { defaults { verify_outgoing = true } } auto_config { enabled = true intro_token = "t"'
        for key, text in (
            ("retry_join", "retry_join = [%s]"),
            ("retry_join", "start_join = [%s]"),
            ("retry_join_wan", "server = true retry_join_wan = [%s]"),
            ("primary_gateways", 'server = true primary_datacenter = "other" primary_gateways = [%s]'),
            ("auto_config.server_addresses", automatic + " server_addresses = [%s] }"),
        ):
            self.assertEqual(self.missing(text % r'"namespace=a provider=\"k8s\""'), [(K8S, key)])

    def test_several(self) -> None:
        """
        C{validate} names each missing library with each setting that needs it, even if the path of C{pid_file} does not
        exist.
        """
        text = f'server = true pid_file = "/none/pid" retry_join = ["provider=aws", "provider=k8s"] {BUCKET}'
        self.assertEqual(self.missing(text), [(AWS, "snapshot_agent"), (AWS, "retry_join"), (K8S, "retry_join")])

    def test_plugin(self) -> None:
        """For an unknown provider in C{retry_join}, C{validate} says that a plugin is needed."""
        self.assertEqual(self.missing('retry_join = ["provider=other"]'), [("a plugin", "retry_join")])

    def test_installed(self) -> None:
        """A library that can be imported is not named."""
        sys.modules["kubernetes.client"] = ModuleType("client")
        self.assertEqual(self.missing('retry_join = ["provider=k8s"]'), [])

    def test_notNeeded(self) -> None:
        """Settings that the agent does not use, and entries without a provider, need nothing."""
        for text in (
            BUCKET,
            "server = true",
            f'server = true {BUCKET[:-1]} snapshot {{ interval = "0s" }} }}',
            'auto_config { server_addresses = ["provider=aws"] }',
            'retry_join = ["aws", "exec=discover provider=aws"]',
        ):
            self.assertEqual(self.missing(text), [], text)
