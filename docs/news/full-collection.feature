A client agent frees the reference cycles of plugins and libraries when it has grown, and `txconsul debug -collect-garbage` names them at any agent.
