"""
What the command line does differently on Windows. Other systems never import these modules.

Users notice these differences:

  - The shell of C{lock} and C{watch} is C{cmd.exe}, unless C{SHELL} names another shell.
  - Their program gets Ctrl-Break, and is killed after five seconds. It is killed at once if there is no console, or if
    C{lock} is killed.
  - C{unix://} addresses are refused.
  - While another program has a file open, a command tries for two seconds to replace it.
  - The output is UTF-8 with LF.
"""
