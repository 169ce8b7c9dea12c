"""Web applications with an agent that is a process."""
