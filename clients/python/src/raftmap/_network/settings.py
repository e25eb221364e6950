"""How a client reaches its cluster."""

from dataclasses import dataclass, field
from functools import cached_property

from . import isolation
from .credentials import Credentials
from .endpoints import Endpoint
from .home import Home


@dataclass(frozen=True)
class Settings:
    endpoints: list[Endpoint]
    credentials: Credentials
    timeout: float
    attempt_timeout: float
    discover: bool
    #: Those that were active when the client was created.
    isolations: list[isolation.Isolation] = field(default_factory=isolation.active.copy)

    @cached_property
    def home(self) -> Home:
        """Each `Core` of a client gets its settings, so all stay with the same cluster."""
        return Home([str(endpoint) for endpoint in self.endpoints])
