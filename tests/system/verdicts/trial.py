"""Stages one state, and judges doctor's verdict and advice."""

import json
import subprocess
from collections import Counter
from dataclasses import dataclass, field

from tests.diagnosis.advice import checks
from tests.system.verdicts.remedy import follow
from tests.system.verdicts.site import Site
from tests.system.verdicts.states import BROKEN, STATES
from tests.system.verdicts.truth import measure

FAULTS = FALSE_ALL_CLEAR, FALSE_ALARM, FAILED_REMEDY = "false all-clear", "false alarm", "failed remedy"


@dataclass
class Trial:
    name: str
    truth: str = "?"
    verdict: str = "?"
    faults: list[str] = field(default_factory=list)
    story: list = field(default_factory=list)

    def run(self, directory):
        with Site(directory) as site:
            STATES[self.name](site)
            self.story.append(report := site.doctor())
            self.story.append(truth := measure(site))
            self.truth = "failure" if truth.failures else "risk" if truth.risks else "healthy"
            self.verdict = (
                "action" if report["needs_action"] else "warning" if report["findings"] else "clear"
            )
            assert any(truth) == (self.name in BROKEN), f"the staging has failed: {truth}"
            if (truth.failures and self.verdict != "action") or (truth.risks and self.verdict == "clear"):
                self.faults.append(FALSE_ALL_CLEAR)
            if not any(truth):
                found, required = Counter(checks(report)), Counter(site.true_warnings)
                if required - found:
                    self.faults.append(FALSE_ALL_CLEAR)
                if any(check not in ("disk", "cpu") for _, check, _ in found - required):
                    self.faults.append(FALSE_ALARM)
            elif report["findings"]:
                try:
                    follow(site, report, self.story)
                except (AssertionError, subprocess.TimeoutExpired) as error:
                    self.faults.append(FAILED_REMEDY)
                    self.story += [site.cluster.tails(15), f"The remedy has failed: {error}"]

    def transcript(self):
        return "".join(
            f"{json.dumps(one['findings'], indent=1) if isinstance(one, dict) else one}\n"
            for one in self.story
        )
