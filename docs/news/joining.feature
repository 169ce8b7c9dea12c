The doctor names clusters that share a datacenter's name, and says how to move back a client agent that has followed another cluster.
