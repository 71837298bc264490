"""The console: web pages that show the data and the members of any etcd or Kvorum cluster.

The browser calls the console's process, and that process calls the cluster with ``kvorum.client``. It is
either the command ``kvorum console``, or a member has started it (``features/console/relay.py``).

``command.py`` starts the process, ``server.py`` checks each request, and ``table.py`` names the function in
``pages/`` that responds to it. ``static/`` has the ES modules that the browser runs, beginning with app.js.
"""

from typing import Final

ROOT: Final = "/console/"
LOGIN_HEADER: Final = "Console-Login"
TICKET_HEADER: Final = "Console-Ticket"
BROWSER_HEADER: Final = "x-forwarded-for"
"""The browser's address in a request that a member has relayed, and in the calls that it causes."""
SCHEME_HEADER: Final = "X-Forwarded-Proto"
CONSOLE_FIELD: Final = ("kvorum-console", "1")
"""The header of all calls to members. They count these calls apart (``features/diagnostics``)."""
HOST_HEADER: Final = "X-Forwarded-Host"
"""The browser's ``Host`` in a request that a member has relayed."""
