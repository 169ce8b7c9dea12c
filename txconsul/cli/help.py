"""
The text that C{-h} shows: a command's description, its flags wrapped at 72 columns, its subcommands.

The descriptions of groups of commands are here, those of commands are the docstrings of their functions.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.language.go.flags import Flag, unquote_usage
lazy from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS

_COLUMNS = 72
_INDENT = 5

Row = tuple[str, str]


def program_help(rows: Iterable[Row]) -> str:
    """
    The list of commands.

    @param rows: names and synopses.
    """
    lines = ["Usage: txconsul [--version] [--help] <command> [<args>]", "", "Available commands are:"]
    return "\n".join([*lines, *_align_rows(rows), "", ""])


def command_help(text: str, flags: Iterable[Flag], subcommands: Iterable[Row]) -> str:
    """The help of a command, with a newline at its end."""
    parts = [text.strip()]
    flags = sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name)
    if flags:
        http_flag_names = {flag.name for flag in CLIENT_FLAGS + SERVER_FLAGS}
        sections = (
            ("HTTP API Options", [flag for flag in flags if flag.name in http_flag_names]),
            ("Command Options", [flag for flag in flags if flag.name not in http_flag_names]),
        )
        for title, section_flags in sections:
            if section_flags:
                parts += [title, *(_flag_help(flag) for flag in section_flags)]
    rows = list(subcommands)
    if rows:
        parts.append("\n".join(["Subcommands:", *_align_rows(rows)]))
    return "\n\n".join(parts) + "\n"


def group_help(name: str, subcommands: Iterable[Row]) -> str:
    """The help of a group of commands, with a newline at its end."""
    usage = f"Usage: txconsul {name} <subcommand> [options] [args]\n"
    return command_help(usage + GROUP_HELP[name], (), subcommands)


def _align_rows(rows: Iterable[Row]) -> list[str]:
    rows = sorted(rows)
    width = max((len(name) for name, _ in rows), default=0)
    return [f"    {name.ljust(width)}    {synopsis}" for name, synopsis in rows]


def _flag_help(flag: Flag) -> str:
    word, usage = unquote_usage(flag)
    head = f"  -{flag.name}" + (f"=<{word}>" if word else "")
    return "\n".join([head, *(" " * _INDENT + line for line in _wrap(usage))])


def _wrap(text: str) -> list[str]:
    """Break a string into lines."""
    lines = [""]
    for word in text.split():
        if lines[-1] and len(lines[-1]) + 1 + len(word) > _COLUMNS - _INDENT:
            lines.append("")
        lines[-1] += f" {word}" if lines[-1] else word
    return lines


#: The description of each group.
GROUP_HELP = {
    "acl": """
  Manages access control: tokens, their policies and roles, and the auth methods
  that give tokens to users who log in.

      $ txconsul acl bootstrap
      $ txconsul acl policy create -name=shop -rules=@shop.hcl
      $ txconsul acl token create -description=shop -policy-name=shop
""",
    "acl auth-method": """
  An auth method checks a credential of another system, such as a JWT, and gives
  a token for it.

      $ txconsul acl auth-method create -name=ci -type=jwt -config=@ci.json
""",
    "acl binding-rule": """
  A binding rule says which roles, policies or identities the tokens of an auth
  method get.

      $ txconsul acl binding-rule create -method=ci -bind-name=cart
""",
    "acl policy": """
  A policy is a named set of rules. Tokens and roles link to policies.

      $ txconsul acl policy create -name=shop -rules=@shop.hcl
""",
    "acl role": """
  A role is a named set of policies and identities. Tokens link to roles.

      $ txconsul acl role create -name=shops -policy-name=shop
""",
    "acl templated-policy": """
  Each cluster has the same templates for policies.

      $ txconsul acl templated-policy list
      $ txconsul acl templated-policy preview -name=builtin/dns
""",
    "acl token": """
  A token is sent with a request, and gives it the rights of the token's
  policies and roles.

      $ txconsul acl token create -description=shop -policy-name=shop
""",
    "catalog": """
  Lists what the catalog has: datacenters, nodes, services.

      $ txconsul catalog datacenters
      $ txconsul catalog nodes -service=web
      $ txconsul catalog services -tags
""",
    "config": """
  Manages configuration entries: settings of services and of the mesh for the
  whole cluster.

      $ txconsul config write web.hcl
      $ txconsul config read -kind=service-defaults -name=web
      $ txconsul config list -kind=service-defaults
      $ txconsul config delete -kind=service-defaults -name=web
""",
    "connect": """
  Manages the service mesh, and runs its proxies.

      $ txconsul connect ca get-config
      $ txconsul connect envoy -sidecar-for web
""",
    "connect ca": """
  Configures the CA that signs the mesh's certificates, and replaces its key.

      $ txconsul connect ca get-config > ca.json
      $ txconsul connect ca set-config -config-file=ca.json
      $ txconsul connect ca replace-key -distrust
""",
    "intention": """
  Manages intentions: which services may connect to each other in the mesh.

      $ txconsul intention create web db
      $ txconsul intention check web db
      $ txconsul intention match db

  Rules for paths, methods and headers are written with "txconsul config write",
  in the service-intentions entry of the destination.
""",
    "invite": """
  An invitation is all that a new agent needs to join a cluster that was started
  with -secure.

      $ txconsul invite create -server -output invitation
""",
    "kv": """
  Reads and writes the key-value store.

  Write the value "20" to the key "shop/limits/cart" and read it again:

      $ txconsul kv put shop/limits/cart 20
      $ txconsul kv get shop/limits/cart

  Show also the key's flags and indexes; show all keys with a prefix:

      $ txconsul kv get -detailed shop/limits/cart
      $ txconsul kv get -recurse shop/

  Delete the key:

      $ txconsul kv delete shop/limits/cart
""",
    "migrate": """
  Helps to move a cluster from Consul to txconsul, or back.

      $ txconsul migrate copy /var/lib/consul /var/lib/txconsul
""",
    "operator": """
  Manages the servers. Some of these commands can cost the cluster its majority,
  and then no write succeeds: read a command's help first.
""",
    "operator autopilot": """
  Shows the health of the servers, and configures how the leader adds and
  removes them.

      $ txconsul operator autopilot state
      $ txconsul operator autopilot set-config -min-quorum=3
""",
    "operator datacenter": """
  The primary datacenter has the ACLs, the configuration entries and the root
  certificate of a federation. These commands help when it is lost or replaced.
""",
    "operator feature": """
  Lists and sets the feature gates of Consul 2.1, for the whole datacenter.

      $ txconsul operator feature list
""",
    "operator raft": """
  Shows and changes which servers replicate the state.

      $ txconsul operator raft list-peers
      $ txconsul operator raft transfer-leader
""",
    "operator usage": """
  Counts what is registered.

      $ txconsul operator usage instances
""",
    "peering": """
  Connects clusters, so that one can use services of the other. One cluster
  makes a token, and the other one connects with it:

      $ txconsul peering generate-token -name=east
      $ txconsul peering establish -name=west -peering-token=TOKEN

  "txconsul services export" says which services a peer may use.
""",
    "services": """
  Registers services with an agent, and exports them to peered clusters.

      $ txconsul services register -name=web -port=8080 -tag=v1
      $ txconsul services register web.hcl
      $ txconsul services deregister -id=web

  "txconsul catalog services" lists services.
""",
    "snapshot": """
  A snapshot has the servers' whole state at one moment: keys, sessions,
  catalog, prepared queries, tokens and policies.

  Where ACLs are enabled the token needs management rights.

      $ txconsul snapshot save monday.snap
      $ txconsul snapshot inspect monday.snap
      $ txconsul snapshot decode monday.snap
      $ txconsul snapshot restore monday.snap
""",
    "tls": """
  Makes certificates for the TLS between agents, on this machine: first a
  CA, then a certificate for each server, for client agents, and for
  users of the HTTPS API.

      $ txconsul tls ca create
      $ txconsul tls cert create -server -dc=dc1
      $ txconsul tls cert create -client -dc=dc1
""",
    "tls ca": """
  Makes the CA that signs the agents' certificates.

      $ txconsul tls ca create
""",
    "tls cert": """
  Makes certificates that the CA of "txconsul tls ca create" signs.

      $ txconsul tls cert create -server
""",
    "troubleshoot": """
  Asks the admin interface of a running Envoy why it does not reach an upstream.

      $ txconsul troubleshoot upstreams
      $ txconsul troubleshoot proxy -upstream-envoy-id db
""",
}
