"""The former name of L{txconsul.methods}. It only keeps a released import working."""
