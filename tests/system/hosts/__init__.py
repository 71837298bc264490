"""Runs the files of ``deploy/`` under systemd, Docker and a kubelet, in QEMU guests: ``make test-hosts``.

``build.py`` makes the image and the guests' disks, for which it downloads packages. The tests then run in
network, mount and process namespaces of their own, so the guests reach nothing else, and end with the tests.
QEMU emulates the CPU, which makes a guest about twenty times slower than this machine.

``make test-deb`` runs ``test_package.py``, which needs only containers.
"""
