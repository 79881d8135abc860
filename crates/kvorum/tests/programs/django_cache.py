"""Django's own cache in Redis, and sessions in it."""

import sys

import django
from django.conf import settings
from rounds import midway, repeat

location = f"redis://127.0.0.1:{sys.argv[1]}"
backend = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    CACHES={"default": {"BACKEND": backend, "LOCATION": location}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()

from django.contrib.sessions.backends.cache import SessionStore  # noqa: E402
from django.core.cache import cache  # noqa: E402

cache.set("a", {"b": [1, 2]}, timeout=100)
assert cache.get("a") == {"b": [1, 2]}
assert cache.add("a", 1) is False and cache.add("n", 5) is True
assert cache.incr("n", 3) == 8
assert cache.get_or_set("new", lambda: "made") == "made"
assert cache.get_many(["a", "n", "nobody"]) == {"a": {"b": [1, 2]}, "n": 8}
assert cache.touch("n", 50) and not cache.touch("nobody", 50)
cache.delete_many(["a", "n"])
assert cache.get("a") is None and "new" in cache


def many():
    values = {f"key {number}": number for number in range(10)}
    assert cache.set_many(values, timeout=1000) == []
    midway()
    assert cache.get_many(values) == values
    cache.delete_many(values)
    assert cache.get_many(values) == {}


repeat(many)

session = SessionStore()
session["user"] = "ada"
session.save()
assert SessionStore(session_key=session.session_key)["user"] == "ada"
session.flush()
assert not SessionStore(session_key=session.session_key or "none").keys()

cache.clear()
assert cache.get("new") is None
print("done")
