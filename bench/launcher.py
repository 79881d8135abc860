"""The command line that the benchmarks share: flags, progress, results and the handling of failures."""

import argparse
import json
import math
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from processes import STOP_SIGNALS, BenchError, kill_tools, require, run

ROOT = Path(__file__).resolve().parent.parent


def launch(main: Callable[[], None]) -> None:
    """Runs a benchmark. A signal unwinds it as an exception does, which ends its servers and deletes their data."""

    def stop(received: int, _frame: object) -> None:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        sys.exit(128 + received)

    if sys.platform != "linux":
        sys.exit("error: the benchmarks need Linux")
    for number in STOP_SIGNALS:
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores SIGHUP
            signal.signal(number, stop)
    try:
        main()
    except (BenchError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"error: {error}")
    finally:
        kill_tools()


def new_parser(description: str | None, rounds: int | None, port: int = 21000) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    if rounds is not None:
        default = os.environ.get("ROUNDS", rounds)
        parser.add_argument(
            "--rounds", type=count, default=default, help=f"alternated rounds (default $ROUNDS or {rounds})"
        )
    parser.add_argument("--port", type=count, default=port, help=f"first port; a cluster takes 500 (default {port})")
    parser.add_argument(
        "--dir", help="where the servers keep their data: a disk, not memory (default: $TMPDIR or /tmp)"
    )
    return parser


def add_only(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--only", metavar="REGEX", default=os.environ.get("ONLY", ""), help="rows to measure (default $ONLY or all)"
    )


def add_seconds(parser: argparse.ArgumentParser, seconds: float, kind: Callable[[str], float]) -> None:
    default = os.environ.get("RUN_SECONDS", seconds)
    parser.add_argument(
        "--seconds", type=kind, default=default, help=f"length of a run (default $RUN_SECONDS or {seconds})"
    )


def count(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def counts(text: str) -> list[int]:
    return list(dict.fromkeys(count(part) for part in text.split(",")))


def duration(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError("must be a positive number of seconds")
    return float(text)


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError("must be a positive number")
    return float(text)


def core_limit(text: str) -> float | None:
    return None if text == "all" else positive(text)


def writable(path: str) -> str:
    if not os.access(os.path.dirname(path) or ".", os.W_OK):
        raise argparse.ArgumentTypeError(f"cannot write {path}")
    return path


def matching_loads(names: Sequence[str], text: str) -> list[str]:
    """The names that match one of the patterns in a text such as 'rpush,get-*'."""
    patterns = text.split(",")
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in names):
            raise argparse.ArgumentTypeError(f"no load matches '{pattern}'; --help lists them")
    return [name for name in names if any(fnmatchcase(name, pattern) for pattern in patterns)]


def data_file_system(parent: str | None) -> str:
    """The kind of file system under --dir. Warns if it is memory."""
    file_system = run("df", "-PT", parent or tempfile.gettempdir()).splitlines()[-1].split()[1]
    if file_system == "tmpfs":
        progress("warning: the data is in memory, where a sync costs nothing; name a disk with --dir")
    return file_system


def release_build() -> str:
    """Builds kvorum from this source tree and returns the binary's path."""
    require("cargo")
    subprocess.run(["cargo", "build", "--release"], cwd=ROOT, check=True)
    return str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release" / "kvorum")


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def save_json(path: str | None, results: object) -> None:
    if path:
        Path(path).write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
