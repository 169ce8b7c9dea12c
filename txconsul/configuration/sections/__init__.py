"""The declarations of settings, section by section."""
