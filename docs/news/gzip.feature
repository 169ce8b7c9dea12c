Compressed responses and snapshots take less CPU time. The libraries isal and fastcrc are now required.
