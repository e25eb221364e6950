"""Runs a command on a pseudo-terminal, because progress bars appear only there."""

import contextlib
import fcntl
import os
import re
import signal
import struct
import subprocess
import termios
import threading
from collections.abc import Iterator

from .failure import Failure
from .progress import Progress

ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
KEPT_CHARACTERS = 1 << 16


class Command:
    def __init__(self, words: list[str], env: dict[str, str], progress: Progress) -> None:
        screen, terminal = os.openpty()
        fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 50, 200, 0, 0))
        self.process = subprocess.Popen(
            words, stdin=terminal, stdout=terminal, stderr=terminal, env=env, start_new_session=True
        )
        os.close(terminal)
        self._text = ""
        self._reader = threading.Thread(target=self._read, args=(screen, progress))
        self._reader.start()

    def _read(self, screen: int, progress: Progress) -> None:
        # Linux reports the end of a terminal's output as an error.
        with contextlib.suppress(OSError):
            while data := os.read(screen, KEPT_CHARACTERS):
                text = ESCAPE_SEQUENCE.sub("\n", data.decode(errors="replace"))
                self._text = (self._text + text)[-KEPT_CHARACTERS:]
                if text.strip():
                    progress.see("terminal", text.strip())
        os.close(screen)

    def wait(self) -> str:
        """Returns the end of the output. Fails unless the exit code is 0."""
        code = self.process.wait()
        self._reader.join()
        lines = [line.strip() for line in self._text.splitlines() if line.strip()]
        if code != 0:
            raise Failure(f"the command exited with code {code}: {' / '.join(lines[-3:])}")
        return "\n".join(lines)

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self._reader.join()


@contextlib.contextmanager
def running(words: list[str], env: dict[str, str], progress: Progress) -> Iterator[Command]:
    command = Command(words, env, progress)
    try:
        yield command
    finally:
        command.kill()
