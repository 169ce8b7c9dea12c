"""
Tests that provoke a trouble, do what the product's text says, and check the effect.

Mark such a test, or its class, with L{follows}. A remedy that no test follows needs a row in C{UNTESTED} of the test
module for its subject: a dictionary from the remedy's function to the reason. C{test_rules.py} checks both.
"""

#: The functions of C{txconsul.remedies} that the imported tests follow.
FOLLOWED = set()


def follows(*remedies):
    """Return a decorator for a test, or a class of tests, that follows the text of these remedies."""
    FOLLOWED.update(remedies)
    return lambda test: test
