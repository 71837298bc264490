"""Work that is inside C code when a signal comes: a NumPy operation, or a query that then fails."""

import sqlite3
import time

import numpy as np
from coordination import etcd


def build(name):
    etcd.put("building", name)
    if name == "numpy":
        matrix = np.ones((300, 300), dtype=int)
        time.sleep(4)  # most of the time limit, without using the CPU
        while True:
            matrix @ matrix
    elif name != "quick":
        path = f"{time.time_ns()}.db"
        first, second = (sqlite3.connect(path, timeout=7) for _ in range(2))
        first.execute("BEGIN EXCLUSIVE")
        second.execute("BEGIN EXCLUSIVE")  # fails after the time limit
