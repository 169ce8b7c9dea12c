"""Facts about this process, and looking for the processes of a group."""

import os

import psutil
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX
from txconsul.system.processes import has_running_member, initial_environment, own_memory


class RunningMemberTests(SynchronousTestCase):
    """Whether a process of a group runs."""

    if not IS_LINUX:
        skip = "only Linux lists its processes in /proc"

    def test_emptyProc(self):
        """Where /proc is not mounted, as in a chroot, no process is found."""
        os.makedirs(folder := self.mktemp())
        self.patch(psutil, "PROCFS_PATH", folder)
        self.assertFalse(has_running_member(os.getpgrp()))


class OwnProcessTests(SynchronousTestCase):
    """Facts about this process."""

    if not IS_LINUX:
        skip = "only Linux has PID namespaces"

    def test_otherNamespace(self):
        """In a PID namespace without its own /proc, where the process's ID is another, its facts are still found."""
        variables = initial_environment()
        self.patch(os, "getpid", lambda: 2**22 + 1)  # above the highest ID
        self.assertEqual(initial_environment(), variables)
        self.assertGreater(own_memory()[0], 0)
