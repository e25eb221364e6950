"""Sockets, time and waiting, for threads and for event loops."""
