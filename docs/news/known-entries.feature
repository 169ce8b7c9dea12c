A join or a push/pull in a large pool needs less than half of the CPU time if its members are known already.
