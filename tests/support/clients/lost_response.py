"""A link that loses the response to one chosen request."""

from kvorum.embed import Link
from kvorum.embed.links.connection import Fault

CONTROL_BYTES = 40
"""A response is longer than this, and an update of the flow control window is not."""


def losing_response(endpoint, is_chosen, meanwhile, *, delays=False):
    """Return a link that resets a connection in place of the response to the first chosen request.

    It calls ``meanwhile`` before that, in its own thread. If it ``delays``, the response waits for ``heal``.
    """
    chosen, is_done = None, False

    def observe(connection, data, from_client):
        nonlocal chosen, is_done
        if from_client:
            if chosen is None and is_chosen(data):
                chosen = connection
        elif connection is chosen and not is_done and len(data) > CONTROL_BYTES:
            is_done = True
            meanwhile()
            if delays:
                connection.set_fault(Fault.CUT)
            else:
                connection.reset()

    link = Link(endpoint)
    link._relay.observer = observe
    return link
