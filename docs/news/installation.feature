An agent whose installation has changed says that it needs a restart.
