"""The paths from which released manuals tell users to deploy lead to today's files."""

import pytest

from deployment import tools
from kit import commands
from kit.binary import ROOT
from kit.kubernetes import HELM
from packager import CHART, DEPLOY

MOVED = {
    "scripts/distribution/chart/values.yaml": "chart",
    "scripts/distribution/files/compose.yaml": "compose",
    "scripts/distribution/files/compose-secure.yaml": "compose",
    "scripts/distribution/files/seccomp.json": "compose",
    "scripts/distribution/files/highwater.service": "debian",
    "engine/ops/alerts/highwater.rules.yml": "monitoring/alerts",
    "engine/ops/dashboard/highwater.json": "monitoring/dashboard",
}


@pytest.mark.default
@pytest.mark.parametrize("released", MOVED)
def test_a_released_path_leads_to_the_current_file(released):
    link = ROOT / released
    assert link.resolve(strict=True) == DEPLOY / MOVED[released] / link.name


@pytest.mark.full
@pytest.mark.needs(tools.KUBERNETES)
def test_helm_renders_the_chart_from_its_released_path():
    released, current = (
        commands.output(HELM, "template", chart, "--set=monitoring.enabled=true")
        for chart in (ROOT / "scripts/distribution/chart", CHART)
    )
    assert released == current
    # The chart has the alerts and the dashboard through links of its own.
    assert "alert: Highwater" in released and "panels" in released
