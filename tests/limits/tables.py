"""Reads which limits exist from the manual, so that a new one cannot be forgotten."""

import re
import subprocess
from pathlib import Path

_ROOT = Path(__file__).parents[2]

#: The limits that have no trial here, each with the Rust test that tries it.
_TESTED_ELSEWHERE = {
    "watch-mib": "subscribers_outlast_writes_that_reset_watches",
    "etcd-keep-history": "a_history_that_must_be_kept_is_named",
    "space-reserve-mib": "a_nearly_full_disk_refuses_puts_and_accepts_deletes",
    "log-max-mib": "a_longer_log_spares_a_snapshot",
    "scan-mib-per-second": "a_faster_scan_is_not_skipped",
    "the newest rows, in up to three parts": "commits_wait_while_the_disk_lags",
    "the latest changes (`--watch-mib`)": "subscribers_outlast_writes_that_reset_watches",
    "three queues between servers": "a_peer_that_reads_nothing_only_fills_its_bounded_queue",
    "unsent events, for each of these ports": "the_largest_value_is_sent_and_leaves_memory_for_other_watches",
    "large values while they are read": "many_readers_of_large_values_take_turns",
    "The log": "entries_kept_for_members_are_compacted_at_the_limit_or_once_unneeded",
    "Disk space": "a_leader_with_a_full_disk_gives_way_and_says_so",
    "Slow links and followers": "a_large_value_on_slow_links_causes_no_election",
    "1,024 stored responses, 8 MiB in total": "a_full_session_refuses_writes_until_responses_are_acknowledged",
    "an hour without use": "a_session_expires_by_log_time_since_its_last_use",
    "Turns": "too_many_keys_become_the_whole_map",
}

#: Each with the reason.
_REFUSES_NOBODY = {
    "cores": "it sets the number of threads",
    "cache-mib": "a full cache drops blocks",
    "the cache (`--cache-mib`)": "a full cache drops blocks",
    "etcd-history-minutes": "it is the age at which history is compacted, whatever any client does",
    "log-mib": "it starts a compaction",
    "snapshot-mib-per-second": "it only slows a snapshot",
    "scan-every": "it is an interval",
    "Sessions": "the section has only a table, whose rows count separately",
    "Late expiry": "it lists delays",
    "Corrections of cluster time": "it describes no limit",
    "Copies that are not recognized": "it lists exceptions to the guarantees",
}


def _found(pattern: str, text: str) -> list[str]:
    if not (matches := re.findall(pattern, text, re.MULTILINE | re.DOTALL)):
        raise SystemExit(f"the manual has no match for {pattern}: adapt {__file__}")
    return matches


def _limits() -> set[str]:
    """The names of settings, the headings of limits.md, and the first cells of its tables of limits."""
    [settings] = _found(r"^## Limits$(.*?)^## ", (_ROOT / "docs/configuration.md").read_text())
    page = (_ROOT / "docs/limits.md").read_text()
    rows = [_found(rf"^\| {title}[^\n]*\n(.*?)\n\n", page)[0] for title in ("Pool", "Limit of a")]
    cells = _found(r"^\| ([^|]+) \|", "\n".join(rows))
    return {*_found(r"^\| `--([a-z-]+)", settings), *_found(r"^##+ ([^\n]+)", page), *cells}


def require_trials(tried: set[str]) -> None:
    limits, excused = _limits(), {*_TESTED_ELSEWHERE, *_REFUSES_NOBODY}
    if missing := limits - tried - excused:
        raise SystemExit(f"add a trial, or an entry in {__file__}, for: {sorted(missing)}")
    if stale := excused - limits:
        raise SystemExit(f"{__file__} lists limits that the manual does not have: {sorted(stale)}")
    search = ["git", "grep", "--untracked", "-hoE", rf"fn ({'|'.join(_TESTED_ELSEWHERE.values())})\(", "--", "*.rs"]
    tests = subprocess.run(search, cwd=_ROOT, capture_output=True, text=True).stdout
    if gone := {name for name in _TESTED_ELSEWHERE.values() if f"fn {name}(" not in tests}:
        raise SystemExit(f"{__file__} names tests that do not exist: {sorted(gone)}")
