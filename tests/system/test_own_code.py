"""Modules come from their copies after their files were replaced."""

import py_compile
import shutil
import sys
from importlib import import_module
from importlib.util import cache_from_source
from pathlib import Path
from tempfile import TemporaryFile
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.process.own_code import CopiedModules, modules_in


class CopiedModulesTests(SynchronousTestCase):
    def setUp(self):
        self.package = Path(self.mktemp(), "upgraded").absolute()
        (self.package / "inner").mkdir(parents=True)
        for folder in self.package, self.package / "inner":
            (folder / "__init__.py").touch()
        self.source = self.package / "inner" / "late.py"
        self.source.write_text("RELEASE = 1")
        self.enterContext(patch.dict(sys.modules))

    def copy(self):
        copied = CopiedModules(modules_in(str(self.package), "upgraded"), self.enterContext(TemporaryFile()))
        self.patch(sys, "meta_path", [copied, *sys.meta_path])

    def install_next_release(self):
        self.source.write_text("RELEASE = 22")
        py_compile.compile(self.source)

    def imported_release(self):
        return import_module("upgraded.inner.late").RELEASE

    def test_withoutBytecode(self):
        """A module that was never compiled is imported as it was."""
        self.copy()
        self.install_next_release()
        self.assertEqual(self.imported_release(), 1)

    def test_withBytecode(self):
        """A compiled module is imported as it was."""
        py_compile.compile(self.source)
        self.copy()
        self.install_next_release()
        self.assertEqual(self.imported_release(), 1)

    def test_outdatedBytecode(self):
        """Bytecode of an earlier source is not used."""
        py_compile.compile(self.source)
        self.source.write_text("RELEASE = 333")
        self.copy()
        self.install_next_release()
        self.assertEqual(self.imported_release(), 333)

    def test_deleted(self):
        """A module is imported although its package has been deleted."""
        self.copy()
        shutil.rmtree(self.package)
        self.assertEqual(self.imported_release(), 1)

    def test_nextStart(self):
        """The import stores bytecode as usual, so that the next start compiles nothing."""
        self.copy()
        self.imported_release()
        self.assertTrue(Path(cache_from_source(self.source)).exists())
