"""How requests reach the agents: their queue, the choice of an agent, and the connections to it."""
