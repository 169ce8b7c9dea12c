"""The agent's log: its format, and the file, syslog and streams that get it."""
