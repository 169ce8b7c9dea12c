"""The first change of docs/contributing.md works."""

import re
import sys
from types import ModuleType
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT
from txconsul.cli.command_table import COMMANDS, CommandRow


class FirstChangeTests(SynchronousTestCase):
    def test_passes(self) -> None:
        """With the page's command and its row, the page's test passes."""
        page = (ROOT / "docs/contributing.md").read_text("utf-8")
        test, command, row = re.findall(r"```(?:python|text)\n(.*?)```", page, re.S)[:3]
        module, test_module = ModuleType("txconsul.cli.commands.leader"), ModuleType("test_leader")
        exec(command, vars(module))
        exec(test, vars(test_module))
        if sys.modules.setdefault(module.__name__, module) is module:
            self.addCleanup(sys.modules.pop, module.__name__)
        with patch.dict(COMMANDS, eval(f"{{{row}}}", {"CommandRow": CommandRow})):
            test_module.LeaderTests().test_address()
