"""
The advice whose steps change data, membership, a token, a key, or a setting that must agree among agents.

Each public function of a module here, except L{txconsul.remedies.wording}, is one remedy. It gets the facts that
matter, and returns only the steps that apply. Findings, errors and commands take their text from it. A remedy with more
than four steps stands in the manual: its text names the section, and the harm of a short cut.

A test in C{tests/remedies} follows each remedy, or a list there says why none does.
"""
