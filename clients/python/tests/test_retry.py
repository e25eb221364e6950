"""Which failure is retried where: the table that all clients share."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from fakes import LOST, SILENT, FakeIo, FakeServer, core, failure

from raftmap import NotApplied, OutcomeUnknown
from raftmap._protocol import calls
from raftmap._protocol.messages import CODES, refused
from raftmap._protocol.retry import NEXT_IN_SCAN, Next
from raftmap._runtime.blocking import run

#: It is a part of the repository, not of the package.
PROTOCOL = Path(__file__).parents[3] / "crates/proto/proto"
if not PROTOCOL.exists():
    pytest.skip("the table is in the repository alone", allow_module_level=True)
TABLE: dict[str, dict[str, Any]] = json.loads((PROTOCOL / "retry.json").read_text())
PUT = calls.put_many([("a", "1")], None)


def test_the_table_has_all_codes() -> None:
    codes = re.search(r"enum Code \{(.*?)\}", (PROTOCOL / "map.proto").read_text(), re.DOTALL)
    assert codes
    assert re.findall(r"([A-Z_]+) = \d+;", codes[1]) == CODES == list(TABLE["failures"])


@pytest.mark.parametrize("code", TABLE["failures"])
def test_a_failure_is_retried_as_the_table_says(code: str) -> None:
    row = TABLE["failures"][code]
    response = failure(code, applied=None)
    assert isinstance(response, dict)
    failed = refused("a:1", {"details": response["error"]})
    found = [failed.next, NEXT_IN_SCAN.get(code, failed.next)]
    expected = [row["next"], row.get("next_in_scan", row["next"])]
    assert found == [Next[name.upper()] for name in expected]
    assert failed.maybe_applied is row.get("maybe_applied", True)


@pytest.mark.parametrize("case", TABLE["no_response"])
def test_a_request_without_a_response_is_retried_as_the_table_says(case: str) -> None:
    row = TABLE["no_response"][case]
    assert row["next"] == "elsewhere"
    failing: Any = {"not_sent": None, "connection_lost": FakeServer(Put=LOST), "timed_out": FakeServer(Put=SILENT)}[
        case
    ]
    working = FakeServer(Put={"revision": "5"})

    def ask(**servers: Any) -> Any:
        io = FakeIo({f"{name}:1": server for name, server in servers.items() if server})
        client = core(io, ",".join(f"{name}:1" for name in servers))
        client._cluster._current = client._cluster.servers()[0]
        return run(client.call(PUT, None))

    assert ask(a=failing, b=working) == 5
    with pytest.raises(OutcomeUnknown if row["maybe_applied"] else NotApplied):
        ask(a=failing)
