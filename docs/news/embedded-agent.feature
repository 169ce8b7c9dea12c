Asyncio tasks can await an embedded agent, and `make_agent(ends_process=True)` ends the application with it.
