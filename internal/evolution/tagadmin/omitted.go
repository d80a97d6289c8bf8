package tagadmin

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// Omitted reports the event types that lack a name, although they have the fields from which another type of their
// catalog computes it. It does not use the database.
func (a Admin) Omitted() (found []finding.Finding) {
	for _, w := range a.Writers {
		own, tagged := declaredBy(w), tagging.Of(w.Events)
		for _, sibling := range slices.Sorted(maps.Keys(tagged)) {
			for _, rule := range tagged[sibling].Rules {
				fields := rule.Fields()
				for _, name := range w.Events.Types() {
					goType, _ := inner.Of(w.Events).GoType(name)
					subject := rule.Name + ":" + name
					if own.has(pair{rule.Name, name}) || !hasFields(goType, fields) ||
						slices.ContainsFunc(found, func(f finding.Finding) bool { return f.Subject == subject }) {
						continue
					}
					found = append(found, finding.Finding{
						Code: "tag-omitted", Subject: subject,
						Cause: fmt.Sprintf("event type %q has the field %s, which %q uses for the %s %q, but does not declare that name, so its events escape the rule",
							name, fields[0].Name, sibling, kindOf(rule.Kind != tagging.Plain), rule.Name),
						Remedy: fmt.Sprintf("add the option of %q to its TypeOf, such as `%s`, or accept the finding if the rule does not concern it",
							sibling, declarationOf(rule, goType, fields[0].Name)),
					})
				}
			}
		}
	}
	return found
}

// declarationOf returns an option of TypeOf that computes the name of rule from a field of t.
func declarationOf(rule tagging.Rule, t reflect.Type, field string) string {
	value := fmt.Sprintf("func(e %s) string { return e.%s }", t.Name(), field)
	if rule.Kind == tagging.Plain {
		return fmt.Sprintf("eventstore.Tagged(%q, %s)", rule.Name, value)
	}
	return fmt.Sprintf("eventstore.Claims(KEY, %s)", value)
}

// hasFields reports whether there are fields, and t has all of them at its top level.
func hasFields(t reflect.Type, fields []reflect.StructField) bool {
	return len(fields) > 0 && t.Kind() == reflect.Struct && !slices.ContainsFunc(fields, func(want reflect.StructField) bool {
		got, ok := t.FieldByName(want.Name)
		return !ok || len(got.Index) > 1 || got.Type != want.Type
	})
}
