"""
C{tox -e mutate}: checks that each guard has a test that fails without it.

The check forces each condition that grants, refuses or filters to true and to false, does the same with its operands,
and deletes each call of a function named C{require}, C{check}, C{verify} or C{refuse}. It prints each such mutant for
which no test fails, and then counts by package. A test that does not end is counted apart, as a time-out.

Conditions are chosen by their form: they lead to an exit or to one of those calls, filter a comprehension, give a
Boolean result, or mention a permission. A condition that only guards another assignment or call is not changed.

In C{txconsul/agent/lifecycle}, it also deletes each statement that connects parts: a call whose result is not used,
and an assignment to another object. Most tests with an agent run these, so name the likely ones with C{--tests}.

Without arguments, the check takes the conditions that are new or changed since the last release, but not those that
only moved. The arguments are:

  - C{PATH...} takes these files or folders.
  - C{--declared} takes the code that decides who may do what, as listed in C{scope.py}, within C{PATH}.
  - C{--guards} takes the conditions of that code that are new or changed since the last release.
  - C{--since COMMIT} takes what has changed since that commit, within C{PATH}.
  - C{--tests PATH...} uses only these tests, which is much quicker.
  - C{--seconds N} gives up a mutant after it has passed tests of N CPU seconds.
  - C{--report} prints the stored results, and runs nothing.

Each test first runs without a mutant, to record the values of the conditions. A mutant then gets only the tests in
which its condition had the other value, the nearest and cheapest first. C{[no test]} means that none was found so far.
Tests that start a process or take more than 5 CPU seconds are not used, and code that runs only during an import is not
changed.

Results are stored in C{build/mutate.jsonl}, and the same command resumes. A mutant is tried again if its function
changes, and a survivor also with new or changed tests. Delete the file after you remove tests or change their support
modules.

Mutants switch off the guards against outside addresses. So the check works on a copy, in a network namespace that has
only loopback, and refuses to run without that namespace.
"""
