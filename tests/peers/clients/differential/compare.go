package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// A difference that docs/embedded-api.md explains.
type difference struct {
	ID string
	// Patterns for "REQUEST NAME @ PATH IN THE RESPONSE".
	At []*regexp.Regexp
}

// UIDs, times and ages. The tables use times before 2020, which are compared.
var volatile = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|20[2-9]\d-\d\d-\d\dT[\d:.]+Z|^(\d+m)?\d+s$|record \(\d+\)|"resourceVersion\\?":\\?"\d+|generated-\w{5}`)

// scrub removes what differs between any two servers.
func scrub(key string, value any) any {
	switch value := value.(type) {
	case object:
		for key, field := range value {
			value[key] = scrub(key, field)
		}
	case []any:
		for i, item := range value {
			value[i] = scrub("", item)
		}
		if key == "managedFields" { // ordered by time
			slices.SortFunc(value, func(a, b any) int { return strings.Compare(manager(a), manager(b)) })
		}
		if key == "causes" { // conflicts come in random order
			slices.SortFunc(value, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		}
	case string:
		if value != "" && (key == "resourceVersion" || key == "continue") {
			return "*"
		}
		return volatile.ReplaceAllString(value, "*")
	}
	return value
}

func manager(entry any) string {
	fields := entry.(object)
	return fmt.Sprint(fields["manager"], fields["operation"], fields["subresource"], fields["apiVersion"])
}

// compare prints each unlisted difference, and each listed one that no longer occurs.
func compare(real, embedded []exchange, listed []difference) (identical, problems int) {
	seen := map[string]int{}
	for i, expected := range real {
		ids := map[string]bool{}
		walk(expected.name+" @ ", expected.response, embedded[i].response, func(at string, a, b any) {
			for _, difference := range listed {
				if slices.ContainsFunc(difference.At, func(p *regexp.Regexp) bool { return p.MatchString(at) }) {
					ids[difference.ID] = true
					return
				}
			}
			problems++
			fmt.Printf("%s\n  real:     %s\n  embedded: %s\n", at, must(json.Marshal(a)), must(json.Marshal(b)))
		})
		for id := range ids {
			seen[id]++
		}
		if reflect.DeepEqual(expected, embedded[i]) {
			identical++
		}
	}
	for _, difference := range listed {
		fmt.Printf("listed: %s (%d requests)\n", difference.ID, seen[difference.ID])
		if seen[difference.ID] == 0 {
			problems++
		}
	}
	return identical, problems
}

func walk(at string, a, b any, differs func(at string, a, b any)) {
	x, _ := a.(object)
	y, _ := b.(object)
	xs, _ := a.([]any)
	ys, _ := b.([]any)
	switch {
	case reflect.DeepEqual(a, b):
	case x != nil && y != nil && x["code"] != y["code"]:
		differs(at+"/code", a, b)
	case x != nil && y != nil:
		keys := maps.Clone(x)
		maps.Copy(keys, y)
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			walk(at+"/"+key, lookup(x, key), lookup(y, key), differs)
		}
	case len(xs) > 0 && len(xs) == len(ys):
		for i := range xs {
			walk(fmt.Sprint(at, "/", i), xs[i], ys[i], differs)
		}
	default:
		differs(at, a, b)
	}
}

// lookup distinguishes an absent field from null.
func lookup(fields object, key string) any {
	if value, found := fields[key]; found {
		return value
	}
	return "(absent)"
}
