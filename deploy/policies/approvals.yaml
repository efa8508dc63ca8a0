# What hub.restrict_approvals enforces. With that setting, the embedded hub has these policies built in,
# and a hub on Kubernetes 1.30 or later installs them. See docs/stages.md.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-approvals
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
    - name: notes
      expression: object.metadata.?annotations.orValue({})
    - name: oldNotes
      expression: "oldObject == null ? {} : oldObject.metadata.?annotations.orValue({})"
    - name: oldGates
      expression: "oldObject == null ? [] : oldObject.?spec.?gates.orValue([])"
    - name: hadAnnotatedGates
      expression: "'muster.dev/gates' in variables.oldNotes"
    - name: oldBrake
      expression: "oldObject == null ? dyn({}) : dyn(oldObject.?spec.?massRemoval.orValue({}))"
    - name: sets
      expression: >-
        authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).name(object.metadata.name)
    - name: mayApprove
      expression: variables.sets.check('approve').allowed()
  validations:
    - expression: >-
        variables.notes.all(key, !key.startsWith('approved.muster.dev/')
        || variables.notes[?key] == variables.oldNotes[?key]) || variables.mayApprove
      reason: Forbidden
      message: the user cannot approve this set without the verb approve on it
    # An expression cannot read the JSON of an annotation, so every change of that one counts.
    - expression: >-
        variables.oldGates.all(it, it in object.?spec.?gates.orValue([]))
        && (!variables.hadAnnotatedGates || object.?spec.?gates == oldObject.?spec.?gates
        && variables.notes[?'muster.dev/gates'] == variables.oldNotes[?'muster.dev/gates'])
        || variables.mayApprove
      reason: Forbidden
      message: the user cannot remove or change a gate of this set without the verb approve on it
    - expression: >-
        size(variables.oldGates) == 0 && !variables.hadAnnotatedGates
        || object.?spec.?placementRefs == oldObject.?spec.?placementRefs
        && object.?spec.?sizedStages == oldObject.?spec.?sizedStages
        && variables.notes[?'muster.dev/sizedStages'] == variables.oldNotes[?'muster.dev/sizedStages']
        || variables.mayApprove
      reason: Forbidden
      message: >-
        the user cannot change the placements or the strategy that have the gates of this set
        without the verb approve on it
    # The garbage collector would delete the set with its owner.
    - expression: >-
        size(object.?spec.?gates.orValue([])) == 0 && !('muster.dev/gates' in variables.notes)
        || object.metadata.?ownerReferences.orValue([])
        .all(it, oldObject != null && it in oldObject.metadata.?ownerReferences.orValue([]))
        || variables.mayApprove
      reason: Forbidden
      message: the user cannot give an owner to a set that has gates without the verb approve on it
    # `muster apply` gives a set without a brake the strictest one.
    - expression: >-
        (object.?spec.?massRemoval.orValue({}) == variables.oldBrake || size(variables.oldBrake) == 0
        && !('muster.dev/massRemoval' in variables.oldNotes) && dyn(object.spec.massRemoval) == {'requireApproval': true})
        && (variables.notes[?'muster.dev/massRemoval'] == variables.oldNotes[?'muster.dev/massRemoval']
        || size(variables.oldBrake) == 0 && !('muster.dev/massRemoval' in variables.oldNotes)
        && variables.notes['muster.dev/massRemoval'] == '{"requireApproval":true}')
        || variables.mayApprove
      reason: Forbidden
      message: the user cannot change massRemoval of this set without the verb approve on it
    - expression: >-
        !('muster.dev/unconfirmed-selection' in variables.oldNotes)
        || variables.notes[?'muster.dev/unconfirmed-selection'] == variables.oldNotes[?'muster.dev/unconfirmed-selection']
        || !oldObject.?status.?conditions.orValue([]).exists(it, it.type == 'RemovalPending' && it.status == 'True')
        || variables.sets.subresource('status').check('patch').allowed() || variables.mayApprove
      reason: Forbidden
      message: the user cannot confirm the pending removal of this set without the verb approve on it
    - expression: >-
        oldObject == null || ['muster.dev/release', 'muster.dev/peak-clusters']
        .all(key, variables.notes[?key] == variables.oldNotes[?key])
        || variables.sets.subresource('status').check('patch').allowed() || variables.mayApprove
      reason: Forbidden
      message: the user cannot change the record of the releases of this set without the verb approve on it
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-approvals
spec:
  policyName: muster-approvals
  validationActions: [Deny]
---
# A set that is created again would have no gates. A part that is created again would change a release
# that has passed them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-gated-deletions
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [work.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [manifestworkreplicasets]
      - apiGroups: [apps, ""]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [controllerrevisions, secrets]
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
    - name: is-no-controller-of-kubernetes
      expression: >-
        !('system:serviceaccounts:kube-system' in request.userInfo.groups)
        && request.userInfo.username != 'system:kube-controller-manager'
  validations:
    - expression: >-
        request.resource.resource != 'manifestworkreplicasets'
        || size(oldObject.?spec.?gates.orValue([])) == 0 && !oldObject.metadata.?annotations[?'muster.dev/gates'].hasValue()
        || authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).name(oldObject.metadata.name).check('approve').allowed()
      reason: Forbidden
      message: the user cannot delete a set that has gates without the verb approve on it
    - expression: >-
        !oldObject.metadata.?labels[?'muster.dev/part-of'].hasValue()
        || authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).subresource('status').check('patch').allowed()
        || authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).check('approve').allowed()
      reason: Forbidden
      message: the user cannot delete a part of a set without the verb approve
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-gated-deletions
spec:
  policyName: muster-gated-deletions
  validationActions: [Deny]
---
# A placement decides which clusters are before a gate. This is evaluated for each set of its namespace.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-gated-placements
spec:
  paramKind: {apiVersion: work.open-cluster-management.io/v1alpha1, kind: ManifestWorkReplicaSet}
  matchConstraints:
    resourceRules:
      - apiGroups: [cluster.open-cluster-management.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [placements]
  matchConditions:
    - name: is-no-administrator
      expression: "!('system:masters' in request.userInfo.groups)"
    - name: is-no-controller-of-kubernetes
      expression: >-
        !('system:serviceaccounts:kube-system' in request.userInfo.groups)
        && request.userInfo.username != 'system:kube-controller-manager'
    - name: changes-the-spec
      expression: oldObject == null || object == null || object.?spec != oldObject.?spec
  validations:
    - expression: >-
        !params.spec.placementRefs.exists(it, it.name == (object == null ? oldObject : object).metadata.name)
        || size(params.?spec.?gates.orValue([])) == 0 && !params.metadata.?annotations[?'muster.dev/gates'].hasValue()
        || authorizer.group('work.open-cluster-management.io').resource('manifestworkreplicasets')
        .namespace(request.namespace).name(params.metadata.name).check('approve').allowed()
      reason: Forbidden
      messageExpression: >-
        'the user cannot change the placement of set ' + params.metadata.name
        + ', which has gates, without the verb approve on it'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-gated-placements
spec:
  policyName: muster-gated-placements
  validationActions: [Deny]
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
