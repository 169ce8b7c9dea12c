"""The resources of each kind of proxy, composed from L{txconsul.xds.builders}."""
