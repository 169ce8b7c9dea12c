"""
The core of an agent. Begin with C{lifecycle}, which puts all other folders together. C{delegate.py} declares what a
server agent and a client agent have in common; C{server/delegate.py} and C{client_delegate.py} implement it.

The folders, by their purpose. The first lines of each say more.

  - Starting and stopping: C{lifecycle} starts, reloads and stops the agent. C{listeners} opens its ports, and
    C{protection} checks that the data directory fits the configuration. C{memory} times the collection of garbage.
  - Membership: C{pools} runs gossip, and C{joining} finds other agents.
  - Being a server: C{server} runs Raft and the replicated state. C{snapshots} takes scheduled backups.
  - Reaching servers: C{routing} chooses a server. C{cache} has what the agent answers without one: responses, the
    health of services, and their certificates. C{stored} keeps data on disk for a start without servers.
  - Services: C{local} has this agent's registrations, and C{checks} runs their health checks. C{watches} calls
    users' programs when data changes.
  - The mesh: C{mesh} streams certificates, rules and instances to programs, and C{grpc_services} serves those that
    have no agent. C{ca_rotation} finds out who still lacks a new root.
  - Security: C{tokens} resolves ACL tokens, and C{certificates} has the agent's own certificate. C{secure} and
    C{auto_config} are the two ways in which an agent gets its credentials from the servers.
  - Observation: C{logs}, C{monitoring} and C{introspection} report on this agent.

The doctor, Envoy, external checks and observed calls are in L{txconsul.features}.
"""
