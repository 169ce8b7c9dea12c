A Twisted application can run an agent in its own process: `txconsul.make_agent(configuration)` returns an `IService`.
