"""The job of the Celery and RQ workers. It notes its number in the file $JOBS_RAN, so outside the store."""

from __future__ import annotations

import os
from pathlib import Path

from celery import Celery


def double(number: int) -> int:
    with Path(os.environ["JOBS_RAN"]).open("a") as ran:
        print(number, file=ran)
    return 2 * number


def celery_app(url: str) -> Celery:
    app = Celery(broker=url, backend=url)
    app.conf.task_acks_late = True
    app.task(name="double")(double)
    return app


app = celery_app(os.environ.get("JOBS_URL", ""))
