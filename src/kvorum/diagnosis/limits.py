"""The bounds of the calls that answer an operator's questions."""

from typing import Final

# --- members ------------------------------------------------------------------------------------------------
STATUS_SECONDS: Final = 2.0
"""How long a member may take to send its status. A question to all members waits for the slowest one."""
CLIENT_URLS: Final = 3
"""Advertised URLs at which one member is asked. Each may take ``STATUS_SECONDS``."""
