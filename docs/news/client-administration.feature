The Python client has methods for ACLs, config entries, intentions and snapshots.
