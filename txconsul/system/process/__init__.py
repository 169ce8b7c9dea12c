"""The agent's process: its signals and limits, its runner, its children, its imports and its plugins."""
