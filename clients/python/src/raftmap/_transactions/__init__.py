"""Updates and transactions, which run a function again until its writes are committed."""
