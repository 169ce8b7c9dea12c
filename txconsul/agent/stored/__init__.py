"""What a client agent stores in its data directory, so that its services work after a restart without servers."""
