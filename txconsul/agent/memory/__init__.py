"""When the agent's process collects garbage, and returns memory to the system."""
