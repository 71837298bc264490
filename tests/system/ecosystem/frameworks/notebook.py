"""Interrupts the cell of the manual in a Jupyter kernel, before and after a crash of the leader."""

import os
from pathlib import Path
from urllib.request import urlopen

from coordination import etcd
from jupyter_client.manager import start_new_kernel

manager, kernel = start_new_kernel()


def run(code):
    reply = kernel.execute_interactive(code, timeout=60)["content"]
    assert reply["status"] == "ok", reply


def interrupt_cell():
    with etcd.watch("building") as building:
        kernel.execute(Path("cell.py").read_text(), stop_on_error=False)
        assert building.batch(wait_seconds=60)
    assert not etcd.lock("locks/report").acquire(wait_seconds=0.5)
    manager.interrupt_kernel()
    assert kernel.get_shell_msg(timeout=60)["content"]["ename"] == "KeyboardInterrupt"
    with etcd.lock("locks/report", wait_seconds=60):
        run("import sys; assert sys.last_traceback")


try:
    run("pass")  # discards the replies to the repeated requests of a slow start
    interrupt_cell()
    run("kept = etcd.lock('locks/notebook', ttl=30); kept.acquire()")
    urlopen(f"{os.environ['ETCD_CONTROL']}/crash").close()
    interrupt_cell()
    run("assert etcd.txn(when=[kept.held]); kept.release()")
finally:
    kernel.stop_channels()
    manager.shutdown_kernel(now=True)
