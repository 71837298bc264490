"""The recovery run: programs that have logged in keep running through a restore or a forced start.

The results must match the table "Which programs need a restart" in ``docs/operating/procedures.md``.
"""
