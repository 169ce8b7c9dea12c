"""Go's formats, which Consul's clients and files use."""
