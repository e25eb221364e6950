"""What all calls of a client share: retries, sessions and queues."""
