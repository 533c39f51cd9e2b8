"""Find the longest Collatz sequence that starts in one block of numbers.

Usage: python3 collatz.py BLOCK

Blocks are numbered from 1. The output begins with the number of steps, so that
"sort -n" can combine the results of several blocks.
"""

import argparse

BLOCK_SIZE = 250_000


def steps(number: int) -> int:
    """Return the number of Collatz steps from number to 1."""
    count = 0
    while number > 1:
        number = 3 * number + 1 if number % 2 else number // 2
        count += 1
    return count


def main() -> None:
    parser = argparse.ArgumentParser(description="Search one block.")
    parser.add_argument("block", type=int, help="the block's number, from 1")
    block: int = parser.parse_args().block
    if block < 1:
        parser.error(f"block {block}: blocks are numbered from 1")

    first = (block - 1) * BLOCK_SIZE + 1
    longest = max(range(first, first + BLOCK_SIZE), key=steps)
    print(f"{steps(longest)} steps from {longest}")


if __name__ == "__main__":
    main()
