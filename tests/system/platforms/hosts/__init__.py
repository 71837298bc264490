"""Runs the files of ``deploy/`` under systemd, Docker and a kubelet, in QEMU guests: ``make test-hosts``.

``build.py`` makes the image and the guests' disks, for which it downloads packages. The tests then run in
network, mount and process namespaces of their own, so the guests reach nothing else, and end with the tests.
QEMU emulates the CPU, which makes a guest about twenty times slower than this machine.

``make test-deb`` and ``make test-machines`` run the files of this folder that need only containers.

``--only`` chooses among these parts:

- ``systemd``: the production guide on four hosts with SSH, NFS and Prometheus; then a crash, a self-repair, a
  hard reset during writes, a boot without a quorum, overload under a memory limit, and a removal.
- ``docker``: the image that buildah has built from the Dockerfile: its volume, health check, signals and
  bytecode.
- ``kubelet``: the chart with TLS and authentication through a rolling update, a deleted pod, an empty volume,
  five replicas and its uninstallation, while a client records its writes; then the plain manifests.

The image and the disks stay in ``dist/hosts`` until their inputs change, and ``--no-build`` uses them even
then. Other arguments go to pytest; with ``--basetemp=DIRECTORY``, the guests' journals are kept there.
"""
