Servers subscribe to the watched services of other datacenters, so that only the changed instances cross the WAN.
