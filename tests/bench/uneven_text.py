"""Generates records that resemble an application's events, for benchmarks whose results depend on compression.

The lines differ in length by a factor of about 30. They are ASCII without tabs or backslashes."""

import itertools
import random
import string


def make_lines(count: int, seed: int = 0) -> list[bytes]:
    """Returns `count` JSON objects of about 200 bytes on average. The same seed gives the same lines."""
    generator = random.Random(seed)
    words = ["".join(generator.choices(string.ascii_lowercase, k=generator.randint(2, 11))) for _ in range(5000)]
    weights = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))  # Zipf's law

    lines = []
    for number in range(count):
        length = min(int(generator.lognormvariate(2.3, 1)), 300)
        note = " ".join(generator.choices(words, cum_weights=weights, k=length))
        lines.append(f'{{"number":{number},"request":"{generator.getrandbits(64):016x}",'
                     f'"amount":{generator.paretovariate(1):.2f},"note":"{note}"}}'.encode())
    return lines
