A program that is registered by the Python client can report itself as warning or critical, and can have an HTTP check.
