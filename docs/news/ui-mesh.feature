The web UI draws topology and routing as graphs, and has an editor for config entries, which `/v1/txconsul/config/validate` checks before they are written.
