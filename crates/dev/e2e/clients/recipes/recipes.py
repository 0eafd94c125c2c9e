"""kazoo's lock and data watch, in rounds. See README.md."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

COUNTER = "/kazoo/counter"
holders = []
increments = []
watched = []


def connect(hosts, number):
    def retry():
        return KazooRetry(max_tries=-1, max_delay=0.5)

    client = KazooClient(
        hosts, timeout=40, connection_retry=retry(), command_retry=retry()
    )
    client.start(timeout=120)
    client.create(f"/kazoo/alive{number}", ephemeral=True, makepath=True)
    return client


def increment(client):
    """Increments the counter without a version check, so that only the lock protects it."""
    with client.Lock("/kazoo/lock"):
        holders.append(client)
        assert len(holders) == 1, "two clients hold the lock"
        count = int(client.retry(client.get, COUNTER)[0])
        assert count == len(increments), "the counter is stale, or lost an increment"
        client.retry(client.set, COUNTER, b"%d" % (count + 1))
        increments.append(count)
        holders.pop()


def main(hosts, stop):
    clients = [connect(hosts, number) for number in range(3)]
    sessions = [client.client_id[0] for client in clients]
    clients[0].create(COUNTER, b"0")
    clients[1].DataWatch(COUNTER, lambda data, _stat: watched.append(int(data)))
    with ThreadPoolExecutor(len(clients)) as threads:
        while not Path(stop).exists():
            list(threads.map(increment, clients))
            while watched[-1] != len(increments):
                time.sleep(0.005)
            for number, client in enumerate(clients):
                stat = client.retry(client.exists, f"/kazoo/alive{number}")
                assert stat.ephemeralOwner == sessions[number], "a session was lost"
            print("round", flush=True)
    assert watched == sorted(watched), "the watch went back in time"


if __name__ == "__main__":
    main(*sys.argv[1:])
