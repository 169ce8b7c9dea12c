An overloaded agent keeps its throughput: it drops requests whose clients have gone, and bounds pending writes, long reads and DNS queries.
