A secondary datacenter takes over as the primary when all its voters name it in `primary_datacenter`; it keeps the trust domain, and distributes a root of its own before it signs with it.
