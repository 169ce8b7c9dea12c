"""Flags that have no effect beside a file are refused."""

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke


class FlagsBesideFilesTests(SynchronousTestCase):
    """The commands that take their input from flags or from a file."""

    def test_refused(self) -> None:
        """A command that reads its input from a file refuses a flag that would have no effect, and names that flag."""
        for line, text in (
            ("services register -meta=a=b web.hcl", "arguments or -meta, not both"),
            ("services register -id=a web.hcl", "arguments or -id, not both"),
            ("intention create -deny -file web.json", "Only one of -file or -deny"),
            ("intention create -meta=a=b -file web.json", "Only one of -file or -meta"),
            ("acl templated-policy preview -var=name:a -file=web.hcl", "-var has no effect"),
            ("acl token create -var=name:a -templated-policy-file=web.hcl", "-var has no effect"),
        ):
            self.assertIn(text, invoke(*line.split()).err)
