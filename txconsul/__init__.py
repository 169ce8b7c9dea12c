"""
Consul, built anew in Python on Twisted. This is where its parts are; docs/internals/tour.md has more.

  - The plugin for C{twist} is C{tap}, and the program is C{cli}. Both start an agent, which C{assembly} puts together
    from its core in C{agent} and the C{features}, such as the doctor and Envoy.
  - Gossip: C{swim} detects failures, C{serf} adds tags and events, and C{gossip} runs both over UDP and TCP.
  - Raft: C{raft} is the algorithm. C{raft.runner} runs it, with C{storage} for the disk and C{rpc.raft} for TCP. Its
    log changes the C{state}. C{leader} has the jobs that only the leader does.
  - The WAN: C{agent.joining.wan_join} joins its pool, and C{door.forwarding} sends requests to other datacenters.
  - Transports: C{interfaces} declares what can be swapped, C{transports} has the built-in ones, and C{net} has sockets
    and TLS.
  - The CA: C{leader.mesh.ca} runs it, C{providers} have its keys, and C{connect.ca} makes the certificates.
  - Certificates at an agent: C{agent.cache.leaves} caches those of services. Its own come from C{agent.certificates},
    or with C{-secure} from C{agent.secure}.
  - A request: C{net.http_server} parses it, and C{api.http} turns it into a call. C{door} resolves its token, and
    forwards it by C{rpc} or calls its function in C{api.methods}. That reads the C{state}, or proposes a command.
"""

#: Between releases, the next one with C{.dev0}.
__version__ = "0.18.0.dev0"

#: The date of the last release.
RELEASE_DATE = "2027-01-10T00:00:00Z"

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
