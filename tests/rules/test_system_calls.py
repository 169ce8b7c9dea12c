"""What differs between Linux and macOS is used only in C{txconsul/system}."""

import ast
import re
from collections.abc import Iterator

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import modules, package

#: Functions and constants that one of the systems lacks, or that mean less there.
NAMES = re.compile(
    r"f(data)?sync|posix_fa\w+|pidfd_\w+|memfd_create|eventfd\w*|timerfd\w*|pipe2|splice|copy_file_range|sched_[gs]et\w+"
    r"|[gs]etxattr|getrandom|prctl|renameat2|epoll|kqueue|[gs]etrlimit|sigtimedwait|sigwaitinfo|waitid|fork"
    r"|O_(DIRECT|TMPFILE|PATH|NOATIME)|F_(FULLFSYNC|NOCACHE|SETSIG|SETPIPE_SZ)|AF_NETLINK|SOCK_(NONBLOCK|CLOEXEC)"
    r"|MSG_(NOSIGNAL|MORE)|SO_(PEERCRED|ACCEPTCONN|RCVBUF|SNDBUF|REUSEPORT)|TCP_(QUICKACK|KEEPIDLE|CORK|USER_TIMEOUT)"
    r"|IP(V6)?_(RECV)?PKTINFO|CLOCK_BOOTTIME"
)
#: The modules of which they are attributes.
STANDARD = {"os", "socket", "select", "fcntl", "resource", "signal", "time"}
MODULES = {"ctypes", "psutil", "resource"}
PATHS = re.compile(r"/(proc|sys)(/\S+)?")

#: What a module may use nevertheless.
EXCEPTIONS = {
    "txconsul.testing.preloaded": {"fork"},  # only on Linux
    "txconsul.cli.windows.api": {"ctypes"},  # only on Windows
    "txconsul.cli.commands.mesh.firewall": {"/proc/net/if_inet6"},  # Linux's firewall
}


def system_calls(source: str) -> Iterator[str]:
    """The names, modules and paths in some code that depend on the system."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(ast.Name(module), name) if module in STANDARD and NAMES.fullmatch(name):
                yield name
            case ast.Import(aliases):
                yield from (alias.name for alias in aliases if alias.name in MODULES)
            case ast.ImportFrom(module, _, 0) if module in MODULES:
                yield module
            case ast.ImportFrom(module, aliases, 0) if module in STANDARD:
                yield from (alias.name for alias in aliases if NAMES.fullmatch(alias.name))
            case ast.Constant(str(text)) if PATHS.fullmatch(text):
                yield text


class SystemCallTests(SynchronousTestCase):
    def test_onlyInSystem(self) -> None:
        """Other packages call C{txconsul.system}, which has the fallbacks."""
        wrong = [
            f"{module} uses {name}"
            for module, path in modules().items()
            if package(module) != "system"
            for name in system_calls(path.read_text())
            if name not in EXCEPTIONS.get(module, ())
        ]
        self.assertEqual(wrong, [], "move the call to txconsul/system, with a fallback for other systems")

    def test_search(self) -> None:
        """Each form is found."""
        source = "import ctypes\nfrom os import pipe2\nfrom resource import x\nos.fdatasync(1)\nopen('/proc/stat')"
        self.assertEqual(set(system_calls(source)), {"ctypes", "pipe2", "resource", "fdatasync", "/proc/stat"})
