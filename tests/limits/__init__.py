"""Tries each limit of the manual on a server with 512 MiB, while a bystander uses each port.

| Files | Job |
|---|---|
| `tables` | which limits exist, and which of them need no trial |
| `turnover` | trials at a quarter of a limit |
| `refusals`, `sizes` | trials at a limit: one that clients share, or one for a single request |
| `memory` | trials with all limits reached at once, and with the largest requests |
| `scans`, `files` | trials of the cost of `SCAN`, and of the commands that read files |
| `stage`, `crowd` | the servers and the bystander of a trial; clients that hold connections, watches and waits |
| `host`, `group`, `clients` | a server, its control group, and connections to it |
"""
