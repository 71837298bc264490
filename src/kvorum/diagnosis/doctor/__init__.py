"""``kvorumctl doctor``: ``facts.py`` asks the members, and ``checks.py`` judges their responses.

An all-clear lists what was shown: each endpoint and voter serves a linearizable read, they are one cluster
(``probes.py``, ``symptoms.py``), clients can find and use them (``as_client.py``), and none fails its
clients' work (``client_work.py``). The other modules look for known causes, and for trouble that has no
symptom yet. ``causes.py`` puts each symptom below its cause.

A connection to a frozen member counts as open for about five seconds, and an etcd member may report a closed
one as open. The doctor gives risky advice only under these conditions:

- It suggests replacing a member only if there is a quorum and nothing shows that it runs, or if its files
  are damaged or its hash differs from that of a majority.
- It suggests disarming CORRUPT only if all remaining members have the same hash at the same applied index.
  Learners report no hash, so they must be removed first.
- It advises neither a forced start nor a restore if a voter still has a leader, if the cluster has never had
  one, or if newer files exist: a member's directory was replaced, or the member has since voted under a later
  ID. It also names no survivor whose log is behind the commit index of an etcd member.

Among survivors with equal logs, it prefers an intact member, then a voter, and then the first name.
"""
