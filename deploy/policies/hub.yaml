# Who may write what on a hub. The embedded hub has these policies built in. A hub on Kubernetes 1.30 or
# later installs them, and ships no referenced Secret without them. See docs/teams.md.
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
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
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
  name: muster-cluster-writes
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [cluster.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [managedclusters]
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
  variables:
    # The labels that a cluster cannot ask for. The hub fills in registration.reserved_labels.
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
      expression: >-
        oldObject != null && ([request.userInfo.username] + request.userInfo.groups)
        .exists(it, it.startsWith('system:open-cluster-management:'))
    - name: mayAccept
      expression: >-
        authorizer.group('register.open-cluster-management.io').resource('managedclusters')
        .subresource('accept').name(request.name).check('update').allowed()
    - name: barredLabels
      expression: >-
        (variables.labels.map(key, key) + variables.oldLabels.map(key, key))
        .filter(key, variables.labels[?key] != variables.oldLabels[?key])
        .filter(key, variables.isAgent || oldObject == null && variables.reserved
        .exists(it, it == key || it.endsWith('*') && key.startsWith(it.substring(0, size(it) - 1))))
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
        !object.?spec.?hubAcceptsClient.orValue(false)
        || oldObject != null && oldObject.?spec.?hubAcceptsClient.orValue(false) || variables.mayAccept
      reason: Forbidden
      message: the user cannot update the HubAcceptsClient field
    - expression: size(variables.barredLabels) == 0 || oldObject == null && variables.mayAccept
      reason: Forbidden
      messageExpression: "'a cluster cannot change the label ' + variables.barredLabels[0]"
    - expression: >-
        !variables.isAgent || [variables.notes, variables.oldNotes].all(all, all.all(key,
        !key.startsWith('muster.dev/') || variables.notes[?key] == variables.oldNotes[?key]))
      reason: Forbidden
      message: a cluster cannot change the annotations of muster
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-cluster-writes
spec:
  policyName: muster-cluster-writes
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
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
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
        || ['overrides', 'parts', 'secretRefs', 'secretSnapshots', 'substitute', 'guard'].exists(field,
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
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-history
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [controllerrevisions]
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [secrets]
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
    - name: is-no-controller-of-kubernetes
      expression: >-
        !('system:serviceaccounts:kube-system' in request.userInfo.groups)
        && request.userInfo.username != 'system:kube-controller-manager'
  validations:
    - expression: >-
        authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).subresource('status').check('patch').allowed()
      reason: Forbidden
      message: only the hub writes the history of a set
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-history
spec:
  policyName: muster-history
  validationActions: [Deny]
  matchResources:
    objectSelector:
      matchExpressions: [{key: muster.dev/replicaset, operator: Exists}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-snapshots
spec:
  policyName: muster-history
  validationActions: [Deny]
  matchResources:
    objectSelector:
      matchExpressions: [{key: muster.dev/snapshot-of, operator: Exists}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-previews
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [controllerrevisions]
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
  variables:
    - name: sets
      expression: >-
        authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace)
  validations:
    - expression: >-
        object.metadata.name.startsWith('muster-preview-')
        || !variables.sets.check('preview').allowed() || variables.sets.check('patch').allowed()
      reason: Forbidden
      message: the user may only ask for previews
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-previews
spec:
  policyName: muster-previews
  validationActions: [Deny]
