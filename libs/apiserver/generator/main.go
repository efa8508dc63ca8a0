// Prints the table of built-in types. src/model/go_types/mod.rs describes the format.
//
// Usage: main SAMPLE-DIRECTORY SAMPLE-OUTPUT
package main

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	registration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"k8s.io/kubernetes/pkg/generated/openapi"
)

// Types with their own JSON or protobuf encoding.
var custom = []string{
	"Time", "MicroTime", "Quantity", "IntOrString", "RawExtension", "FieldsV1", "JSON",
	"ExtraValue", "Verbs",
	"JSONSchemaPropsOrArray", "JSONSchemaPropsOrBool", "JSONSchemaPropsOrStringArray",
}

var (
	definitions = openapi.GetOpenAPIDefinitions(spec.MustCreateRef)
	kinds       = map[reflect.Type]string{}
	sections    = map[string]string{}
)

func main() {
	check(extensions.AddToScheme(scheme.Scheme))
	check(registration.AddToScheme(scheme.Scheme))
	samples := []string{}
	for gvk, t := range scheme.Scheme.AllKnownTypes() {
		_, isObject := t.FieldByName("ObjectMeta")
		_, isList := t.FieldByName("Items")
		if gvk.Version != "v1" && gvk.Version != "v2" || !isObject && !isList || gvk.Kind == "List" {
			continue
		}
		kinds[t] = gvk.GroupVersion().String() + "/" + gvk.Kind
		samples = append(samples, cmp.Or(gvk.Group, "core")+"."+gvk.Version+"."+gvk.Kind)
	}
	kinds[reflect.TypeFor[meta.Status]()] = "v1/Status"
	kinds[reflect.TypeFor[meta.DeleteOptions]()] = "v1/DeleteOptions"
	kinds[reflect.TypeFor[meta.APIVersions]()] = "v1/APIVersions"
	kinds[reflect.TypeFor[meta.APIGroup]()] = "v1/APIGroup"
	kinds[reflect.TypeFor[meta.APIGroupList]()] = "v1/APIGroupList"
	kinds[reflect.TypeFor[meta.APIResourceList]()] = "v1/APIResourceList"
	kinds[reflect.TypeFor[meta.PartialObjectMetadata]()] = "meta.k8s.io/v1/PartialObjectMetadata"
	for t := range kinds {
		describe(t)
	}
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		fmt.Print(sections[name])
	}
	slices.Sort(samples)
	writeSamples(samples, os.Args[1], os.Args[2])
}

// describe returns the table's name for a type, and records the structs that it refers to.
func describe(t reflect.Type) string {
	switch {
	case slices.Contains(custom, t.Name()):
		return t.Name()
	case t.Kind() == reflect.Pointer:
		return "*" + describe(t.Elem())
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return "bytes"
	case t.Kind() == reflect.Slice:
		return "[]" + describe(t.Elem())
	case t.Kind() == reflect.Map:
		return "{}" + describe(t.Elem())
	case t.Kind() != reflect.Struct:
		return t.Kind().String()
	}
	name := strings.ReplaceAll(strings.TrimPrefix(t.PkgPath(), "k8s.io/"), "/", ".") + "." + t.Name()
	if _, seen := sections[name]; !seen {
		sections[name] = "" // types can be recursive
		sections[name] = section(name, t)
	}
	return name
}

func section(name string, t reflect.Type) string {
	definition, found := definitions["io.k8s."+name]
	if !found {
		log.Fatalf("no OpenAPI definition for %s", name)
	}
	text := "@" + name + marker("kind", kinds[t]) + extension("map", "map-type", definition.Schema)
	for field := range t.Fields() {
		if field.Type != reflect.TypeFor[meta.TypeMeta]() {
			text += "\n" + line(field, definition.Schema)
		}
	}
	return text + "\n"
}

func line(field reflect.StructField, owner spec.Schema) string {
	name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
	number := strings.Split(field.Tag.Get("protobuf"), ",")[1]
	text := fmt.Sprintf("%s\t%s\t%s", number, cmp.Or(name, "-"), describe(field.Type))
	if name == "" {
		return text
	}
	isStruct := field.Type.Kind() == reflect.Struct
	if !strings.Contains(options, "omitzero") && (isStruct || !strings.Contains(options, "omitempty")) {
		text += "\talways"
	}
	if slices.Contains(owner.Required, name) {
		text += "\trequired"
	}
	property := owner.Properties[name]
	if value, _ := json.Marshal(property.Default); !slices.Contains([]string{"null", "{}"}, string(value)) {
		text += marker("default", string(value))
	}
	if property.Items != nil {
		property.Enum = property.Items.Schema.Enum
	}
	return text +
		extension("list", "list-type", property) +
		extension("keys", "list-map-keys", property) +
		extension("map", "map-type", property) +
		extension("patch", "patch-strategy", property) +
		extension("patchKey", "patch-merge-key", property) +
		marker("enum", property.Enum) +
		marker("go", goName(field.Type))
}

// goName returns the type's name in decoding errors, unless that follows from the table.
func goName(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.PkgPath() == "" || t.Kind() == reflect.Struct {
		return ""
	}
	return t.String()
}

func extension(name, suffix string, schema spec.Schema) string {
	return marker(name, schema.Extensions["x-kubernetes-"+suffix])
}

func marker(name string, value any) string {
	if list, isList := value.([]any); isList {
		items := []string{}
		for _, item := range list {
			items = append(items, fmt.Sprint(item))
		}
		value = strings.Join(items, ",")
	}
	if value == nil || value == "" {
		return ""
	}
	return fmt.Sprintf("\t%s=%s", name, value)
}

// writeSamples collects k8s.io/api's wire samples, in which every field of a kind is set.
func writeSamples(names []string, from, to string) {
	file, err := os.Create(to)
	check(err)
	out := gzip.NewWriter(file)
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(from, name+".json"))
		if os.IsNotExist(err) {
			continue // lists, and kinds from other modules
		}
		check(err)
		wire, err := os.ReadFile(filepath.Join(from, name+".pb"))
		check(err)
		check(json.NewEncoder(out).Encode(map[string]any{"json": json.RawMessage(text), "protobuf": wire}))
	}
	check(out.Close())
	check(file.Close())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
