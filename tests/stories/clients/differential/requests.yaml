# `setup` runs before the requests that are generated from kinds.yaml, and `requests` after them.
setup:
  - {do: POST /api/v1/namespaces, body: {metadata: {name: diff}}}
  - {do: POST /api/v1/namespaces, body: {metadata: {name: other}}}
  - {do: POST /api/v1/namespaces, body: {metadata: {name: x, labels: {policed: "yes"}}}}
  - do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
    body:
      metadata: {name: widgets.example.com}
      spec:
        group: example.com
        scope: Namespaced
        names: {plural: widgets, kind: Widget}
        versions:
          - &v1
            name: v1
            served: true
            storage: true
            subresources: {status: {}}
            schema:
              openAPIV3Schema:
                type: object
                properties:
                  spec:
                    type: object
                    properties:
                      size: {type: integer, x-kubernetes-validations: [{rule: self > 0}]}
                      colour: {type: string, default: red}
                      free: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  status: {type: object, properties: {size: {type: integer}}}
          - {<<: *v1, name: v2, storage: false}
  - {do: GET /apis/example.com/v1/widgets, until: 200}

requests:
  # Bodies
  - {name: YAML booleans, do: &maps POST /api/v1/namespaces/x/configmaps, type: yaml, body: "{metadata: {name: a}, data: {k: yes}}"}
  - {name: YAML boolean key, do: *maps, type: yaml, body: "{metadata: {name: a}, data: {on: v}}"}
  - {name: YAML duplicate, do: *maps, type: yaml, body: "metadata: {name: b}\ndata:\n  k: a\n  k: b\n"}
  - {name: YAML syntax, do: *maps, type: yaml, body: "a: ["}
  - {name: JSON duplicate, do: *maps, body: '{"metadata":{"name":"c"},"data":{"a":"1","a":"2"},"dta":{}}'}
  - {name: unknown before duplicate, do: *maps, body: '{"dta":1,"metadata":{"name":"f","name":"f"}}'}
  - {name: JSON syntax, do: *maps, body: '{"a":'}
  - {name: JSON list, do: *maps, body: "[]"}
  - {name: no body, do: *maps}
  - {name: charset, do: *maps, type: "application/json; charset=utf-8", body: {metadata: {name: d}}}
  - {name: protobuf without prefix, do: *maps, type: protobuf, body: hello}
  - {name: protobuf truncated, do: *maps, type: protobuf, body: "k8s\0\n\x7fa"}
  - {name: other kind, do: *maps, type: protobuf, body: {apiVersion: v1, kind: Secret, metadata: {name: e}}}
  - name: YAML anchors
    do: POST /apis/apps/v1/namespaces/x/deployments
    type: yaml
    body: |
      metadata: {name: web, labels: &labels {app: web}}
      spec:
        replicas: 0o2
        minReadySeconds: 010
        selector: {matchLabels: *labels}
        template:
          metadata: {labels: {<<: *labels, extra: "on"}}
          spec:
            containers:
              - &c {name: a, image: a, resources: {limits: {cpu: 0.1, memory: 1e3}}}
              - {<<: *c, name: b}

  # Negotiation
  - {do: &map GET /api/v1/namespaces/x/configmaps/d, accept: "application/json;q=0.5, application/yaml"}
  - {do: *map, accept: "*/*, application/yaml"}
  - {do: *map, accept: "text/html, application/*;q=0.1"}
  - {do: *map, accept: text/html}
  - {do: *map, accept: "application/json;as=Nope;g=a;v=b, application/yaml"}
  - {do: *map, accept: "application/yaml;as=Table;g=meta.k8s.io;v=v1"}
  - {do: *map, accept: "application/vnd.kubernetes.protobuf;as=Table;g=meta.k8s.io;v=v1"}
  - {do: GET /api/v1/namespaces/x/configmaps/none, accept: protobuf}
  - {do: GET /api/v1/namespaces/x/configmaps/none, accept: yaml}
  - {do: "GET /api/v1/namespaces/x/secrets", accept: yaml}
  - {do: "GET /api/v1/namespaces/x/secrets?watch=true&timeoutSeconds=1", accept: yaml}
  - {do: GET /apis/autoscaling, accept: protobuf}

  # Lists and watches
  - {do: "GET /api/v1/namespaces/x/configmaps?limit=2", accept: metadatas}
  - {do: "GET /api/v1/namespaces/x/configmaps?limit=1&resourceVersion=0", accept: metadatas}
  - {do: "GET /api/v1/namespaces/x/secrets?sendInitialEvents=true"}
  - {do: "GET /api/v1/namespaces/x/configmaps/d?watch=false"}
  - {do: "GET /api/v1/watch/namespaces/x/configmaps/d?watch=true&timeoutSeconds=1"}
  - {do: "GET /api/v1/namespaces/x/configmaps?watch=true&timeoutSeconds=1&fieldSelector=metadata.name=d", accept: metadata}

  # Patches and subresources
  - {name: new list item, do: &web PATCH /apis/apps/v1/namespaces/x/deployments/web, type: strategic, body: {spec: {template: {spec: {containers: [{name: c, image: c}]}}}}}
  - {name: reordered items, do: *web, type: strategic, body: {spec: {template: {spec: {containers: [{name: b, image: b}, {name: d, image: d}, {name: c}]}}}}}
  - {name: element order, do: *web, type: strategic, body: {spec: {template: {spec: {$setElementOrder/containers: [{name: c}, {name: b}], containers: [{name: d, $patch: delete}]}}}}}
  - {name: retained keys, do: *web, type: strategic, body: {spec: {strategy: {$retainKeys: [type], type: Recreate}}}}
  - {name: missing merge key, do: *web, type: strategic, body: {spec: {template: {spec: {containers: [{image: c}]}}}}}
  - {name: patch of a wrong type, do: *web, type: merge, body: {spec: {replicas: many}}}
  - {name: sloppy patch, do: *web, type: merge, body: &sloppy '{"spec":{"paused":true,"paused":false,"x":1}}'}
  - {name: strict patch, do: "PATCH /apis/apps/v1/namespaces/x/deployments/web?fieldValidation=Strict", type: merge, body: *sloppy}
  - {do: GET /apis/apps/v1/namespaces/x/deployments/web/scale, accept: protobuf}
  - {do: PUT /apis/apps/v1/namespaces/x/deployments/web/scale, type: protobuf, body: {apiVersion: autoscaling/v1, kind: Scale, metadata: {name: web}, spec: {replicas: 0}}}
  - {do: POST /api/v1/namespaces/x/pods, body: {metadata: {name: a}, spec: {containers: [{name: a, image: a}]}}}
  - {do: PATCH /api/v1/namespaces/x/pods/a/ephemeralcontainers, type: strategic, body: {spec: {hostname: ignored, ephemeralContainers: [{name: debug, image: sh}]}}}
  - {do: GET /api/v1/namespaces/x/pods/a/log}
  - {do: "POST /api/v1/namespaces/x/pods/a/exec?command=sh&stdout=true"}
  - {do: POST /api/v1/namespaces/x/pods/a/eviction, body: {apiVersion: policy/v1, kind: Eviction, metadata: {name: a}}}

  # Deletion
  - {do: DELETE /api/v1/namespaces/default}
  - {name: foreground, do: &delete DELETE /api/v1/namespaces/x/configmaps/d, type: protobuf, body: {apiVersion: v1, kind: DeleteOptions, propagationPolicy: Foreground}}
  - {name: then orphan, do: *delete, type: yaml, body: {propagationPolicy: Orphan}}
  - {name: two policies, do: *delete, body: {propagationPolicy: Orphan, orphanDependents: true}}
  - {name: then background, do: *delete, body: {propagationPolicy: Background}}

  # One object in two versions
  - {do: POST /api/v1/namespaces/x/events, body: {metadata: {name: a}, involvedObject: {namespace: x, name: a}, message: a, count: 1, source: {component: c}}}
  - {do: PATCH /apis/events.k8s.io/v1/namespaces/x/events/a, type: merge, body: {metadata: {labels: {a: b}}}}
  - {do: "GET /apis/events.k8s.io/v1/namespaces/x/events?fieldSelector=regarding.name=a"}
  - {do: "GET /api/v1/namespaces/x/events?fieldSelector=source=c"}
  - do: POST /apis/autoscaling/v2/namespaces/x/horizontalpodautoscalers
    body:
      metadata: {name: a}
      spec:
        scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
        maxReplicas: 2
        behavior: {}
        metrics:
          - {type: Pods, pods: {metric: {name: load}, target: {type: AverageValue, averageValue: 1k}}}
          - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}
  - {do: "PATCH /apis/autoscaling/v1/namespaces/x/horizontalpodautoscalers/a?fieldManager=old", type: merge, body: {spec: {targetCPUUtilizationPercentage: 70}}}
  - {do: GET /apis/autoscaling/v2/namespaces/x/horizontalpodautoscalers/a}

  # Reviews
  - {do: POST /apis/authentication.k8s.io/v1/tokenreviews, body: {spec: {token: wrong}}}
  - {do: POST /apis/authentication.k8s.io/v1/tokenreviews, body: {spec: {}}}
  - {do: POST /apis/authorization.k8s.io/v1/subjectaccessreviews, type: protobuf, accept: protobuf, body: {apiVersion: authorization.k8s.io/v1, kind: SubjectAccessReview, spec: {user: a, extra: {a: [b]}, resourceAttributes: {verb: get, resource: pods}}}}

  # Admission policies
  - {name: parameters, do: *maps, body: {metadata: {name: limits}, data: {max: "1"}}}
  - do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
    body:
      metadata: {name: small}
      spec:
        paramKind: {apiVersion: v1, kind: ConfigMap}
        matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: ["*"], operations: [CREATE, UPDATE], resources: [secrets]}]}
        matchConditions: [{name: exempt, expression: "request.name != 'exempt'"}]
        variables: [{name: keys, expression: size(object.data)}]
        validations:
          - {expression: variables.keys <= int(params.data.max), messageExpression: "string(variables.keys) + ' keys in ' + namespaceObject.metadata.name"}
          - {expression: oldObject == null, reason: Forbidden}
  - do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings
    body:
      metadata: {name: small}
      spec:
        policyName: small
        validationActions: [Deny]
        paramRef: {name: limits, parameterNotFoundAction: Deny}
        matchResources: {namespaceSelector: {matchLabels: {policed: "yes"}}}
  - {name: denied, do: &secrets "POST /api/v1/namespaces/x/secrets?dryRun=All", until: 422, body: &large {metadata: {name: large}, stringData: {a: a, b: b}}}
  - {name: other namespace, do: POST /api/v1/namespaces/diff/secrets, body: *large}
  - {name: exempt, do: *secrets, body: {<<: *large, metadata: {name: exempt}}}
  - {name: evaluation error, do: *secrets, body: {metadata: {name: empty}}}
  - {name: admitted, do: POST /api/v1/namespaces/x/secrets, until: 201, body: {metadata: {name: a}, stringData: {a: a}}}
  - {name: denied update, do: PATCH /api/v1/namespaces/x/secrets/a, type: merge, body: {stringData: {a: b}}}
  - {do: PATCH /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/small, type: merge, body: {spec: {validationActions: [Warn]}}}
  - {name: warned, do: *secrets, until: 201, body: *large}
  - {do: DELETE /api/v1/namespaces/x/configmaps/limits}
  - {name: missing parameters, do: *secrets, until: 422, body: *large}
