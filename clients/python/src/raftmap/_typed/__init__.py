"""Typed maps, also within transactions, and their watches and mirrors."""
