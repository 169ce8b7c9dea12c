"""The command line: its commands, and the built-in proxy."""
