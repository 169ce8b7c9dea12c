For a misspelled permission in a policy, the web UI shows the line and the valid words.
