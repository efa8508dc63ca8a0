package main

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// A kind is a row of kinds.yaml, from which the requests are generated.
type kind struct {
	// The path of the collection.
	Path   string
	Object object
	// Merge patches for the stored object. Change must be valid, and Frozen must not be.
	Change, Status, Frozen object
	// Merge patches that make a new object odd or invalid.
	Variants map[string]object
	// Only dry runs, because controllers inside kube-apiserver write to stored objects.
	DryRun bool
}

func (k kind) play(s *session) {
	s.subject = fmt.Sprint(k.Object["apiVersion"], " ", k.Object["kind"])
	k.Object = merge(k.Object, "metadata: {labels: {suite: differential}}")
	k.Object = merge(k.Object, object{"metadata": object{"name": cmp.Or(text(k.Object, "name"), "sample")}})
	k.decoding(s)
	if !k.DryRun {
		k.lifecycle(s)
	}
}

func (k kind) decoding(s *session) {
	post := "POST " + k.Path + "?dryRun=All"
	for _, media := range []string{"json", "yaml", "protobuf"} {
		s.send(request{Name: "dry run as " + media, Do: post, Type: media, Accept: media, Body: k.Object})
	}
	s.send(request{Name: "unknown media type", Do: post, Type: "text/plain", Body: k.Object})
	sloppy := `{"kind":"Other","kind":"Other","colour":1,` + string(encode(k.Object, "json")[1:])
	for _, mode := range []string{"Ignore", "Warn", "Strict"} {
		s.send(request{Name: "fieldValidation=" + mode, Do: post + "&fieldValidation=" + mode, Body: sloppy})
	}
	for _, metadata := range []string{
		"{name: Not/Valid}", "{labels: {a: 1}}", "{labels: {-a: b}}", "{annotations: {a: null}}",
	} {
		body := merge(k.Object, "metadata: "+metadata)
		s.send(request{Name: "metadata " + metadata, Do: post, Body: body})
	}
	empty := object{"apiVersion": k.Object["apiVersion"], "kind": k.Object["kind"], "metadata": k.Object["metadata"]}
	s.send(request{Name: "empty", Do: post, Body: empty})
	for _, name := range slices.Sorted(maps.Keys(k.Variants)) {
		s.send(request{Name: name, Do: post, Body: merge(k.Object, k.Variants[name])})
	}
}

func (k kind) lifecycle(s *session) {
	one, all := path.Join(k.Path, text(k.Object, "name")), k.Path+"?labelSelector=suite"
	write := func(name, do, media string, body any) object {
		s.send(request{Name: name, Do: do, Type: media, Body: body})
		return s.send(request{Name: "stored after " + name, Do: "GET " + one})
	}
	start := text(s.send(request{Name: "empty list", Do: "GET " + all}), "resourceVersion")
	s.send(request{Name: "create", Do: "POST " + k.Path, Body: k.Object, Until: 201})
	created := write("create twice", "POST "+k.Path, "json", k.Object)
	for _, accept := range []string{"yaml", "protobuf", "metadata", "table"} {
		s.send(request{Name: "get " + accept, Do: "GET " + one, Accept: accept})
	}
	if k.Object["kind"] != "Widget" { // kube-apiserver aborts a protobuf update of a custom resource
		created = write("no-op update", "PUT "+one, "protobuf", created)
	}
	write("update", "PUT "+one+"?fieldManager=updater", "json", merge(merge(created, k.Change), "metadata: {labels: {a: b}}"))
	write("stale update", "PUT "+one, "yaml", created)
	write("status", "PATCH "+one+"/status", "merge", object{"status": k.Status})
	if k.Frozen != nil {
		write("immutable field", "PATCH "+one, "merge", k.Frozen)
	}
	for _, accept := range []string{"json", "yaml", "protobuf", "metadatas", "table"} {
		s.send(request{Name: "list " + accept, Do: "GET " + all, Accept: accept})
	}
	write("JSON patch", "PATCH "+one, "ops", `[{"op": "add", "path": "/metadata/finalizers", "value": ["example.com/a"]}]`)
	write("strategic patch", "PATCH "+one, "strategic", `{"metadata": {"finalizers": ["example.com/b"], "annotations": {"a": "b"}}}`)
	applied, apply := merge(k.Object, "metadata: {labels: {a: c}}"), "PATCH "+one+"?fieldManager=applier"
	write("conflicting apply", apply, "apply", applied)
	write("forced apply", apply+"&force=true", "apply", applied)
	write("smaller apply", apply, "apply", k.Object)
	write("failed precondition", "DELETE "+one, "json", `{"preconditions": {"uid": "other"}}`)
	write("delete", "DELETE "+one, "json", nil)
	release := `{"metadata": {"finalizers": null}}`
	write("finalize", "PATCH "+one, "merge", release)
	write("create by update", "PUT "+one, "json", k.Object)
	write("create by apply", apply, "apply", k.Object)
	write("unconditional update", "PUT "+one+"?dryRun=All", "json", k.Object)
	write("dry run of delete", "DELETE "+one+"?dryRun=All&propagationPolicy=Background", "json", nil)
	write("delete collection", "DELETE "+all+"&propagationPolicy=Background", "json", nil)
	for _, accept := range []string{"json", "protobuf"} {
		s.send(request{Name: "watch " + accept, Accept: accept,
			Do: "GET " + all + "&watch=true&timeoutSeconds=3&resourceVersion=" + start})
	}
}

func text(from object, field string) string {
	value, _, _ := unstructured.NestedString(from, "metadata", field)
	return value
}

// merge applies a patch, given as an object or as YAML. Unlike a merge patch, it keeps nulls.
func merge(base object, patch any) object {
	fields, _ := patch.(object)
	if source, isYAML := patch.(string); isYAML {
		check(yaml.Unmarshal([]byte(source), &fields))
	}
	merged := maps.Clone(base)
	for key, value := range fields {
		old, wasObject := base[key].(object)
		if _, isObject := value.(object); wasObject && isObject {
			value = merge(old, value)
		}
		merged[key] = value
	}
	return merged
}
