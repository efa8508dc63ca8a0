# What the embedded hub enforces by itself, for a hub on Kubernetes 1.30 or later. See docs/teams.md.
# `muster team create` creates these objects if they are missing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-bindings
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [cluster.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [managedclustersetbindings]
  matchConditions:
    - name: names-a-new-set
      expression: oldObject == null || object.spec.clusterSet != oldObject.spec.clusterSet
  validations:
    - expression: >-
        authorizer.group('cluster.open-cluster-management.io').resource('managedclustersets')
        .subresource('bind').name(object.spec.clusterSet).check('create').allowed()
      reason: Forbidden
      messageExpression: "'the user cannot bind cluster set ' + object.spec.clusterSet"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-bindings
spec:
  policyName: muster-bindings
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-clusters
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [cluster.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [managedclusters]
  variables:
    # The labels that a cluster cannot give itself. A trailing * stands for any rest.
    - name: reserved
      expression: "[]"
    - name: labels
      expression: object.metadata.?labels.orValue({})
    - name: oldLabels
      expression: "oldObject == null ? {} : oldObject.metadata.?labels.orValue({})"
    - name: notes
      expression: object.metadata.?annotations.orValue({})
    - name: oldNotes
      expression: "oldObject == null ? {} : oldObject.metadata.?annotations.orValue({})"
    - name: sets
      expression: >-
        [variables.oldLabels, variables.labels]
        .map(all, all[?'cluster.open-cluster-management.io/clusterset'].orValue(''))
        .map(name, name == '' ? 'default' : name)
    - name: isAgent
      expression: oldObject != null && request.userInfo.username.startsWith('system:open-cluster-management:')
    - name: isJoining
      expression: oldObject == null && request.userInfo.username.startsWith('system:bootstrap:')
  validations:
    - expression: >-
        variables.sets[0] == variables.sets[1] || (oldObject == null ? [variables.sets[1]] : variables.sets)
        .all(name, authorizer.group('cluster.open-cluster-management.io').resource('managedclustersets')
        .subresource('join').name(name).check('create').allowed())
      reason: Forbidden
      message: the user cannot move a cluster into or out of that cluster set
    - expression: >-
        !variables.isAgent || oldObject.spec.?taints.orValue([]).all(it, it in object.spec.?taints.orValue([]))
      reason: Forbidden
      message: a cluster cannot change spec.taints
    - expression: >-
        !variables.isAgent || !object.spec.?hubAcceptsClient.orValue(false)
        || oldObject.spec.?hubAcceptsClient.orValue(false)
      reason: Forbidden
      message: a cluster cannot change spec.hubAcceptsClient
    - expression: >-
        !variables.isAgent || variables.oldLabels.all(key, variables.labels[?key] == variables.oldLabels[?key])
      reason: Forbidden
      message: a cluster cannot change the labels that it has
    - expression: >-
        !variables.isAgent && !variables.isJoining || variables.labels.all(key, key in variables.oldLabels
        || !variables.reserved.exists(it, it == key || it.endsWith('*') && key.startsWith(it.substring(0, size(it) - 1))))
      reason: Forbidden
      message: a cluster cannot change the labels that are reserved
    - expression: >-
        !variables.isAgent || [variables.notes, variables.oldNotes].all(all, all.all(key,
        !key.startsWith('muster.dev/') || variables.notes[?key] == variables.oldNotes[?key]))
      reason: Forbidden
      message: a cluster cannot change the annotations of muster
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-clusters
spec:
  policyName: muster-clusters
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-sets
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [work.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [manifestworkreplicasets]
  variables:
    - name: accounts
      expression: >-
        [oldObject, object].map(set, set == null ? optional.none()
        : set.?spec.?manifestWorkTemplate.?executor.?subject.?serviceAccount)
        .map(it, it.hasValue() ? it.value()['namespace'] + ':' + it.value().name : '')
    - name: label
      expression: namespaceObject.metadata.?labels[?'muster.dev/executor'].orValue('')
    - name: tied
      expression: >-
        variables.label == '' ? '' : variables.label.contains('.')
        ? variables.label.replace('.', ':', 1) : variables.label + ':muster-executor'
    - name: isChanged
      expression: >-
        oldObject == null || object.?spec != oldObject.?spec
        || ['overrides', 'parts', 'secretRefs', 'secretSnapshots', 'substitute'].exists(field,
        object.metadata.?annotations[?('muster.dev/' + field)] != oldObject.metadata.?annotations[?('muster.dev/' + field)])
    - name: references
      expression: object.?spec.?secretRefs.orValue([])
    - name: isAnnotated
      expression: object.metadata.?annotations[?'muster.dev/secretRefs'].hasValue()
    - name: secrets
      expression: authorizer.group('').resource('secrets').namespace(request.namespace)
    - name: readsAll
      expression: variables.secrets.check('get').allowed()
  validations:
    - expression: >-
        variables.tied == '' || variables.accounts[1] in ['', variables.accounts[0], variables.tied]
      reason: Forbidden
      messageExpression: "'the sets of this namespace cannot name another executor than ' + variables.tied"
    - expression: >-
        variables.tied != '' || variables.accounts[1] in ['', variables.accounts[0]]
        || authorizer.group('work.open-cluster-management.io').resource('manifestworks').namespace(request.namespace)
        .name('system:serviceaccount:' + variables.accounts[1]).check('execute-as').allowed()
      reason: Forbidden
      messageExpression: "'the user lacks execute-as for the executor ' + variables.accounts[1]"
    # An expression can afford two checks, and cannot read the JSON of an annotation.
    - expression: >-
        size(variables.references) == 0 && !variables.isAnnotated || !variables.isChanged || variables.readsAll
        || !variables.isAnnotated && size(variables.references) <= 2
        && variables.references.all(it, variables.secrets.name(it.name).check('get').allowed())
      reason: Forbidden
      message: "secretRefs: the user cannot read these Secrets; more than two, or the annotation, need all Secrets of the namespace"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-sets
spec:
  policyName: muster-sets
  validationActions: [Deny]
