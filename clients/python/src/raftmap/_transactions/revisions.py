"""Which keys have changed during a call. A failed commit does not say so, and an error must blame no other key."""

from .._errors import NotApplied
from .._protocol.transaction_calls import Found, Place


class Revisions:
    """What the reads of one call have found."""

    def __init__(self) -> None:
        self._first: dict[Place, int] = {}
        self.changed: set[Place] = set()

    def note(self, found: Found) -> None:
        for place, entry in found.items():
            revision = entry.revision if entry else 0
            if self._first.setdefault(place, revision) != revision:
                self.changed.add(place)


def gave_up(changed: str, timeout: float, *, attempts: int, has_waited: bool) -> NotApplied:
    """The error of a call whose time is over. `changed` describes what is known to have changed, if anything."""
    if changed:
        reason = f"other writers kept changing {changed}"
    elif has_waited:
        reason = "the call waited behind other calls for the same keys"
    else:
        reason = "the call ran out of time before it could commit"
    return NotApplied(f"{reason}; gave up after {timeout:g} s", attempts=attempts)
