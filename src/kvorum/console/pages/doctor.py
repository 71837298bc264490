"""The doctor's report, for the overview."""

from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.diagnosis.doctor.checks import judge
from kvorum.diagnosis.doctor.facts import gather


async def examine(call: PageCall) -> Answer:
    """Return the report. It adds no log entry, so a page may repeat it. Texts are Unicode, not Latin-1.

    needs_action: whether a finding has the level "action".
    findings: ``level`` ("action" or "warning"), ``check``, ``member`` (a name or ""), ``summary``,
        ``evidence``, ``advice`` and a list of ``commands``. The urgent ones come first. ``symptoms``
        lists the findings that this cause explains, or that are the same on other members. They have the
        same fields, but the page shows only the advice and the commands of the cause.
    shown: sentences that say what the doctor has verified.
    unchecked: the lists ``checks`` and ``members``, and the ``reason``.
    members: ``id``, ``name``, ``role`` (leader, follower, learner), ``state`` (up, down, unknown,
        or unreachable from the console only), ``used_bytes`` and ``quota_bytes``.
        The list is empty if no member answers.
    leader: a name, or "".
    can_lose: how many more voters may fail, or null if that is not known.
    other_data: ``kind``, ``records`` and ``size_bytes`` of what takes much space besides the keys.
    quota: ``member``, ``used_bytes`` and ``bytes`` of the fullest member, or null.
    """
    facts = await gather(call.client, call.cluster.endpoints, call.cluster.tls, is_repeated=True)
    # The files and names are those of the console, which its users need not know.
    own = [
        one._replace(use=one.use.replace("caller", "console"), file="", subject="")
        for one in facts.own_certificates
        if facts.members
    ]
    return judge(facts._replace(own_certificates=own), call.shell).as_json()
