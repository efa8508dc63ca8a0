-- The health of a ManifestWorkReplicaSet, for Argo CD. See docs/gitops.md.
local status = obj.status or {}
local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end
local stalled, ready, progressing = conditions.Stalled, conditions.Ready, conditions.Progressing

-- OCM's CRD prunes status.observedGeneration, so this reads that of a condition.
if ready == nil or ready.observedGeneration ~= obj.metadata.generation then
  return { status = "Progressing", message = "The hub has not seen this generation" }
end
if stalled ~= nil and stalled.status == "True" then
  return { status = "Degraded", message = stalled.message }
end
if ready.status == "True" then
  return { status = "Healthy", message = ready.message }
end
-- OCM's CRD also prunes status.waitsFor and status.rollout, and keeps the annotation of a pause.
local is_at_gate = status.rollout ~= nil and status.rollout.gate ~= nil
local is_paused = (obj.metadata.annotations or {})["muster.dev/paused"] == "true"
if is_at_gate or is_paused or status.waitsFor == "Pause" or status.waitsFor == "Freeze" then
  return { status = "Suspended", message = progressing.message }
end
return { status = "Progressing", message = status.message or ready.message }
