"""Runs shell commands on a Dask cluster, and prints the seconds from their submission to the last result.

The arguments are the scheduler's address, the number of workers to wait for, and the commands.
"""

import subprocess
import sys
import time

from distributed import Client


def work(command: str) -> None:
    subprocess.run(command, shell=True, check=True)


def main() -> None:
    address, workers, *commands = sys.argv[1:]
    with Client(address, timeout=60) as client:
        client.wait_for_workers(int(workers))
        start = time.perf_counter()
        client.gather(client.map(work, commands, pure=False))
        print(time.perf_counter() - start)


if __name__ == "__main__":
    main()
