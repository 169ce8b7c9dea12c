The doctor reports a data directory that was deleted or replaced under a running agent, and certificates and authorities that are not yet valid.
