# One row per kind and version. tests/peers/clients/differential/kind.go generates the requests.
- path: /api/v1/namespaces/diff/configmaps
  object:
    apiVersion: v1
    kind: ConfigMap
    data: {a: b, "on": "yes", empty: ""}
    binaryData: {b: AAEC}
  change: {data: {a: c}}
  variants:
    null value: {data: {k: null}}
    number: {data: {k: 1}}
    list: {data: []}
    bad key: {data: {a/b: c}}
    bad base64: {binaryData: {b: "%%%"}}
    same key twice: {binaryData: {a: AAEC}}
    false pointer: {immutable: false}
    generated name: {metadata: {name: "", generateName: generated-}}
    other namespace: {metadata: {namespace: other}}
    bad time: {metadata: {creationTimestamp: 5}}
    bad finalizer: {metadata: {finalizers: [a b]}}
    both collector finalizers: {metadata: {finalizers: [orphan, foregroundDeletion]}}
    incomplete owner: {metadata: {ownerReferences: [{apiVersion: v1, kind: Node, name: a}]}}
    duplicate owner: {metadata: {ownerReferences: [&owner {apiVersion: v1, kind: Node, name: a, uid: u}, *owner]}}
    no type: {apiVersion: "", kind: ""}

- path: /api/v1/namespaces/diff/secrets
  object:
    apiVersion: v1
    kind: Secret
    data: {a: AAEC}
    stringData: {b: text}
  change: {data: {a: AAED}}
  frozen: {type: other}
  variants:
    tls without keys: {type: kubernetes.io/tls}
    empty type: {type: ""}

- path: /api/v1/namespaces/diff/endpoints
  object:
    apiVersion: v1
    kind: Endpoints
    metadata: {name: external}
    subsets: [{addresses: [{ip: 10.1.1.1}], ports: [{port: 80}]}]

- path: /api/v1/namespaces/diff/events
  object:
    apiVersion: v1
    kind: Event
    involvedObject: {kind: Pod, namespace: diff, name: a}
    reason: Started
    message: started
    type: Normal
    source: {component: kubelet}
  change: {count: 2}
  variants:
    time zone: {firstTimestamp: "2001-01-01T03:00:00.5+02:00"}

- path: /api/v1/namespaces/other/limitranges
  object:
    apiVersion: v1
    kind: LimitRange
    spec: {limits: [{type: Container, max: {cpu: 2}, min: {memory: 1Mi}}]}

- path: /api/v1/namespaces
  object:
    apiVersion: v1
    kind: Namespace
  status: {conditions: [{type: A, status: "True"}]}
  variants:
    own finalizer: {spec: {finalizers: [example.com/a]}}

- path: /api/v1/nodes
  object:
    apiVersion: v1
    kind: Node
    spec: {podCIDR: 10.1.0.0/24}
    status: {capacity: {cpu: 2}}
  change: {spec: {unschedulable: true}}
  status: {conditions: [{type: Ready, status: "True"}], addresses: [{type: InternalIP, address: 10.0.0.1}]}

- path: /api/v1/persistentvolumes
  object:
    apiVersion: v1
    kind: PersistentVolume
    spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1024Mi}, hostPath: {path: /a}}
  change: {spec: {storageClassName: a}}
  status: {phase: Available}

- path: /api/v1/namespaces/diff/persistentvolumeclaims
  object:
    apiVersion: v1
    kind: PersistentVolumeClaim
    spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  change: {spec: {volumeName: a}}
  status: {phase: Bound, capacity: {storage: 2Gi}, accessModes: [ReadWriteOnce]}
  frozen: {spec: {volumeMode: Block}}
  variants:
    fraction: {spec: {resources: {requests: {storage: 1.5Gi}}}}
    bad mode: {spec: {accessModes: [Never]}}

- path: /api/v1/namespaces/diff/pods
  object:
    apiVersion: v1
    kind: Pod
    spec: &pod
      serviceAccountName: a
      hostNetwork: false
      initContainers: [{name: init, image: init}]
      containers:
        - name: a
          image: a:1
          ports: [{containerPort: 80}]
          env: [{name: A, value: ""}, {name: B, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: C, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}]
          resources: {limits: {cpu: 0.1, memory: 1e3}}
          readinessProbe: {httpGet: {port: http}}
          livenessProbe: {grpc: {port: 90}}
          lifecycle: {preStop: {httpGet: {port: 80}}}
          volumeMounts: [{name: a, mountPath: /a}]
      volumes:
        - {name: a}
        - {name: b, configMap: {name: b}}
        - {name: c, projected: {sources: [{serviceAccountToken: {path: t}}]}}
  change: {spec: {activeDeadlineSeconds: 5}}
  status: {phase: Running, podIP: 10.1.1.1, conditions: [{type: Ready, status: "True"}]}
  frozen: {spec: {hostname: a}}
  variants:
    quantities: {spec: {containers: [{name: a, image: a, resources: {requests: {cpu: "0.0001", memory: "1e3", ephemeral-storage: "0.5Ki"}, limits: {cpu: "1000m", memory: "+12000k", ephemeral-storage: "1.G"}}}]}}
    guaranteed: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: 1, memory: 1Gi}}}]}}
    bad quantity: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: lots}}}]}}
    bad suffix: {spec: {containers: [{name: a, image: a, resources: {limits: {cpu: 1mm}}}]}}
    request over limit: {spec: {containers: [{name: a, image: a, resources: {requests: {cpu: 2}, limits: {cpu: 1}}}]}}
    fractional port: {spec: {containers: [{name: a, image: a, ports: [{containerPort: 1.5}]}]}}
    overflowing port: {spec: {containers: [{name: a, image: a, ports: [{containerPort: 4294967296}]}]}}
    large port: {spec: {containers: [{name: a, image: a, ports: [{containerPort: 70000}]}]}}
    bad protocol: {spec: {containers: [{name: a, image: a, ports: [{containerPort: 1, protocol: HTTP}]}]}}
    bad pull policy: {spec: {containers: [{name: a, image: a, imagePullPolicy: Sometimes}]}}
    null argument: {spec: {containers: [{name: a, image: a, args: [a, null]}]}}
    string for list: {spec: {containers: [{name: a, image: a, args: a}]}}
    missing volume: {spec: {containers: [{name: a, image: a, volumeMounts: [{name: x, mountPath: /x}]}]}}
    empty probe: {spec: {containers: [{name: a, image: a, livenessProbe: {}}]}}
    no image: {spec: {containers: [{name: a}]}}
    duplicate container: {spec: {containers: [{name: a, image: a}, {name: a, image: a}]}}
    bad host alias: {spec: {hostAliases: [{ip: nowhere}]}}
    host network: {spec: {hostNetwork: true}}
    unknown priority: {spec: {priorityClassName: nope}}
    system priority: {spec: {priorityClassName: system-node-critical}}
    string for object: {spec: a}
    bad toleration: {spec: {tolerations: [{key: a, operator: Exists, value: b}]}}

- path: /api/v1/namespaces/diff/podtemplates
  object:
    apiVersion: v1
    kind: PodTemplate
    template: &template {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}
  change: {template: {spec: {hostname: a}}}

- path: /api/v1/namespaces/diff/replicationcontrollers
  object:
    apiVersion: v1
    kind: ReplicationController
    spec: {template: *template}
  change: {spec: {replicas: 0}}
  status: {replicas: 1}

- path: /api/v1/namespaces/other/resourcequotas
  object:
    apiVersion: v1
    kind: ResourceQuota
    spec: {hard: {pods: 10, limits.cpu: 1500m}}
  change: {spec: {hard: {pods: 5}}}
  status: {hard: {pods: 5, limits.cpu: 2}, used: {pods: 1}}

- path: /api/v1/namespaces/diff/serviceaccounts
  object:
    apiVersion: v1
    kind: ServiceAccount
    secrets: [{name: a}]
  change: {automountServiceAccountToken: false}

- path: /api/v1/namespaces/diff/services
  object:
    apiVersion: v1
    kind: Service
    spec: {clusterIP: 10.0.0.10, selector: {app: a}, ports: [{port: 80}]}
  change: {spec: {sessionAffinity: ClientIP, clusterIP: "", clusterIPs: []}}
  status: {loadBalancer: {}}
  frozen: {spec: {clusterIP: 10.0.0.11}}
  variants:
    headless: {spec: {clusterIP: None}}
    external: {spec: {type: ExternalName, clusterIP: "", externalName: a.example}}
    node port: {spec: {type: LoadBalancer, ports: [{port: 80, nodePort: 30080, targetPort: http}]}}
    unnamed ports: {spec: {ports: [{port: 80}, {port: 81}]}}
    bad type: {spec: {type: Magic}}
    boolean port: {spec: {ports: [{port: 80, targetPort: true}]}}
    leading digit: {metadata: {name: 1a}}
    outside the range: {spec: {clusterIP: 192.168.0.1}}

- path: /apis/apps/v1/namespaces/diff/controllerrevisions
  object:
    apiVersion: apps/v1
    kind: ControllerRevision
    revision: 1
    data: {a: null, b: [{}]}
  change: {revision: 2}

- path: /apis/apps/v1/namespaces/diff/daemonsets
  object:
    apiVersion: apps/v1
    kind: DaemonSet
    spec: {selector: {matchLabels: {app: a}}, template: *template}
  change: {spec: {template: {spec: {hostname: a}}}}
  status: {numberReady: 1}
  frozen: {spec: {selector: {matchLabels: {app: b}}, template: {metadata: {labels: {app: b}}}}}
  variants:
    on delete: {spec: {updateStrategy: {type: OnDelete}}}

- path: /apis/apps/v1/namespaces/diff/deployments
  object:
    apiVersion: apps/v1
    kind: Deployment
    spec: {selector: {matchLabels: {app: a}}, template: {metadata: {labels: {app: a}}, spec: *pod}}
  change: {spec: {replicas: 3}}
  status: {replicas: 3, readyReplicas: 0, conditions: [{type: Available, status: "False"}]}
  frozen: {spec: {selector: {matchLabels: {app: b}}, template: {metadata: {labels: {app: b}}}}}
  variants:
    negative: {spec: {replicas: -1}}
    quoted number: {spec: {replicas: "1"}}
    nulls: {spec: {replicas: null, strategy: null}, status: null}
    recreate: {spec: {strategy: {type: Recreate}}}
    recreate with surge: {spec: {strategy: {type: Recreate, rollingUpdate: {maxSurge: 1}}}}
    mismatch: {spec: {selector: {matchLabels: {app: b}}}}
    never restarts: {spec: {template: {spec: {restartPolicy: Never}}}}
    wrong case: {spec: {Replicas: 2}}

- path: /apis/apps/v1/namespaces/diff/replicasets
  object:
    apiVersion: apps/v1
    kind: ReplicaSet
    spec: {selector: {matchLabels: {app: a}}, template: *template}
  change: {spec: {replicas: 2}}
  status: {replicas: 2}
  frozen: {spec: {selector: {matchLabels: {app: b}}, template: {metadata: {labels: {app: b}}}}}

- path: /apis/apps/v1/namespaces/diff/statefulsets
  object:
    apiVersion: apps/v1
    kind: StatefulSet
    spec: {selector: {matchLabels: {app: a}}, template: *template, volumeClaimTemplates: [{metadata: {name: data}, spec: *claim}]}
  change: {spec: {replicas: 2}}
  status: {replicas: 2}
  frozen: {spec: {serviceName: b}}
  variants:
    explicit strategy: {spec: {updateStrategy: {type: RollingUpdate}}}

- path: /apis/batch/v1/namespaces/diff/jobs
  object:
    apiVersion: batch/v1
    kind: Job
    spec: &job {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}
  change: {spec: {parallelism: 2}}
  status: {active: 1}
  frozen: {spec: {completions: 7}}

- path: /apis/batch/v1/namespaces/diff/cronjobs
  object:
    apiVersion: batch/v1
    kind: CronJob
    spec: {schedule: "0 * * * *", jobTemplate: {spec: *job}}
  change: {spec: {suspend: true}}
  status: {active: [{name: a}]}
  variants:
    bad schedule: {spec: {schedule: often}}
    bad policy: {spec: {concurrencyPolicy: Maybe}}

- path: /apis/autoscaling/v1/namespaces/other/horizontalpodautoscalers
  object:
    apiVersion: autoscaling/v1
    kind: HorizontalPodAutoscaler
    spec: {scaleTargetRef: &target {apiVersion: apps/v1, kind: Deployment, name: a}, maxReplicas: 3}
  change: {spec: {targetCPUUtilizationPercentage: 50}}
  status: {currentReplicas: 1, desiredReplicas: 2}

- path: /apis/autoscaling/v2/namespaces/diff/horizontalpodautoscalers
  object:
    apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    spec: {scaleTargetRef: *target, maxReplicas: 3, behavior: {scaleDown: {stabilizationWindowSeconds: 5}}}
  change: {spec: {minReplicas: 2}}
  status: {currentReplicas: 1, desiredReplicas: 2, currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 5}}}]}
  variants:
    inverted: {spec: {minReplicas: 4}}

- path: /apis/policy/v1/namespaces/diff/poddisruptionbudgets
  object:
    apiVersion: policy/v1
    kind: PodDisruptionBudget
    spec: {minAvailable: 1, selector: {}}
  change: {spec: {minAvailable: 50%}}
  status: {disruptionsAllowed: 1}
  variants:
    both: {spec: {maxUnavailable: 1}}
    bad operator: {spec: {selector: {matchExpressions: [{key: a, operator: Near}]}}}

- path: /apis/networking.k8s.io/v1/namespaces/diff/ingresses
  object:
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    spec: {rules: [{host: a.example, http: {paths: [{path: /, pathType: Prefix, backend: &backend {service: {name: a, port: {number: 80}}}}]}}]}
  change: {spec: {tls: [{hosts: [a.example]}]}}
  status: {loadBalancer: {ingress: [{ip: 10.1.1.1}]}}
  variants:
    no path type: {spec: {rules: [{http: {paths: [{path: /, backend: *backend}]}}]}}

- path: /apis/networking.k8s.io/v1/ingressclasses
  object:
    apiVersion: networking.k8s.io/v1
    kind: IngressClass
    spec: {controller: example.com/a}
  change: {spec: {parameters: {kind: A, name: a, apiGroup: example.com}}}
  frozen: {spec: {controller: example.com/b}}

- path: /apis/networking.k8s.io/v1/namespaces/diff/networkpolicies
  object:
    apiVersion: networking.k8s.io/v1
    kind: NetworkPolicy
    spec: {egress: [{ports: [{port: 53}]}, {}]}
  change: {spec: {podSelector: {matchLabels: {a: b}}}}

- path: /apis/networking.k8s.io/v1/ipaddresses
  object:
    apiVersion: networking.k8s.io/v1
    kind: IPAddress
    metadata: {name: 192.168.0.7}
    spec: {parentRef: {group: example.com, resource: things, name: a}}

- path: /apis/networking.k8s.io/v1/servicecidrs
  object:
    apiVersion: networking.k8s.io/v1
    kind: ServiceCIDR
    spec: {cidrs: [10.9.0.0/24]}
  dryRun: true

- path: /apis/discovery.k8s.io/v1/namespaces/diff/endpointslices
  object:
    apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    addressType: IPv4
    endpoints: [{addresses: [10.1.1.1]}]
    ports: [{port: 80}]
  change: {ports: []}
  frozen: {addressType: FQDN}

- path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
  change: {rules: []}
  variants:
    no verbs: {rules: [{apiGroups: [""], resources: [pods]}]}

- path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    roleRef: {kind: ClusterRole, name: view}
    subjects: [{kind: User, name: a}, {kind: ServiceAccount, namespace: a, name: b}]
  frozen: {roleRef: {name: edit}}

- path: /apis/rbac.authorization.k8s.io/v1/namespaces/diff/roles
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
  change: {rules: []}
  variants:
    no verbs: {rules: [{apiGroups: [""], resources: [pods]}]}

- path: /apis/rbac.authorization.k8s.io/v1/namespaces/diff/rolebindings
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    roleRef: {kind: ClusterRole, name: view}
    subjects: [{kind: User, name: a}, {kind: ServiceAccount, namespace: a, name: b}]
  frozen: {roleRef: {name: edit}}

- path: /apis/storage.k8s.io/v1/storageclasses
  object:
    apiVersion: storage.k8s.io/v1
    kind: StorageClass
    provisioner: example.com/a
  change: {allowVolumeExpansion: true}
  frozen: {provisioner: example.com/b}

- path: /apis/storage.k8s.io/v1/csidrivers
  object:
    apiVersion: storage.k8s.io/v1
    kind: CSIDriver
    spec: {}
  change: {spec: {storageCapacity: true}}
  frozen: {spec: {attachRequired: false}}

- path: /apis/storage.k8s.io/v1/csinodes
  object:
    apiVersion: storage.k8s.io/v1
    kind: CSINode
    spec: {drivers: [{name: a.example.com, nodeID: a}]}

- path: /apis/storage.k8s.io/v1/namespaces/diff/csistoragecapacities
  object:
    apiVersion: storage.k8s.io/v1
    kind: CSIStorageCapacity
    storageClassName: a
    capacity: 1Ti
  change: {capacity: 2048Gi}

- path: /apis/storage.k8s.io/v1/volumeattachments
  object:
    apiVersion: storage.k8s.io/v1
    kind: VolumeAttachment
    spec: {attacher: a, nodeName: a, source: {persistentVolumeName: a}}
  status: {attached: true}

- path: /apis/storage.k8s.io/v1/volumeattributesclasses
  object:
    apiVersion: storage.k8s.io/v1
    kind: VolumeAttributesClass
    driverName: a
    parameters: {a: b}

- path: /apis/scheduling.k8s.io/v1/priorityclasses
  object:
    apiVersion: scheduling.k8s.io/v1
    kind: PriorityClass
    value: -5
  change: {description: low}
  frozen: {value: 6}
  variants:
    empty policy: {preemptionPolicy: ""}
    too high: {value: 2000000000}

- path: /apis/node.k8s.io/v1/runtimeclasses
  object:
    apiVersion: node.k8s.io/v1
    kind: RuntimeClass
    handler: runc
  change: {overhead: {podFixed: {cpu: 0.25}}}
  frozen: {handler: crun}

- path: /apis/coordination.k8s.io/v1/namespaces/diff/leases
  object:
    apiVersion: coordination.k8s.io/v1
    kind: Lease
    spec: {holderIdentity: a, renewTime: "2001-01-01T01:01:01.000100Z"}
  change: {spec: {leaseTransitions: 0}}
  variants:
    zero duration: {spec: {leaseDurationSeconds: 0}}
    whole seconds: {spec: {renewTime: "2001-01-01T01:01:01Z"}}

- path: /apis/events.k8s.io/v1/namespaces/other/events
  object:
    apiVersion: events.k8s.io/v1
    kind: Event
    eventTime: "2001-01-01T01:01:01.000000Z"
    regarding: {kind: Pod, namespace: other, name: a}
    reason: Started
    action: Start
    note: started
    type: Normal
    reportingController: example.com/a
    reportingInstance: a
  change: {series: {count: 2, lastObservedTime: "2002-01-01T01:01:01.000000Z"}}

- path: /apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingWebhookConfiguration
    webhooks: &webhooks
      - name: a.example.com
        admissionReviewVersions: [v1]
        sideEffects: None
        clientConfig: {service: {namespace: a, name: a}}
        rules: &rules [{apiGroups: [unused.example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]
  change: {webhooks: []}

- path: /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    webhooks: *webhooks
  change: {webhooks: []}

- path: /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    spec: {matchConstraints: {resourceRules: *rules}, validations: [{expression: "true"}]}
  change: {spec: {failurePolicy: Ignore}}
  status: {observedGeneration: 1}
  variants:
    syntax error: {spec: {validations: [{expression: "1 +"}]}}

- path: /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    spec: {policyName: none, validationActions: [Deny]}
  change: {spec: {matchResources: {}}}

- path: /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
    spec: {matchConstraints: {resourceRules: *rules}, reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a'}]"}}]}

- path: /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings
  object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicyBinding
    spec: {policyName: none}

- path: /apis/certificates.k8s.io/v1/certificatesigningrequests
  object:
    apiVersion: certificates.k8s.io/v1
    kind: CertificateSigningRequest
    spec:
      signerName: example.com/a
      usages: [client auth]
      username: forged
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBQkNTK1YxdWF4RFg2QjFCRHh1dQpCR2ZOVCtTNHlod3prN0RXVnVGcVB0QW5vQUF3QlFZREsyVndBMEVBejRvc2IycjdmbU9kR3dKV0liOWRnVk9rClpEUXNyTzY5ajNHRzV1dVlHQ0Q3SGhyYy9GYzZvZWovQXdXRERWSm5QOW00dEFvLzNkc0l1RlVxTkpjdURRPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  change: {spec: {signerName: example.com/b}}
  status: {conditions: [{type: Approved, status: "True"}, {type: Other, status: "True"}]}
  variants:
    short lived: {spec: {expirationSeconds: 5}}

- path: /apis/resource.k8s.io/v1/deviceclasses
  object:
    apiVersion: resource.k8s.io/v1
    kind: DeviceClass
    spec: {}
  change: {spec: {config: [{opaque: {driver: a.example.com, parameters: {a: 1}}}]}}

- path: /apis/resource.k8s.io/v1/namespaces/diff/resourceclaims
  object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceClaim
    spec: &devices {devices: {requests: [{name: a, exactly: {deviceClassName: a}}]}}

- path: /apis/resource.k8s.io/v1/namespaces/diff/resourceclaimtemplates
  object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceClaimTemplate
    spec: {spec: *devices}

- path: /apis/resource.k8s.io/v1/resourceslices
  object:
    apiVersion: resource.k8s.io/v1
    kind: ResourceSlice
    spec: {driver: a.example.com, nodeName: a, pool: {name: a, resourceSliceCount: 1}}
  change: {spec: {pool: {generation: 1}}}

- path: /apis/flowcontrol.apiserver.k8s.io/v1/flowschemas
  object:
    apiVersion: flowcontrol.apiserver.k8s.io/v1
    kind: FlowSchema
    spec: {priorityLevelConfiguration: {name: exempt}}
  dryRun: true

- path: /apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations
  object:
    apiVersion: flowcontrol.apiserver.k8s.io/v1
    kind: PriorityLevelConfiguration
    spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}

- path: /apis/apiregistration.k8s.io/v1/apiservices
  object:
    apiVersion: apiregistration.k8s.io/v1
    kind: APIService
    metadata: {name: v1.unused.example.com}
    spec: {group: unused.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: a, name: a}}
  dryRun: true

- path: /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  object:
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: things.example.com}
    spec:
      group: example.com
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions:
        - name: v1
          served: true
          storage: true
          schema:
            openAPIV3Schema:
              type: object
              properties:
                a: {type: array, items: {type: number, minimum: 0, maximum: 1.5, default: 1}}
                b: {type: object, additionalProperties: {type: string, enum: [a, b], nullable: false}}
                c: {type: object, additionalProperties: true}
  dryRun: true
  variants:
    webhook: {spec: {conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: a, name: a}}}}}}
    bad scope: {spec: {scope: Galaxy}}

- path: /apis/example.com/v1/namespaces/diff/widgets
  object:
    apiVersion: example.com/v1
    kind: Widget
    spec: {size: 1, free: {a: null}}
  change: {spec: {size: 2}}
  status: {size: 1}
  frozen: {spec: {size: 0}}
  variants:
    wrong type: {spec: {size: big}}
    null with default: {spec: {colour: null}}
    unknown: {spec: {shape: round}}

- path: /apis/example.com/v2/namespaces/other/widgets
  object:
    apiVersion: example.com/v2
    kind: Widget
    spec: {size: 1, free: {a: null}}
  change: {spec: {size: 2}}
  status: {size: 1}
  frozen: {spec: {size: 0}}
  variants:
    wrong type: {spec: {size: big}}
    null with default: {spec: {colour: null}}
    unknown: {spec: {shape: round}}
