"""Many streams in one connection, by the yamux protocol."""
