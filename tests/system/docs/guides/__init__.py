"""Runs a guide on the hosts that it describes. ``tests/system/operating/test_docs.py`` finds the guides.

The hosts are host1 to host4 (10.0.0.1 to 10.0.0.4). Each has its own file system, in which Kvorum is
installed in /opt/kvorum with the user ``kvorum`` and its two units. /mnt/backup is a shared file
system, and anyone may write there. The reader is root, and has one shell on each host, which begins in
/root. The repository's ``deploy`` directory is in ~/kvorum. ``etcdctl`` and ``etcdutl`` are etcd 3.7's.

``systemctl``, ``systemd-run``, ``journalctl``, ``ssh``, ``scp`` and ``apt-get`` are stand-ins
(``commands.py``). If the tests run as root, a service really runs as its user, so a file that it needs must
be readable by that user.
``tests/system/platforms/hosts/debian_hosts.py`` has hosts with the real programs, for which it needs root.

**Commands** are in ``console`` blocks, each followed by its output, in which ``...`` matches any text::

    [host2]# systemctl restart kvorum     on one host; "$ " means host1
    [all]# systemctl start kvorum         on host1 to host3 at the same time; each must print the output
    [host2,host3]# ...                    on several hosts

A command continues after a backslash, in a loop and in a here-document. It may fail only if the page
shows its output. Its standard input is empty.

**Comments** begin a line, and take effect where they stand. HOSTS is written as in a prompt::

    <!-- given hosts -->                  starts nothing. A page needs some "given" to be found
    <!-- given bare hosts -->             the same, without the user, the units and /etc/kvorum
    <!-- given cluster NAME=value ... --> starts Kvorum on host1 to host3 without TLS, with the settings in
                                          /etc/kvorum/kvorum.env, and sets ETCDCTL_ENDPOINTS in each shell
    <!-- given member NAME=value ... -->  the same on host1 alone
    <!-- given guide PATH -->             follows another guide first
    <!-- given load balancers -->         installs nginx and HAProxy on host4, which needs Debian
    <!-- given minio -->                  S3 at http://host4:9000 with the bucket backups. The AWS_ variables
                                          are set in each shell, and for services that start later
    <!-- given patroni -->                installs Patroni in /opt/patroni, and the user postgres; needs root
    <!-- given coredns -->                installs CoreDNS and its user
    <!-- given last release -->           members run the last release, until the guide removes the drop-in
                                          last-release.conf of their unit
    <!-- given etcdctl -->                runs etcd's tool wherever later commands say "kvorumctl"
    <!-- file HOSTS PATH -->              writes the next fenced block to a file; "append" adds it
    <!-- run HOSTS: COMMAND -->           a hidden command that must succeed, in the host's shell
    <!-- until HOSTS: COMMAND -->         retries a hidden command until it succeeds
    <!-- let WORD HOST: COMMAND -->       as "until", and the command must print something. That replaces WORD
                                          in all later commands, outputs and files
    <!-- retry -->                        retries each command of the next block until its output matches

So that a busy machine does not fail a page, each shell sets ETCDCTL_COMMAND_TIMEOUT and
ETCDCTL_DIAL_TIMEOUT to 20 s, and services have an election timeout of 3 s unless they set one. A command
that has the corresponding flag runs without the variable. Any member may
be the leader. After a member has stopped or started, wait with ``until`` before a command that cannot be
retried.
"""
