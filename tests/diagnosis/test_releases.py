"""Members show their releases, and the doctor notes an unfinished upgrade."""

from functools import partial
from urllib.request import urlopen

import pytest

from kvorum import __version__
from kvorum.diagnosis.releases import MemberRelease
from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.test_doctor import found, member
from tests.support import process
from tests.support.fixtures.clusters import form as form
from tests.system.repair.support import FAST, started
from tests.system.upgrades.old_releases import LAST_RELEASE, release


@pytest.mark.parametrize(
    ("first", "second", "is_unfinished"),
    [
        ("0.1.0", "0.2.0 aa", True),
        ("0.2.0.dev0 aa", "0.2.0.dev0 bb", True),
        ("0.2.0.dev0 aa", "0.2.0.dev0", False),
        ("0.2.0 aa", "0.2.0 bb", False),
        ("0.2.0 aa", "", False),
    ],
)
def test_only_a_known_difference_is_an_unfinished_upgrade(first, second, is_unfinished):
    members = (member(n, release=MemberRelease(*one.split())) for n, one in enumerate((first, second), 1))
    assert found(*members) == ([("warning", "upgrade", "")] if is_unfinished else [])


@pytest.mark.slow
def test_an_upgrade_from_the_last_release_beside_etcd(form, doctor, kvorumctl):
    cluster, _ = started(form, [process.kvorum(), release(LAST_RELEASE), process.etcd()], FAST)
    new, old, _ = cluster.members
    ask = partial(doctor, at(new))
    wait_finding(ask, "upgrade", "m2: 0.4.0")
    releases = [MemberRelease(one["release"], one["commit"]) for one in ask()["members"]]
    assert [one.version for one in releases] == [__version__, "0.4.0", ""]
    for one, expected in zip((new, old), releases[:2], strict=True):
        with urlopen(f"{one.url}/metrics") as page:
            (line,) = (line for line in page.read().decode().splitlines() if line.startswith("kvorum_build"))
        assert f'version="{expected.version}"' in line
        assert f'commit="{expected.commit}"' in line
    assert f"Kvorum {releases[0]} runs on m1." in kvorumctl(at(new), "doctor").stdout.decode()
    new.wait_log(f'"kvorum-version":"{__version__}","git-sha":"{releases[0].commit}"')
    old.stop()
    old.program = process.kvorum()
    old.start()
    assert "upgrade" not in [one["check"] for one in ask()["findings"]]
