"""Uses what the Python client gained in this release: maps and mirrors. RAFTMAP_ENDPOINTS and the like are set."""

from __future__ import annotations

import asyncio

from raftmap import AsyncClient, Cleared, Client

with Client.from_environment() as client:
    drafts = client.map("drafts")
    drafts.put("config/color", "red")
    assert client.get("config/color") is None
    assert "drafts" in client.maps()
    with drafts.mirror("config/") as config:
        revision = drafts.put("config/color", "blue")
        while config.revision < revision:
            config.changed(timeout=60)
        assert [entry.value_text for entry in config.entries()] == ["blue"]


async def clear() -> Cleared:
    async with AsyncClient.from_environment() as client:
        drafts = client.map("drafts")
        async with await drafts.mirror("config/") as config:
            assert config.get("config/color") is not None
        return await drafts.clear()


cleared, had_keys = asyncio.run(clear())
assert had_keys
assert cleared > revision
print("all of it works")
