"""The load of clients, and its limits: ``kvorumctl top`` and ``--rate-limits``.

``net/metering.py`` chooses requests, ``interceptor.py`` counts them in a ``table.py`` and asks
``budgets.py``. ``service.py`` reports the tables. Each member counts and limits only its own clients.

``outcomes.py`` counts the work that the member fails, and ``failed_work.py`` reports it to the doctor.
"""
