"""The queue of the examples."""

import runpy
from pathlib import Path
from unittest.mock import patch

import pytest
from servers import PATIENCE, Servers

from raftmap import Client

#: It is a part of the repository, not of the package.
PROGRAM = Path(__file__).parents[3] / "examples/python/jobs.py"


@pytest.mark.skipif(not PROGRAM.exists(), reason="the example is in the repository alone")
def test_consumers_get_each_job_once_and_rarely_compete(servers: Servers) -> None:
    jobs = 300
    measure = runpy.run_path(str(PROGRAM))["measure"]
    with (
        Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client,
        patch.object(client, "transact", wraps=client.transact) as transact,
    ):
        # It fails unless each job is received once.
        measure(client, 16, jobs)
    # A push makes two transactions. Consumers that all want the first job need about eight claims for each.
    claims = len(transact.call_args_list) - 2 * jobs
    assert jobs <= claims < 3 * jobs
