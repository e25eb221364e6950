"""The examples of the manual run."""

import re
from pathlib import Path
from typing import Any

import pytest
from servers import Servers

DOCS = Path(__file__).parents[3] / "docs"


@pytest.mark.parametrize("page", ["python.md", "recipes.md"])
def test_the_examples_run(
    page: str, servers: Servers, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("RAFTMAP_ENDPOINTS", ",".join(servers.endpoints))
    monkeypatch.setenv("RAFTMAP_CERTS", str(servers.certs))
    monkeypatch.setenv("RAFTMAP_AS", "app")
    examples = re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    names: dict[str, Any] = {"__name__": __name__}
    for example in examples:
        exec(example, names)
    with names["client"] as client:
        for name in filter(None, client.maps()):
            client.map(name).clear()
    # What they print is in their comments.
    expected = re.findall(r"print\(.*\)  # (.*)", "\n".join(examples))
    assert expected
    printed = iter(capsys.readouterr().out.splitlines())
    assert [line for line in expected if line in printed] == expected
