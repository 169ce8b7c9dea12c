"""Looking for the processes of a group."""

from __future__ import annotations

import os

import psutil
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX
from txconsul.system.processes import has_running_member


class RunningMemberTests(SynchronousTestCase):
    """Whether a process of a group runs."""

    if not IS_LINUX:
        skip = "only Linux lists its processes in /proc"

    def test_emptyProc(self):
        """Where /proc is not mounted, as in a chroot, no process is found."""
        os.makedirs(folder := self.mktemp())
        self.patch(psutil, "PROCFS_PATH", folder)
        self.assertFalse(has_running_member(os.getpgrp()))
