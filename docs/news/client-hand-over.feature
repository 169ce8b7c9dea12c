A server that is stopped by a signal sends its client agents to the other servers a few at a time, so that their requests hardly pause.
