"""What the chart renders, and which values it refuses."""

import kubernetes_validate
import pytest
from chart import CommandError, container_of, plain_file, render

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
    assert not [name for name in render(replicas=0) if name.startswith("Job/")]


def reaches(service, workload, pod_name):
    """Whether the Service sends Kafka clients to this pod."""
    labels = {**workload["spec"]["template"]["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": pod_name}
    target = service["spec"]["ports"][0]["targetPort"]
    has_port = any(target in (port["name"], port["containerPort"]) for port in container_of(workload)["ports"])
    return has_port and service["spec"]["selector"].items() <= labels.items()


@pytest.mark.parametrize(("name", "pods"), [("ottla.yaml", ["ottla-0"]), ("cluster.yaml", ["ottla-0", "ottla-1", "ottla-2"])])
def test_the_plain_files_send_no_client_to_the_chart(name, pods):
    plain = plain_file(name)
    chart = render(fullnameOverride="other")
    assert not reaches(plain["Service/ottla"], chart["StatefulSet/other"], "other-0")
    assert reaches(chart["Service/other"], chart["StatefulSet/other"], "other-0")

    # Running pods of 0.2.0 have only this label.
    plain["StatefulSet/ottla"]["spec"]["template"]["metadata"]["labels"] = {"app.kubernetes.io/name": "ottla"}
    assert all(reaches(plain["Service/ottla"], plain["StatefulSet/ottla"], one) for one in pods)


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
