"""Uses the typed and the dynamic Python client. The typed one rejects incomplete responses."""

import os

from kubernetes import client, config, dynamic, utils, watch

config.load_kube_config()
api, apps, core = client.ApiClient(), client.AppsV1Api(), client.CoreV1Api()
print(client.VersionApi().get_code().minor, client.CoreApi().get_api_versions().versions)
start = apps.list_namespaced_deployment("default").metadata.resource_version
utils.create_from_yaml(api, "objects.yaml")
utils.create_from_yaml(api, "chart/crds/gears.yaml")
print(core.read_namespaced_pod("shell", "default").spec)
print(apps.patch_namespaced_deployment_scale("web", "default", {"spec": {"replicas": 2}}).spec)

cache = os.environ["HOME"] + "/discovery.json"
resources = dynamic.DynamicClient(api, cache_file=cache).resources
body = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": 3}}
resources.get(api_version="apps/v1", kind="Deployment").server_side_apply(
    body=body, namespace="default", field_manager="python", force_conflicts=True
)

apps.delete_namespaced_deployment("web", "default")
for event in watch.Watch().stream(apps.list_namespaced_deployment, "default", resource_version=start):
    print(event["type"], event["object"].spec.replicas)
    if event["type"] == "DELETED":
        break
try:
    apps.read_namespaced_deployment("web", "default")
except client.ApiException as error:
    print(error.status)
