`limits.txn_max_ops` allows up to 1,024 operations in a transaction.
