`txconsul invite create -new-datacenter` adds a datacenter to a secured cluster, with TLS, the WAN link and all replication; `-replace` and `txconsul operator datacenter forget` handle a lost one.
