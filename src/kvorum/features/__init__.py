"""What a member does beyond etcd's core, one folder for each feature.

A feature owns its handlers, jobs, peer routes, metrics, problems and limits. Its ``feature.py`` has the one
entry point, ``install``, which takes the ``Host``. A feature that must check or open something before the
member binds its ports is a class with that method.

The reference pages are generated from the metrics in ``feature.py``, and from the table ``KINDS`` there or in
``problems.py``. ``limits.py`` has the bounds. What must exist while a feature is off is in ``off.py``.

The core never imports a feature, and no feature imports another. ``member/running.py`` lists them, passes to
each what it needs of the others, and imports only those that are on.
"""
