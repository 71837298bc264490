"""What a member tells ``kvorumctl doctor``, ``top``, ``slow``, ``du`` and ``history``. It is always on.

| command | modules |
|---|---|
| ``doctor`` | ``checkup.py`` reports the facts, with the counts of ``outcomes.py`` and ``failed_work.py`` |
| ``top`` | ``load_counter.py`` counts calls in a ``load_table.py``, which ``load_service.py`` reports |
| ``slow`` | ``slow_calls.py`` keeps the calls, and ``steps.py`` explains their time |
| ``du``, ``history`` | ``services.py`` |

``kvorum/diagnosis`` is the clients' side.
"""
