"""The servers, the connections to them, and single requests."""
