"""The plugin for pytest, in runs of pytest."""
