"""The files of registrations."""

from pathlib import Path
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.local.persistence import CheckState, DefinitionFiles
from txconsul.storage.file_writer import Content


class DefinitionFilesTests(SynchronousTestCase):
    """L{DefinitionFiles}."""

    def test_unreadable(self) -> None:
        """
        Reading the stored services raises an error if their folder or a file in it is unreadable, because the agent
        would otherwise remove them from the catalog. An unreadable state of a check is treated as missing.
        """
        root = Path(self.mktemp())
        files = DefinitionFiles(root)
        self.assertEqual(files.services(), [])
        root.mkdir()
        services = root / "services"
        services.write_text("not a directory")
        self.assertRaises(NotADirectoryError, files.services)
        services.unlink()
        services.mkdir()
        (services / "a").symlink_to("/proc/self/mem")  # reading its beginning is an error, also for root
        self.assertRaises(OSError, files.services)
        files.store_state(CheckState(check_id="c", status="passing"))
        files.commit_unobserved()
        (state,) = (root / "checks/state").iterdir()
        state.unlink()
        state.symlink_to("/proc/self/mem")
        self.assertIsNone(files.state("c"))

    def test_unrecovered(self) -> None:
        """
        A check that exists only in the changes recovered after a crash is listed among the checks, and not among the
        services.
        """
        root = self.mktemp()
        changes = {f"{root}/checks/name": Content(b'{"Check":{"CheckID":"c"}}')}
        files = DefinitionFiles(root, Mock(recover=lambda: changes))
        self.assertEqual(([one.check.check_id for one in files.checks()], files.services()), (["c"], []))
