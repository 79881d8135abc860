"""Runs rspamd with its Bayes classifier alone, so that it looks nothing up in the network, and sends it mails."""

import json
import random
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from string import Template
from typing import Any

from processes import BenchError, daemon, temporary_directory
from servers import address, http

CONFIGURATION = Template("""
options {
    filters = "";
    disable_hyperscan = true;
    task_timeout = 60s;
    tempdir = "$directory";
    hs_cache_dir = "$directory";
    url_tld = "$directory/tld";
    dns { nameserver = ["$own_address"]; }
}
lang_detection { languages = "$directory"; }
logging { type = "console"; level = "info"; }
actions { reject = 15; }
redis { servers = "$redis_address"; timeout = 30s; }
worker "controller" { bind_socket = "$own_address"; secure_ip = "127.0.0.1"; static_dir = "$directory"; }
classifier "bayes" {
    backend = "redis";
    new_schema = true;
    min_learns = 1;
    tokenizer { name = "osb"; }
    cache { }
    statfile { symbol = "BAYES_HAM"; spam = false; }
    statfile { symbol = "BAYES_SPAM"; spam = true; }
}
""")
VOCABULARY = 20_000
# Each kind of mail repeats phrases, since rspamd's tokens are pairs of words.
PHRASES, PHRASE_WORDS = 10, 10
# Of a longer part of a mail, rspamd reads only a sample.
PART_LINES = 50


def mail(kind: str, number: int, words: int) -> bytes:
    """A mail of the kind `ham` or `spam`. Half of its text is common in that kind, and half is new."""
    own, text = random.Random(f"{kind} {number}"), []
    for line in range(words // PHRASE_WORDS):
        source = own if line % 2 else random.Random(f"{kind} phrase {own.randrange(PHRASES)}")
        text.append(" ".join(word(kind, source.randrange(VOCABULARY)) for _ in range(PHRASE_WORDS)))
    head = ["From: a@example.org", "To: b@example.org", f"Subject: {text[0]}", f"Message-ID: <{kind}{number}@example>"]
    lines = [*head, "MIME-Version: 1.0", 'Content-Type: multipart/mixed; boundary="part"', ""]
    for first in range(0, len(text), PART_LINES):
        lines += ["--part", "Content-Type: text/plain", "", *text[first : first + PART_LINES]]
    return "\r\n".join([*lines, "--part--", ""]).encode()


@cache
def word(kind: str, number: int) -> str:
    return "".join(random.Random(f"{kind} word {number}").choices("abcdefghijklmnopqrstuvwxyz", k=7))


class Rspamd:
    def __init__(self, port: int) -> None:
        self._port = port

    def learn(self, kind: str, message: bytes) -> None:
        if not self._post(f"/learn{kind}", message).get("success"):
            raise BenchError("rspamd did not learn a mail")

    def check(self, kind: str, message: bytes) -> None:
        if f"BAYES_{kind.upper()}" not in self._post("/checkv2", message).get("symbols", {}):
            raise BenchError(f"rspamd did not recognize a mail of {len(message)} bytes as {kind}")

    def _post(self, path: str, message: bytes) -> Any:
        return json.loads(http(self._port, path, message, timeout=60) or "{}")


@contextmanager
def rspamd(port: int, redis_port: int, parent: str | Path | None) -> Iterator[Rspamd]:
    with temporary_directory(parent) as directory:
        places = {"directory": directory, "own_address": address(port), "redis_address": address(redis_port)}
        (directory / "rspamd.conf").write_text(CONFIGURATION.substitute(places))
        (directory / "tld").write_text("org\n")
        command = ["rspamd", "--no-fork", "--insecure", "--config", directory / "rspamd.conf"]
        command += [f"--var={name}={directory}" for name in ("DBDIR", "RUNDIR", "LOCAL_CONFDIR")]
        with daemon(command, directory / "rspamd.log", [port]) as process:
            process.wait_for_log("from file: bayes_classify.lua")
            yield Rspamd(port)
