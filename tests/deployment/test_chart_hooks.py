"""The chart's jobs exist only where Helm runs them as hooks. The API server runs, but no pod."""

import pytest
import yaml

from deployment import tools
from deployment.release import SECURE
from kit.kubernetes import NAMESPACE
from packager import CHART, VERSION
from suite import needs

pytestmark = [
    pytest.mark.gate, pytest.mark.xdist_group("chart"),
    pytest.mark.needs(tools.KUBERNETES, *tools.HOSTS, needs.OPENSSL),
]

IN_ROLLBACKS = {"hw-drain": "pre-rollback", "hw-remove": "post-rollback"}


def apply(api, values, *flags):
    """Returns the stored hooks by name. It does not run them, because they would wait for pods."""
    api.helm("upgrade", "--install", "hw", CHART, "--no-hooks", f"--set={values}", *flags)
    jobs = yaml.safe_load_all(api.helm("get", "hooks", "hw", *flags[:1]))
    return {it["metadata"]["name"]: it for it in jobs if it}


def events(jobs):
    return {name: it["metadata"]["annotations"]["helm.sh/hook"] for name, it in jobs.items()}


@tools.on_each_version
def test_applying_the_output_of_helm_template_starts_no_job(api):
    online = ("--dry-run=server", "--take-ownership")
    for replicas, flags in ((5, ()), (4, ("--is-upgrade",)), (3, online)):
        manifests = api.helm("template", "hw", CHART, f"--set=replicas={replicas}", *flags)
        api.kubectl("apply", "--filename=-", stdin=manifests)

        nodes = api("GET", f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/hw")
        assert nodes["spec"]["replicas"] == replicas
        assert api.named(f"apis/batch/v1/namespaces/{NAMESPACE}/jobs") == {}, flags


@tools.on_each_version
def test_helm_drains_in_every_rollback_and_in_an_upgrade_that_shrinks(api):
    # The namespace does not exist yet while Helm renders the first revision.
    elsewhere = ("--namespace=new", "--create-namespace")
    assert events(apply(api, "replicas=3", *elsewhere)) == IN_ROLLBACKS
    grown = events(apply(api, "replicas=4", *elsewhere))
    assert grown == IN_ROLLBACKS | {"hw-check": "pre-upgrade"}
    assert events(apply(api, "replicas=3", *elsewhere)) == {
        "hw-check": "pre-upgrade",
        "hw-drain": "pre-rollback,pre-upgrade", "hw-remove": "post-rollback,post-upgrade",
    }


def test_the_jobs_get_the_values_for_helpers(api):
    digest = "sha256:" + "0" * 64
    values = (f"{SECURE},hostNetwork=true,podLabels.team=trading,image.digest={digest},"
              "podAnnotations.mesh=on,helperPodAnnotations.mesh=off")
    apply(api, values)
    jobs = apply(api, f"{values},userId=1000700000")
    assert jobs.keys() == {"hw-check", "hw-drain", "hw-remove"}
    for name, job in jobs.items():
        metadata, spec = (job["spec"]["template"][it] for it in ("metadata", "spec"))
        assert metadata == {"labels": {"team": "trading"}, "annotations": {"mesh": "off"}}, name
        assert spec["containers"][0]["image"] == f"highwater:{VERSION}@{digest}", name
        assert spec["securityContext"]["runAsUser"] == 1000700000, name
        assert "hostNetwork" not in spec, name

    for name, job in apply(api, f"{values},userId=assigned").items():
        context = job["spec"]["template"]["spec"]["securityContext"]
        assert context["runAsNonRoot"] and not {"runAsUser", "fsGroup"} & context.keys(), name
