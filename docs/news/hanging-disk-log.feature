An agent logs once that its disk hangs.
