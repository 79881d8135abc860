"""Repeats a program's job for as long as the test changes the cluster."""

is_enough = False


def midway():
    """Lets the test add a shard or kill a primary. A job calls this once, while work is unfinished."""
    global is_enough
    is_enough = input("midway\n") == "enough"


def repeat(job):
    while not is_enough:
        job()
