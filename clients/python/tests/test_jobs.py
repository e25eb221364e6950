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
def test_consumers_finish_each_job_once_and_rarely_compete(servers: Servers) -> None:
    jobs = 300
    measure = runpy.run_path(str(PROGRAM))["measure"]
    with (
        Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE) as client,
        patch.object(client, "transact", wraps=client.transact) as transact,
    ):
        # It fails unless each job is finished once.
        measure(client, 16, jobs)
    # A push makes two transactions. Consumers that all want the first job need about eight claims for each.
    claims = len(transact.call_args_list) - 2 * jobs
    assert jobs <= claims < 3 * jobs


@pytest.mark.skipif(not PROGRAM.exists(), reason="the example is in the repository alone")
def test_a_consumer_that_fails_loses_no_job(servers: Servers) -> None:
    def crash(job: str) -> None:
        raise KeyboardInterrupt

    queue_at = runpy.run_path(str(PROGRAM))["Queue"]
    with Client(servers.endpoints, certs=servers.certs, timeout=PATIENCE, map="jobs") as client:
        queue_at(client, "mail").push("hello")
        with pytest.raises(KeyboardInterrupt):
            queue_at(client, "mail").process_next(crash)
        assert [job.value for job in client.scan("mail/")] == [b"hello"]
        assert queue_at(client, "mail").process_next(str.upper) == "HELLO"
        assert list(client.scan("mail/")) == []
        client.clear()
