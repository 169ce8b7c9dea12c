"""
The table of commands.

A row names the function that runs the command, C{.module:function} of this package. The module is imported when the
command runs, so that no command pays for another's imports. A row without a function is a group of subcommands; its
help stands in L{txconsul.cli.help}.
"""

from __future__ import annotations

from typing import NamedTuple

#: What a command returns to have its help written to standard error; no exit status of a process.
SHOW_HELP = -1


class Command(NamedTuple):
    """
    @ivar synopsis: one line for the list of commands.
    @ivar target: where its L{txconsul.cli.command_call.CommandFunction} is; empty for a group.
    @ivar on_windows: whether it runs on Windows.
    """

    synopsis: str
    target: str = ""
    on_windows: bool = True


COMMANDS: dict[tuple[str, ...], Command] = {
    ("acl",): Command("Manage tokens, policies, roles and auth methods"),
    ("acl", "auth-method"): Command("Manage auth methods: how users log in"),
    ("acl", "auth-method", "create"): Command("Create an auth method", ".commands.acl.auth_method:create"),
    ("acl", "auth-method", "delete"): Command("Delete an auth method", ".commands.acl.auth_method:delete"),
    ("acl", "auth-method", "list"): Command("List the auth methods", ".commands.acl.auth_method:list_"),
    ("acl", "auth-method", "read"): Command("Show an auth method", ".commands.acl.auth_method:read"),
    ("acl", "auth-method", "update"): Command("Change an auth method", ".commands.acl.auth_method:update"),
    ("acl", "binding-rule"): Command("Manage binding rules: what a login is allowed to do"),
    ("acl", "binding-rule", "create"): Command("Create a binding rule", ".commands.acl.binding_rule:create"),
    ("acl", "binding-rule", "delete"): Command("Delete a binding rule", ".commands.acl.binding_rule:delete"),
    ("acl", "binding-rule", "list"): Command("List the binding rules", ".commands.acl.binding_rule:list_"),
    ("acl", "binding-rule", "read"): Command("Show a binding rule", ".commands.acl.binding_rule:read"),
    ("acl", "binding-rule", "update"): Command("Change a binding rule", ".commands.acl.binding_rule:update"),
    ("acl", "bootstrap"): Command("Create the first token", ".commands.acl.bootstrap:bootstrap"),
    ("acl", "policy"): Command("Manage policies: named sets of rules"),
    ("acl", "policy", "create"): Command("Create a policy", ".commands.acl.policy:create"),
    ("acl", "policy", "delete"): Command("Delete a policy", ".commands.acl.policy:delete"),
    ("acl", "policy", "list"): Command("List the policies", ".commands.acl.policy:list_"),
    ("acl", "policy", "read"): Command("Show a policy", ".commands.acl.policy:read"),
    ("acl", "policy", "update"): Command("Change a policy", ".commands.acl.policy:update"),
    ("acl", "role"): Command("Manage roles: named sets of policies and identities"),
    ("acl", "role", "create"): Command("Create a role", ".commands.acl.role:create"),
    ("acl", "role", "delete"): Command("Delete a role", ".commands.acl.role:delete"),
    ("acl", "role", "list"): Command("List the roles", ".commands.acl.role:list_"),
    ("acl", "role", "read"): Command("Show a role", ".commands.acl.role:read"),
    ("acl", "role", "update"): Command("Change a role", ".commands.acl.role:update"),
    ("acl", "set-agent-token"): Command(
        "Set a token that the agent itself uses", ".commands.acl.bootstrap:set_agent_token"
    ),
    ("acl", "templated-policy"): Command("Show the templates for policies"),
    ("acl", "templated-policy", "list"): Command("List the templates", ".commands.acl.templated_policy:list_"),
    ("acl", "templated-policy", "preview"): Command(
        "Show the policy that a template gives", ".commands.acl.templated_policy:preview"
    ),
    ("acl", "templated-policy", "read"): Command("Show a template", ".commands.acl.templated_policy:read"),
    ("acl", "token"): Command("Manage tokens"),
    ("acl", "token", "clone"): Command("Copy a token", ".commands.acl.token:clone"),
    ("acl", "token", "create"): Command("Create a token", ".commands.acl.token:create"),
    ("acl", "token", "delete"): Command("Delete a token", ".commands.acl.token:delete"),
    ("acl", "token", "list"): Command("List the tokens", ".commands.acl.token:list_"),
    ("acl", "token", "read"): Command("Show a token", ".commands.acl.token:read"),
    ("acl", "token", "update"): Command("Change a token", ".commands.acl.token:update"),
    ("agent",): Command("Run an agent", ".commands.agent:run", on_windows=False),
    ("catalog",): Command("List datacenters, nodes and services"),
    ("catalog", "datacenters"): Command("List the datacenters", ".commands.catalog:datacenters"),
    ("catalog", "nodes"): Command("List the nodes of a datacenter", ".commands.catalog:nodes"),
    ("catalog", "services"): Command("List the services of a datacenter", ".commands.catalog:services"),
    ("config",): Command("Manage configuration entries"),
    ("config", "delete"): Command("Delete a configuration entry", ".commands.mesh.config:delete"),
    ("config", "list"): Command("List the configuration entries of a kind", ".commands.mesh.config:list_"),
    ("config", "read"): Command("Show a configuration entry", ".commands.mesh.config:read"),
    ("config", "write"): Command("Write a configuration entry", ".commands.mesh.config:write"),
    ("connect",): Command("Manage the service mesh and run its proxies"),
    ("connect", "ca"): Command("Configure the mesh's certificate authority"),
    ("connect", "ca", "get-config"): Command("Show the authority's configuration", ".commands.mesh.ca:get_config"),
    ("connect", "ca", "set-config"): Command("Change the authority's configuration", ".commands.mesh.ca:set_config"),
    ("connect", "envoy"): Command("Run Envoy as a service's proxy or as a gateway", ".commands.mesh.envoy:run"),
    ("connect", "envoy", "pipe-bootstrap"): Command(
        "Pass a bootstrap configuration through a named pipe", ".commands.mesh.pipe_bootstrap:run", on_windows=False
    ),
    ("connect", "expose"): Command("Expose a service through an ingress gateway", ".commands.mesh.expose:run"),
    ("connect", "proxy"): Command("Run the built-in proxy for a service", ".commands.mesh.proxy:run", on_windows=False),
    ("connect", "redirect-traffic"): Command(
        "Send all connections through a transparent proxy", ".commands.mesh.redirect_traffic:run"
    ),
    ("debug",): Command("Record an agent's state, log and metrics into an archive", ".commands.debug:run"),
    ("event",): Command("Send a user event to all agents of a datacenter", ".commands.event:run"),
    ("exec",): Command("Run a command on many nodes", ".commands.exec:run"),
    ("force-leave",): Command("Mark a failed node as left", ".commands.members:force_leave"),
    ("info",): Command("Show an agent's counters and states", ".commands.agent_control:info"),
    ("intention",): Command("Manage intentions: which services may connect"),
    ("intention", "check"): Command(
        "Check whether one service may connect to another", ".commands.mesh.intention:check"
    ),
    ("intention", "create"): Command(
        "Allow or deny connections between two services", ".commands.mesh.intention:create"
    ),
    ("intention", "delete"): Command("Delete an intention", ".commands.mesh.intention:delete"),
    ("intention", "get"): Command("Show an intention", ".commands.mesh.intention:get"),
    ("intention", "list"): Command("List all intentions", ".commands.mesh.intention:list_"),
    ("intention", "match"): Command("List the intentions that apply to a service", ".commands.mesh.intention:match"),
    ("join",): Command("Join the agent to a cluster", ".commands.members:join"),
    ("keygen",): Command("Make a key for gossip encryption", ".commands.keygen:run"),
    ("keyring",): Command("Change or list the keys of gossip encryption", ".commands.keyring:run"),
    ("kv",): Command("Read and write the key-value store"),
    ("kv", "delete"): Command("Delete a key, or all keys with a prefix", ".commands.kv.keys:delete"),
    ("kv", "export"): Command("Write keys and values as JSON", ".commands.kv.keys:export"),
    ("kv", "get"): Command("Read a key, or list keys with a prefix", ".commands.kv.keys:get"),
    ("kv", "import"): Command("Write the keys of a JSON export", ".commands.kv.import_export:run"),
    ("kv", "put"): Command("Write a key", ".commands.kv.keys:put"),
    ("leave",): Command("Make the agent leave the cluster and stop", ".commands.agent_control:leave"),
    ("lock",): Command("Run a program while holding a lock", ".commands.lock:run"),
    ("login",): Command("Get a token from an auth method", ".commands.login:login"),
    ("logout",): Command("Delete the token of a login", ".commands.login:logout"),
    ("maint",): Command("Switch maintenance mode of a node or service", ".commands.agent_control:maint"),
    ("members",): Command("List the members of the cluster", ".commands.members:members"),
    ("monitor",): Command("Show an agent's log as it is written", ".commands.agent_control:monitor"),
    ("operator",): Command("Manage the servers"),
    ("operator", "autopilot"): Command("Show the servers' health, and configure autopilot"),
    ("operator", "autopilot", "get-config"): Command(
        "Show autopilot's settings", ".commands.operator.autopilot:get_config"
    ),
    ("operator", "autopilot", "set-config"): Command(
        "Change autopilot's settings", ".commands.operator.autopilot:set_config"
    ),
    ("operator", "autopilot", "state"): Command("Show the health of each server", ".commands.operator.autopilot:state"),
    ("operator", "doctor"): Command("Find the cause of trouble in a datacenter", ".commands.operator.doctor:run"),
    ("operator", "raft"): Command("Show and change the Raft configuration"),
    ("operator", "raft", "list-peers"): Command("List the servers", ".commands.operator.raft:list_peers"),
    ("operator", "raft", "recover"): Command(
        "Recover after most servers are lost", ".commands.operator.raft:recover", on_windows=False
    ),
    ("operator", "raft", "remove-peer"): Command("Remove a server", ".commands.operator.raft:remove_peer"),
    ("operator", "raft", "transfer-leader"): Command(
        "Transfer the leadership", ".commands.operator.raft:transfer_leader"
    ),
    ("operator", "usage"): Command("Count what is registered"),
    ("operator", "usage", "instances"): Command(
        "Count services and their instances", ".commands.operator.usage:instances"
    ),
    ("peering",): Command("Connect clusters with each other"),
    ("peering", "delete"): Command("Delete a peering", ".commands.peering:delete"),
    ("peering", "establish"): Command("Connect to another cluster with its token", ".commands.peering:establish"),
    ("peering", "exported-services"): Command(
        "List the services exported to a peer", ".commands.peering:exported_services"
    ),
    ("peering", "generate-token"): Command("Make a token for another cluster", ".commands.peering:generate_token"),
    ("peering", "list"): Command("List the peerings", ".commands.peering:list_"),
    ("peering", "read"): Command("Show a peering", ".commands.peering:read"),
    ("plugins",): Command("List the installed plugins", ".commands.plugins:run", on_windows=False),
    ("reload",): Command("Make the agent read its configuration again", ".commands.agent_control:reload"),
    ("rtt",): Command("Estimate the round trip time between two nodes", ".commands.rtt:run"),
    ("services",): Command("Register and export services"),
    ("services", "deregister"): Command("Deregister services from an agent", ".commands.services:deregister"),
    ("services", "export"): Command("Export a service to peered clusters", ".commands.exported_services:export"),
    ("services", "exported-services"): Command("List the exported services", ".commands.exported_services:list_"),
    ("services", "register"): Command("Register services with an agent", ".commands.services:register"),
    ("snapshot",): Command("Save, restore and inspect the servers' state"),
    ("snapshot", "decode"): Command("Show a snapshot's records as JSON", ".commands.snapshot.decode:run"),
    ("snapshot", "inspect"): Command("Count a snapshot's records and bytes", ".commands.snapshot.inspect:run"),
    ("snapshot", "restore"): Command(
        "Replace the servers' state with a snapshot", ".commands.snapshot.save_restore:restore"
    ),
    ("snapshot", "save"): Command("Write a snapshot of the state to a file", ".commands.snapshot.save_restore:save"),
    ("tls",): Command("Make certificates for agents"),
    ("tls", "ca"): Command("Make a certificate authority"),
    ("tls", "ca", "create"): Command("Create a certificate authority for agents", ".commands.tls.create:create_ca"),
    ("tls", "cert"): Command("Make certificates"),
    ("tls", "cert", "create"): Command("Create a certificate for an agent", ".commands.tls.create:create_certificate"),
    ("top",): Command("Show which requests and clients keep an agent busy", ".commands.top:run"),
    ("troubleshoot",): Command("Find out why connections fail"),
    ("troubleshoot", "ports"): Command("Show which ports of a host are open", ".commands.troubleshoot.ports:run"),
    ("troubleshoot", "proxy"): Command("Check one upstream of an Envoy", ".commands.troubleshoot.envoy:proxy"),
    ("troubleshoot", "upstreams"): Command("List the upstreams of an Envoy", ".commands.troubleshoot.envoy:upstreams"),
    ("validate",): Command("Check configuration files", ".commands.validate:run", on_windows=False),
    ("version",): Command("Show the version", ".commands.version:run"),
    ("watch",): Command("Run a program on each change of some data", ".commands.watch:run"),
}
