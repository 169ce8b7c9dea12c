"""The agent's process: its signals and limits, its runner, its child processes and its plugins (layer 2)."""
