Agents start and stop the network of a transport if it provides `IService`.
