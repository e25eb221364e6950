"""Job libraries on a bad day. `day.py` has its phases, and `libraries.py` describes the program of each library."""


class Failure(Exception):
    """The day has gone wrong."""
