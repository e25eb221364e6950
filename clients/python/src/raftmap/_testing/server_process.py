"""The process of a temporary server: `raftmap dev --for-test`.

The server prints its addresses when it is ready. When its input ends, it deletes its data and exits. Only this process
has the other end of that input, so the system ends it even if this process is killed.

Input and output are one socket rather than pipes. A socket has timeouts that ignore frozen time, gevent can wait for
it, and `shutdown` ends it even if another process has a copy.
"""

import atexit
import json
import os
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from typing import NamedTuple

from .._runtime.clock import now
from .._runtime.forks import renew_in_children
from .server_program import HOW_TO_INSTALL, find_program

#: Seconds to start, and to stop. Generous, because a busy machine must not fail a test.
TIMEOUT = 60.0
#: Seconds to exit after a start that failed or was interrupted.
GRACE = 5.0
#: The most that is read of the server's output.
OUTPUT_BYTES = 4096


class Addresses(NamedTuple):
    endpoint: str
    redis: str
    etcd: str


class ServerProcess:
    def __init__(self) -> None:
        self._program = find_program()
        self._owner = os.getpid()
        self._child: subprocess.Popen[bytes] | None = None
        self._files = ExitStack()

    def start(self) -> Addresses:
        try:
            self._spawn()
            return self._read_addresses()
        except BaseException:
            self._wait_for_exit(GRACE)
            self._release()
            raise

    def stop(self) -> None:
        try:
            if self not in _running or self._owner != os.getpid():
                return
            code = self._wait_for_exit(TIMEOUT)
            if code is None:
                raise self._error(f"did not stop within {TIMEOUT:g} s, and was killed")
            if code != 0:
                raise self._error(f"{_describe(code)} during the test")
        finally:
            self._release()

    def _renew(self) -> None:
        """In a forked process, which must neither stop its parent's server nor keep it running."""
        # The log stays open: with gevent, this process may be about to become the server.
        self._socket.close()
        if self._child:
            # Finds that it is not a child of this process, which prevents a `ResourceWarning`.
            self._child.poll()

    def _spawn(self) -> None:
        variables = {name: value for name, value in os.environ.items() if not name.startswith("RAFTMAP_")}
        # Has no name, so it cannot be left behind. Unlike a pipe, it never blocks the server.
        self._log = self._files.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        self._socket, theirs = socket.socketpair()
        self._files.enter_context(self._socket)
        _running.add(self)
        renew_in_children(self)
        with theirs:
            # gevent and `socket.setdefaulttimeout` make sockets non-blocking.
            os.set_blocking(theirs.fileno(), True)
            command, end = [self._program.path, "dev", "--for-test"], theirs.fileno()
            try:
                self._child = subprocess.Popen(command, stdin=end, stdout=end, stderr=self._log, env=variables)
            except OSError as error:
                raise RuntimeError(f"cannot run {self._program}: {error.strerror}.\n{HOW_TO_INSTALL}") from None

    def _read_addresses(self) -> Addresses:
        self._socket.settimeout(TIMEOUT)
        try:
            with self._socket.makefile("rb") as output:
                line = output.readline(OUTPUT_BYTES)
        except TimeoutError:
            raise self._error(f"was not ready within {TIMEOUT:g} s") from None
        if not line:
            raise self._explain_exit()
        try:
            printed = json.loads(line)
            return Addresses(printed["endpoint"], printed["redis"], printed["etcd"])
        except ValueError, KeyError, TypeError:
            text = line.decode(errors="replace").strip()
            raise self._error(f'printed "{text}" instead of its addresses', HOW_TO_INSTALL) from None

    def _explain_exit(self) -> RuntimeError:
        code = self._wait_for_exit(GRACE)
        return self._error(f"{'closed its output' if code is None else _describe(code)} before it was ready")

    def _wait_for_exit(self, seconds: float) -> int | None:
        """Ends the server's input, and returns its exit code; `None` if it had to be killed."""
        if not self._child:
            return None
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        # The timeout of `Popen.wait` never passes while time is frozen.
        until = now() + seconds
        while self._child.poll() is None:
            if now() > until:
                self._child.kill()
                self._child.wait()
                return None
            time.sleep(0.002)
        return self._child.returncode

    def _release(self) -> None:
        _running.discard(self)
        self._files.close()

    def _read_log(self) -> str:
        size = os.fstat(self._log.fileno()).st_size
        return os.pread(self._log.fileno(), OUTPUT_BYTES, max(size - OUTPUT_BYTES, 0)).decode(errors="replace").strip()

    def _error(self, problem: str, advice: str = "") -> RuntimeError:
        return RuntimeError("\n".join(filter(None, [f"{self._program} {problem}.", self._read_log(), advice])))


def _describe(code: int) -> str:
    return f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"


#: Also keeps a server running whose test holds only its client or its address.
_running: set[ServerProcess] = set()


@atexit.register
def _stop_all() -> None:
    with ExitStack() as stops:
        for process in list(_running):
            stops.callback(process.stop)
