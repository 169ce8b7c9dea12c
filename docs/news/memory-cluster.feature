`MemoryCluster.start` waits until the datacenters have joined, and `agent.host_network` lets your own client reach a secured agent.
