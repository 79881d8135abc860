"""Child processes and temporary directories that do not outlive a benchmark."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from host import group_members

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_running_tools: set[subprocess.Popen[str]] = set()


class BenchError(Exception):
    """The benchmark cannot give a valid figure. The message is for its user."""


def require(*tools: str) -> None:
    if missing := [tool for tool in tools if shutil.which(tool) is None]:
        needs_redis = any(tool.startswith("redis-") for tool in missing)
        hint = " (Debian's packages are redis-server and redis-tools)" if needs_redis else ""
        raise BenchError(f"cannot find {', '.join(missing)}: install it or add it to PATH{hint}")


def run(*command: object, timeout: float | None = None) -> str:
    """Runs a tool to its end and returns its standard output."""
    arguments = [str(argument) for argument in command]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tool:
        _running_tools.add(tool)
        try:
            output, errors = tool.communicate(timeout=timeout)
        except subprocess.TimeoutExpired:
            raise BenchError(f"{arguments[0]} did not finish in {timeout:.0f} s") from None
        finally:
            tool.kill()
            _running_tools.discard(tool)
    if tool.returncode:
        raise BenchError(f"{arguments[0]} ended with status {tool.returncode}: {(errors or output).strip()[-2000:]}")
    return output


def kill_tools() -> None:
    """Kills the tools that background threads still wait for."""
    for tool in list(_running_tools):
        tool.kill()


def wait_until(condition: Callable[[], object], failure: str, seconds: float = 60, pause: float = 0.02) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise BenchError(failure)
        time.sleep(pause)


def require_free_port(port: int) -> None:
    def is_free() -> bool:
        with socket.socket() as probe, suppress(OSError):
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(("127.0.0.1", port))
            return True
        return False

    # The threads of a server that was just killed may hold its ports a little longer.
    wait_until(is_free, f"port {port} is in use: stop its server, or choose other ports with --port", seconds=2)


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Delays Ctrl-C and SIGTERM, so that they cannot cut a clean-up short."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


@contextmanager
def temporary_directory(parent: str | Path | None) -> Iterator[Path]:
    path = Path(tempfile.mkdtemp(prefix="kvorum-bench-", dir=parent)).absolute()
    try:
        yield path
    finally:
        with uninterrupted():
            shutil.rmtree(path, ignore_errors=True)


class Daemon:
    """A server and its children, in a process group of their own."""

    def __init__(self, command: Iterable[object], log: Path) -> None:
        self._command, self._log = [str(argument) for argument in command], log
        self._process = self._spawn()

    def wait_for_log(self, text: str) -> None:
        def has_logged() -> bool:
            if self._process.poll() is not None:
                raise BenchError(f"{self._command[0]} ended at its start:\n{self._log.read_text()[-2000:]}")
            return text in self._log.read_text()

        wait_until(has_logged, f"{self._command[0]} did not get ready", seconds=300)

    @property
    def pid(self) -> int:
        return self._process.pid

    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def require_running(self) -> None:
        if self.has_ended():
            status, log = self._process.returncode, self._log.read_text()[-2000:]
            raise BenchError(f"{' '.join(self._command)} ended with status {status}:\n{log}")

    def send_signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def pids(self) -> list[int]:
        return group_members(self._process.pid)

    def shut_down(self) -> None:
        self._process.send_signal(signal.SIGINT)
        self._process.wait(timeout=60)

    def start_again(self) -> None:
        self._process = self._spawn()

    def kill(self) -> None:
        with uninterrupted():
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            wait_until(lambda: not self.pids(), f"the children of {self._command[0]} do not end")

    def _spawn(self) -> subprocess.Popen[bytes]:
        with self._log.open("wb") as log:
            return subprocess.Popen(
                self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )


@contextmanager
def daemon(command: Iterable[object], log: Path, ports: Iterable[int]) -> Iterator[Daemon]:
    """Runs a server until the end of the block. Its ports must be free, or the load would reach another server."""
    for port in ports:
        require_free_port(port)
    server = Daemon(command, log)
    try:
        yield server
    finally:
        server.kill()
