"""The command line on a Python that looks like that of Windows."""
