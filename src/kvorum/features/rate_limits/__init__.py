"""Rate limits for users, certificates and addresses (``--rate-limits``).

``limit_file.py`` reads the rules, ``budgets.py`` has a token bucket for each, and ``limiter.py`` decides
which requests they apply to. Each member limits only its own clients.
"""
