The agent and `txconsul.testing` no longer need the calls of Linux, and use `F_FULLFSYNC` on macOS; they have not been run on a Mac.
