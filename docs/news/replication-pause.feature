Replication pauses while the primary datacenter is another cluster than before, until it is restored or `txconsul operator datacenter confirm-primary` accepts it.
