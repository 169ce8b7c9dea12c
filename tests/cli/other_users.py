"""Whether tests can make files of other users."""

import os
from tempfile import TemporaryFile


def can_give_files_to(user: int, group: int) -> bool:
    """Return whether this process is root, and these IDs exist. A user namespace may have only one."""
    with TemporaryFile() as file:
        try:
            os.fchown(file.fileno(), user, group)
        except OSError:
            return False
    return os.geteuid() == 0
