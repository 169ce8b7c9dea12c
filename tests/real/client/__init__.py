"""The Python client with an agent that is a process."""
