"""Counts up three keys over a connection that loses the first reply to each. Arguments: the port, plain or cluster."""

import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


def main():
    port = int(sys.argv[1])
    connect = redis.RedisCluster if sys.argv[2] == "cluster" else redis.Redis
    # With the settings it comes with the library repeats it, and says nothing.
    client = connect("127.0.0.1", port)
    assert client.incr("by-default") == 2
    # Told not to, it says that it does not know.
    careful = connect("127.0.0.1", port, retry=Retry(NoBackoff(), 0), retry_on_error=[])
    try:
        careful.incr("as-advised")
        raise AssertionError("a reply that was lost")
    except redis.ConnectionError:
        pass
    # Through a session repeating is harmless.
    client = redis.Redis(port=port)
    token = client.execute_command("KVORUM.SESSION")
    assert client.execute_command("KVORUM.ONCE", token, 1, "INCR", "by-session") == 1
    print("done")


main()
