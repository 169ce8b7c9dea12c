The Python client takes a list of agents, and goes on with the next one when one fails.
