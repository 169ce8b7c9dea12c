"""
The host, the process (C{process}), and when work runs on the reactor (C{scheduling}).

The other modules have what differs between operating systems. Each function does the best that the present system can,
so its callers need not ask which one that is. tests/rules/test_system_calls.py keeps such calls out of other packages.
"""

import select
import sys

#: False also on a Python from which Linux's calls are removed: that is how tests reach the code for other systems.
IS_LINUX = sys.platform == "linux" and hasattr(select, "epoll")
