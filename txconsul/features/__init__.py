"""The extras of an agent. Its core imports nothing from here; see L{txconsul.assembly.features}."""
