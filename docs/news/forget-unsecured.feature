`operator datacenter forget -unsecured` gives up a lost datacenter of a cluster that is not secured.
