"""Consul, built anew in Python on Twisted."""

#: Between releases, the next one with C{.dev0}.
__version__ = "0.7.0.dev0"

#: The date of the last release.
RELEASE_DATE = "2026-12-31T00:00:00Z"

#: The release of Consul whose clients, tools and bytes this program works with.
CONSUL_VERSION = "1.21.4"

TYPE_CHECKING = False  # importing typing would slow down every command
if TYPE_CHECKING:
    from txconsul.embedding import make_agent as make_agent
else:

    def __getattr__(name):
        """Import C{make_agent} only for the programs that use it."""
        if name != "make_agent":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        return import_module("txconsul.embedding").make_agent
