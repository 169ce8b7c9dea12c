After an outage of the servers, agents rejoin and are current within ten seconds plus a spread that grows with the cluster, instead of minutes.
