"""
Reads the umask. C{os.umask} would change it for a moment, in which another thread may create a file.

Source: proc_pid_status(5) of Linux.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from txconsul.system import IS_LINUX


def mode_by_umask() -> int:
    """Return the permissions that the umask leaves of 0777. If the system does not tell it, only the owner gets any."""
    with suppress(OSError):
        if IS_LINUX and (found := re.search(rb"^Umask:\s*([0-7]+)$", Path("/proc/self/status").read_bytes(), re.M)):
            return 0o777 & ~int(found[1], 8)
    with suppress(OSError), TemporaryDirectory() as directory:
        os.mkdir(probe := os.path.join(directory, "probe"), 0o777)
        return os.stat(probe).st_mode & 0o777
    return 0o700
