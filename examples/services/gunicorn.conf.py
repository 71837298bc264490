"""Starts and stops the job of flask_service.py in each worker, because threads do not survive a fork."""

import os


def post_worker_init(worker):
    from flask_service import start_job

    start_job()


def worker_exit(server, worker):
    if worker.pid == os.getpid():  # gunicorn also calls this in the master, for a worker that has died
        from flask_service import stop_job

        stop_job()
