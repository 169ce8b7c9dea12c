An `EndpointTransport` with `changes_bytes = False` talks to `direct`, so a cluster can switch it on agent by agent.
