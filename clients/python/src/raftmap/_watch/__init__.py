"""Watches and mirrors of bytes."""
