"""How calls fail, as their callers see it."""


class ConfigurationError(ValueError):
    """The client cannot be created: an endpoint, a certificate, a token or a variable is invalid."""


class DecodeError(ValueError):
    """A stored key or value does not have the type of its typed map."""

    def __init__(
        self,
        message: str = "",
        *,
        map: str = "",
        key: bytes = b"",
        value: bytes | None = None,
        is_removed: bool = False,
    ) -> None:
        super().__init__(message)
        #: The name of the map.
        self.map = map
        #: The key, as it is stored.
        self.key = key
        #: The value, as it is stored; `None` if the key is what cannot be read.
        self.value = value
        #: Whether the call has removed the key.
        self.is_removed = is_removed


class ClientClosed(RuntimeError):
    """The client was closed before."""

    def __init__(self) -> None:
        super().__init__("the client is closed")


class RaftmapError(Exception):
    """A call failed. Its class says whether the write may have been applied."""

    #: Whether the write may have been applied.
    maybe_applied = False

    def __init__(
        self,
        reason: str = "",
        *,
        code: str = "",
        field: str = "",
        limit: int = 0,
        server: str = "",
        attempts: int = 0,
        is_final: bool = False,
    ) -> None:
        # The reason alone: an exception is copied and pickled by its arguments and its attributes.
        super().__init__(reason)
        #: What happened, in words.
        self.reason = reason
        #: The server's code, a name of `Failure.Code` in `map.proto`; empty if no server responded.
        self.code = code
        #: With `INVALID` and `TOO_LARGE`: the field of the request; otherwise empty.
        self.field = field
        #: With `TOO_LARGE` and `OVERLOADED`: what the server allows; otherwise 0.
        self.limit = limit
        #: The server that reported the error (`host:port`); empty if none did.
        self.server = server
        #: How many attempts the client made.
        self.attempts = attempts
        #: Whether the same call would fail again in the same way.
        self.is_final = is_final

    def __str__(self) -> str:
        facts = [
            self.code,
            self.field and f"field {self.field}",
            self.limit and f"limit {self.limit}",
            self.server and f"server {self.server}",
            self.attempts > 1 and f"{self.attempts} attempts",
        ]
        known = ", ".join(str(fact) for fact in facts if fact)
        return f"{self.reason} ({known})" if known else self.reason


class NotApplied(RaftmapError):
    """The write was not applied and will not be, so it can be repeated. Every failed read is this, too."""


class NotFree(NotApplied):
    """Somebody else held the lock for as long as the call was to wait for it."""


class OutcomeUnknown(RaftmapError):
    """The write may have been applied, or may still be. A new call would be a new write, so read first."""

    maybe_applied = True
