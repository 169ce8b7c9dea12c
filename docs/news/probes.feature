The doctor tries a write, a read, a signature and each other datacenter, names servers whose disks hang, and has a metric and an alert for each of these probes.
