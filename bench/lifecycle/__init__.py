"""The parts of `bench/life`."""
