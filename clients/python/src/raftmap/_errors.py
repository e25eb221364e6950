"""How calls fail, as their callers see it."""


class ConfigurationError(ValueError):
    """The client cannot be created: an endpoint, a certificate, a token or a variable is invalid."""


class DecodeError(ValueError):
    """A stored key or value does not have the type of its typed map. You can still overwrite or delete the key."""

    is_removed = False
    """Always false: a `pop` or `popitem` that fails has removed nothing."""

    def __init__(self, message: str = "", *, map: str = "", key: bytes = b"", value: bytes | None = None) -> None:
        super().__init__(message)
        self.map = map
        """The name of the map."""
        self.key = key
        """The key, as it is stored."""
        self.value = value
        """The value, as it is stored; `None` if the key is what cannot be read."""


class ClientClosed(RuntimeError):
    """The client was closed before."""

    def __init__(self) -> None:
        super().__init__("the client is closed")


class RaftmapError(Exception):
    """A call failed. Its class says whether the write may have been applied."""

    maybe_applied = False
    """Whether the write may have been applied."""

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
        self.reason = reason
        """What happened, in words."""
        self.code = code
        """The server's error code, such as `NO_QUORUM`; empty if no server responded."""
        self.field = field
        """With `INVALID` and `TOO_LARGE`: the field of the request. If a server belongs to another cluster, or cannot
        tell: `raftmap-cluster`. Otherwise empty.
        """
        self.limit = limit
        """With `TOO_LARGE` and `OVERLOADED`: what the server allows; otherwise 0."""
        self.server = server
        """The server that reported the error (`host:port`); empty if none did."""
        self.attempts = attempts
        """How many attempts the client made."""
        self.is_final = is_final
        """Whether the same call would fail again in the same way."""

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
    """The write was not applied and will not be, so it can be repeated. Every failed read raises this, too."""


class NotFree(NotApplied):
    """The lock was not free within `wait` seconds."""


class OutcomeUnknown(RaftmapError):
    """The write may have been applied, or may still be. A new call would be a new write, so read first."""

    maybe_applied = True
    """True, because the write may have been applied."""
