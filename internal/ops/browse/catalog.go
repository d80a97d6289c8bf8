package browse

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// EventType is an entry in the catalogue of event types.
type EventType struct {
	Type string `json:"type"`
	// Categories is empty if no registered aggregate has the type.
	Categories []string       `json:"categories"`
	Versions   []TypeVersion  `json:"versions"`
	Consumers  []TypeConsumer `json:"consumers"`
}

// TypeVersion holds every field that was declared or stored in one schema version.
type TypeVersion struct {
	Version int     `json:"version"`
	Fields  []Field `json:"fields"`
}

// Field is a stored field. Name is a path with dots, in which "*" stands for the keys of a map.
type Field struct {
	Name     string `json:"name"`
	Type     string `json:"type"`
	Personal bool   `json:"personal,omitempty"`
}

// TypeConsumer is a view, projection, saga, reactor or topic that receives an event type.
type TypeConsumer struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// EventTypes returns the event types that applications have recorded at start, sorted by name. It reads no events.
func (r Reader) EventTypes(ctx context.Context) ([]EventType, error) {
	var readers []shapecheck.Reader
	var tagged []personal.Field
	types, categories := map[string]map[int]map[string]string{}, map[string][]string{} // by type: versions, fields, their types
	var scope string
	var data []byte
	_, err := pgx.ForEachRow(r.query(ctx, catalogSQL), []any{&scope, &data}, func() error {
		kind, name, _ := strings.Cut(scope, " ")
		switch kind {
		case "reader":
			return appendDecoded(&readers, data)
		case "personal":
			return appendDecoded(&tagged, data)
		}
		var record struct{ Declared, Stored []shape.Entry }
		err := json.Unmarshal(data, &record)
		for _, e := range slices.Concat(record.Stored, record.Declared) { // a declared type is more exact than a derived one
			if kind == "aggregate" {
				categories[e.Name] = append(categories[e.Name], name)
			}
			if types[e.Name] == nil {
				types[e.Name] = map[int]map[string]string{}
			}
			version := max(e.Version, 1)
			if types[e.Name][version] == nil {
				types[e.Name][version] = map[string]string{}
			}
			addFields(types[e.Name][version], "", e.Shape, map[*shape.Node]bool{})
		}
		return err
	})
	all := []EventType{}
	for _, name := range slices.Sorted(maps.Keys(types)) {
		t := EventType{Type: name, Categories: append([]string{}, distinctNames(categories[name])...), Consumers: []TypeConsumer{}}
		for _, version := range slices.Sorted(maps.Keys(types[name])) {
			v := TypeVersion{version, []Field{}}
			for _, path := range slices.Sorted(maps.Keys(types[name][version])) {
				v.Fields = append(v.Fields, Field{path, types[name][version][path], slices.ContainsFunc(tagged, func(f personal.Field) bool {
					return f.Type == name && f.Version == version && strings.HasPrefix(path+".", strings.Join(f.Path, ".")+".")
				})})
			}
			t.Versions = append(t.Versions, v)
		}
		for _, reader := range readers {
			if t.isReadBy(reader) {
				t.Consumers = append(t.Consumers, TypeConsumer{reader.Kind, reader.Name})
			}
		}
		all = append(all, t)
	}
	return all, wrap("the event types", err)
}

func appendDecoded[T any](all *[]T, data []byte) error {
	*all = append(*all, *new(T))
	return json.Unmarshal(data, &(*all)[len(*all)-1])
}

func (t EventType) isReadBy(r shapecheck.Reader) bool {
	route := eventstore.Route{Types: r.Types, Patterns: r.Patterns}
	inCategory := len(r.Categories) == 0 || slices.ContainsFunc(t.Categories, func(c string) bool { return slices.Contains(r.Categories, c) })
	return inCategory && route.Accepts(eventstore.StreamID{}, eventstore.EventData{Type: t.Type})
}

// addFields adds the type of each field below n. A struct that occurs again, as in a recursive type, is not expanded
// inside itself.
func addFields(fields map[string]string, prefix string, n *shape.Node, outer map[*shape.Node]bool) {
	const maxFields = 1000
	if n == nil || outer[n] || len(fields) >= maxFields {
		return
	}
	outer[n] = true
	defer delete(outer, n)
	if n.Key != nil {
		prefix += personal.AnyKey + "."
	}
	addFields(fields, prefix, n.Elem, outer)
	for name, f := range n.Fields {
		kind := f.Kind
		if f.Elem != nil {
			kind += " of " + f.Elem.Kind
		}
		for _, form := range []string{shape.Text, shape.Binary, shape.Custom} {
			kind = strings.Replace(kind, form, "", 1)
		}
		fields[prefix+name] = kind
		addFields(fields, prefix+name+".", f.Node, outer)
	}
}

// catalogSQL omits the readers that a later release has dropped from the ledger of names. Aggregates come last, so that
// their types replace those of consumers.
const catalogSQL = `
SELECT scope, record::text FROM {schema}.shapes s
 WHERE scope ~ '^(aggregate|projection|saga events|personal event|reader) '
   AND NOT EXISTS (SELECT FROM {schema}.shapes l WHERE l.scope = 'names' AND s.scope LIKE 'reader %' AND l.record -> substr(s.scope, 8) -> 'dropped' = 'true')
 ORDER BY scope LIKE 'aggregate %', scope`
