"""The server of `raftmap.testing`."""
