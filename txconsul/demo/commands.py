"""C{txconsul demo} and its subcommands."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import combinations

from txconsul.cli.arguments import MANY, Arguments
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.commands.env import emptied_token, shell_quoted
from txconsul.cli.interrupts import Interrupted, interruptible, sleep
from txconsul.cli.tables import table
from txconsul.demo.cluster import VARIABLE, DemoCluster
from txconsul.demo.tour import Tour
from txconsul.language.go.flags import INT, Flag
from txconsul.system.process.lazy_imports import resolve_lazy_imports
from txconsul.testing.supervisor import ClusterError

_READY = """
The demo is ready. Ctrl-C ends it, and deletes {directory}.

Open {url}/ui/ and log in with the token {token}

Try this in another terminal:

    eval "$(txconsul demo env)"
    txconsul members
    txconsul kv get -recurse
    curl $DEMO_WEB{api}
    txconsul demo kill leader
    txconsul operator raft list-peers
    txconsul doctor
    txconsul demo start dc1
    txconsul demo -h"""


@contextmanager
def _new_demo(call: Call, datacenters: int = 2, servers: int = 3, clients: int = 1) -> Iterator[DemoCluster]:
    """Run a demo during the block, which a signal interrupts."""
    # On a busy machine, an agent without CPU time must not count as failed at once.
    settings = {"dns_config": {"use_cache": True}, "gossip_lan": {"suspicion_mult": 10}}
    resolve_lazy_imports()
    try:
        cluster = DemoCluster(
            datacenters=datacenters, servers=servers, clients=clients, configuration=settings, progress=call.print
        )
        with interruptible(), cluster:
            call.print(f"\n{_status(cluster)}")
            yield cluster
    except BrokenPipeError:
        raise
    except (ClusterError, OSError) as error:
        raise Failed(f"Error: {error}") from None


@contextmanager
def _running_demo(call: Call) -> Iterator[DemoCluster]:
    """Find the demo of another terminal, and turn its errors into those of the command."""
    with failing("", ClusterError):
        yield DemoCluster.find(call.environment.get(VARIABLE, ""))


def _programs(targets: list[str], demo: DemoCluster) -> list[str]:
    if not targets:
        raise Failed('Must specify "leader", a datacenter, or a name that "txconsul demo status" shows')
    return list(dict.fromkeys(name for target in targets for name in demo.programs(target)))


def _status(demo: DemoCluster) -> str:
    rows, pids = [("Name", "State", "PID", "HTTP", "DNS port")], demo.supervisor.pids()
    for name in dict.fromkeys([*demo.agents, *sorted(pids)]):
        agent = demo.agents.get(name)
        state = "stopped" if not pids[name] else "leader" if agent and agent.leads else "running"
        url = agent.url if agent else demo.service_url(name) if name in demo.service_ports else "-"
        rows.append((name, state, str(pids[name] or "-"), url, str(agent.ports["dns"]) if agent else "-"))
    cut_links = [pair for pair in combinations(demo.datacenters, 2) if demo.is_cut(*pair)]
    return table(rows) + "".join(f"\nThe link between {one} and {other} is cut" for one, other in cut_links)


@command(
    Flag("datacenters", INT, "Number of datacenters.", default=2),
    Flag("servers", INT, "Number of servers in each datacenter.", default=3),
    Flag("clients", INT, "Number of client agents in each datacenter.", default=1),
    arguments=Arguments(0, too_many="", status=SHOW_HELP),
)
def run(call: Call) -> int:
    """
    Usage: txconsul demo [options]

      Runs secured datacenters on free ports of 127.0.0.1, with a service web that
      calls a service db through the mesh. If uvicorn is installed, there is also a
      service api. Ctrl-C ends all processes, and deletes their files.

      Use the subcommands in another terminal. If several demos run, TXCONSUL_DEMO
      names the directory of one.
    """
    sizes = call.flags["datacenters"], call.flags["servers"], call.flags["clients"]
    with suppress(Interrupted), _new_demo(call, *sizes) as demo:
        url, token = demo.service_agent().url, demo.management_token
        api = "\n    curl $DEMO_API/orders $DEMO_API/admin" if "dc1-api" in demo.service_ports else ""
        call.print(_READY.format(directory=demo.supervisor.directory, url=url, token=token, api=api))
        while demo.supervisor.pids():  # this fails if the supervisor was killed
            sleep(1)
    return 0


@command(arguments=0)
def tour(call: Call) -> None:
    """
    Usage: txconsul demo tour

      Starts a demo of its own, and shows gossip, an election, failover, a cut link
      and an outage of all servers. It prints each command with its output, and
      checks that. The exit status is 1 if a step fails.
    """
    with _new_demo(call) as demo:
        Tour(demo, call.print).run()


@command(arguments=0)
def status(call: Call) -> None:
    """
    Usage: txconsul demo status

      Lists the demo's agents, services and proxies, and the links that are cut.
    """
    with _running_demo(call) as demo:
        call.print(_status(demo))


@command(arguments=1)
def env(call: Call) -> None:
    """
    Usage: txconsul demo env [AGENT]

      Prints the variables with which commands use an agent of the demo, with all
      permissions. The default is the agent of the service web. DEMO_WEB is the
      address of that service. Requests to DEMO_API reach api as those of web.

          $ eval "$(txconsul demo env dc2-client1)"
    """
    with _running_demo(call) as demo:
        name = _programs(call.rest, demo)[0] if call.rest else demo.service_agent().name
        if name not in demo.agents:
            raise Failed(f"{name} is not an agent")
        variables = demo.variables(demo[name]) | emptied_token(call)
        call.print_lines((f"export {key}={shell_quoted(value)}" for key, value in variables.items()), raw=True)


@command(Flag("lines", INT, "Number of lines from the end of each log; 0 for all.", default=20), arguments=MANY)
def logs(call: Call) -> None:
    """
    Usage: txconsul demo logs [options] [NAME...]

      Prints the end of the logs of these processes, or of all. Names are as for
      "txconsul demo kill". To follow an agent's log, use "txconsul monitor".
    """
    if (count := call.flags["lines"]) < 0:
        raise Failed("-lines must not be negative")
    with _running_demo(call) as demo:
        for name in _programs(call.rest, demo) if call.rest else sorted(demo.supervisor.pids()):
            call.print_lines(f"{name}: {line}" for line in demo.supervisor.log(name)[-count:])


@command(arguments=MANY)
def kill(call: Call) -> None:
    """
    Usage: txconsul demo kill NAME...

      Kills processes of the demo, as in a crash. A name is one that "txconsul demo
      status" shows, "leader" for the leader of dc1, or a datacenter for all its
      servers.
    """
    with _running_demo(call) as demo:
        names, pids = _programs(call.rest, demo), demo.supervisor.pids()
        demo.supervisor.kill(*names)
        call.print_lines(f"Killed {name}" if pids[name] else f"{name} was not running" for name in names)


@command(arguments=MANY)
def start(call: Call) -> None:
    """
    Usage: txconsul demo start NAME...

      Starts processes of the demo again, with their data and ports. Names are as
      for "txconsul demo kill". "leader" starts the stopped servers of dc1.
    """
    with _running_demo(call) as demo:
        names = _programs(["dc1" if word == "leader" else word for word in call.rest], demo)
        pids = demo.supervisor.pids()
        for name in names:  # all at once, before waiting for any
            demo.supervisor.start(name)
        for name in names:
            if name in demo.agents:
                demo[name].start()
            call.print(f"{name} was running" if pids[name] else f"Started {name}")


@command(arguments=2)
def cut(call: Call) -> None:
    """
    Usage: txconsul demo cut DATACENTER DATACENTER

      Cuts the link between the servers of two datacenters: their gossip and their
      calls. Connections between services are not cut.
    """
    if len(call.rest) != 2:
        raise Failed("Must specify two datacenters, such as: dc1 dc2")
    with _running_demo(call) as demo:
        demo.cut(*call.rest)
        call.print(f"Cut the link between {' and '.join(call.rest)}")


@command(arguments=0)
def heal(call: Call) -> None:
    """
    Usage: txconsul demo heal

      Repairs all links that "txconsul demo cut" has cut.
    """
    with _running_demo(call) as demo:
        demo.heal()
        call.print("Repaired all links")
