"""What the chart renders, and which values it refuses."""

import kubernetes_validate
import pytest
from chart import CommandError, render

EVERYTHING = {
    "auth": {"tokenSecret": "token"},
    "external": {"enabled": True, "host": "k-{ordinal}.example.com", "annotations": {"name": "k-{ordinal}"}},
    "bucket": {"url": "s3://records/a", "credentialsSecret": "keys"},
    "monitoring": {"enabled": True, "labels": {"release": "prometheus"}},
    "storage": {"className": "fast"},
    "image": {"pullSecrets": [{"name": "registry"}]},
    "serviceAccount": {"annotations": {"a": "b"}},
    "podLabels": {"a": "b"},
    "podAnnotations": {"a": "b"},
    "nodeSelector": {"a": "b"},
    "tolerations": [{"operator": "Exists"}],
    "affinity": {"nodeAffinity": {}},
    "priorityClassName": "high",
    "extraEnv": [{"name": "A", "value": "b"}],
    "extraVolumes": [{"name": "a", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "a", "mountPath": "/a"}],
}


def pod(**values):
    return render(**values)["StatefulSet/ottla"]["spec"]["template"]


@pytest.mark.parametrize(("version", "values"), [("1.30", EVERYTHING), ("1.37", {})])
def test_the_objects_fit_the_schemas_of_kubernetes(version, values):
    for one in render(**values).values():
        if not one["apiVersion"].startswith("monitoring."):
            kubernetes_validate.validate(one, version, strict=True)


def test_settings_restart_the_pods_but_scaling_does_not():
    assert pod(replicas=1, **EVERYTHING) == pod(replicas=5, **EVERYTHING)
    assert pod() != pod(config={"num.partitions": 4})


def test_settings_keep_their_values():
    config = {"log.retention.bytes": 10**12, "auto.create.topics.enable": False, "zero": 0, "rule": "a\\b\nc", "ottla.http.host.names": "mine"}
    text = render(config=config)["ConfigMap/ottla"]["data"]["server.properties"]

    assert {"log.retention.bytes=1000000000000", "auto.create.topics.enable=false", "zero=0", r"rule=a\\b\nc"} <= set(text.splitlines())
    assert "ottla.apps.svc.cluster.local,mine\n" in text


def test_the_monitor_gives_the_job_name_that_the_alerts_expect():
    objects = render(monitoring={"enabled": True})
    assert pod()["metadata"]["labels"][objects["PodMonitor/ottla"]["spec"]["jobLabel"]] == "ottla"
    assert 'up{job="ottla"}' in str(objects["PrometheusRule/ottla"]["spec"]["groups"])


def test_a_stop_removes_no_node():
    assert "Job/ottla-resize" not in render(replicas=0)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replicaCount": 5}, "replicaCount"),
        ({"auth": {"tokensecret": "token"}}, "tokensecret"),
        ({"config": {"log.dirs": "/elsewhere"}}, "the chart chooses log.dirs"),
        ({"external": {"enabled": True, "type": "NodePort"}}, "auth.tokenSecret"),
        ({"external": {"enabled": True, "allowUnauthenticated": True, "host": "one.example.com"}}, "name of its own"),
    ],
)
def test_mistakes_are_refused(values, message):
    with pytest.raises(CommandError, match=message):
        render(**values)
