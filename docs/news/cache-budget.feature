All caches of an agent share one limit, `cache.max_bytes`, and have the metrics `cache.bytes`, `cache.hits` and `cache.evictions`; 0 switches them off.
