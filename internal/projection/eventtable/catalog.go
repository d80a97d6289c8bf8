package eventtable

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Source is a catalog of events, with the category of its aggregate if it has one.
type Source struct {
	Category string
	Events   *eventstore.Catalog
}

// catalog combines the sources of a table. Unlike [eventstore.Join], it lets aggregates use one name for different types.
type catalog struct {
	names, digests []string // parallel, sorted by name
	current        []string
	// types is indexed by stored name and category. The empty category applies to all others.
	types map[string]map[string]*upcast.Type
}

func newCatalog(sources []Source) (*catalog, error) {
	if len(sources) == 0 {
		return nil, errors.New("there are no event types: register an aggregate, or pass a catalog")
	}
	c := &catalog{types: map[string]map[string]*upcast.Type{}}
	forms := map[string]map[string]string{} // indexed like types
	for _, s := range sources {
		if s.Events == nil {
			return nil, errors.New("a catalog is nil: pass the result of eventstore.NewCatalog")
		}
		c.current = append(c.current, s.Events.Types()...)
		for name, t := range upcast.Of(s.Events) {
			if forms[name] == nil {
				forms[name], c.types[name] = map[string]string{}, map[string]*upcast.Type{}
			}
			form := t.Name + upcast.Of(s.Events).Fingerprint(name) + describeChain(t.Chain)
			if other, ok := forms[name][s.Category]; ok && other != form {
				return nil, fmt.Errorf("two catalogs declare event type %q differently: pass only one of them", name)
			}
			forms[name][s.Category], c.types[name][s.Category] = form, t
		}
	}
	c.names = slices.Sorted(maps.Keys(forms))
	for _, name := range c.names {
		if distinct := slices.Compact(slices.Sorted(maps.Values(forms[name]))); len(distinct) == 1 { // the name alone identifies the type
			forms[name], c.types[name][""] = map[string]string{"": distinct[0]}, c.types[name][slices.Min(slices.Collect(maps.Keys(forms[name])))]
		}
		c.digests = append(c.digests, fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", forms[name]))))
	}
	return c, nil
}

// describeChain returns a text that changes with the rendered fields of any version of an event type. The text is part
// of a stored digest: if it changes for the same types, every application has to raise the version of its table.
func describeChain(chain *upcast.Chain) (text string) {
	for version := 1; chain != nil && version <= chain.Version(); version++ {
		t := chain.TypeAt(version)
		if text += describe(t, map[reflect.Type]int{}); t.Kind() == reflect.Pointer { // only its codec knows a message's enums and oneofs
			message, _ := json.Marshal(shape.Of(chain.Codec(), t)) // a shape always encodes
			text += string(message)
		}
	}
	return text
}

// The values of the column omitted.
const (
	unknownType  = "unknown type"
	retired      = "retired"
	unreadable   = "unreadable"
	tooLarge     = "too large"
	personalCopy = "personal copy"
)

// row is an event, or a part of a split event. It has either a payload or the reason why that is omitted.
type row struct{ typeName, payload, omitted string }

// rows returns at least one row for e. The error explains an omitted payload, unless the omission is intended.
func (c *catalog) rows(e *eventstore.RecordedEvent, r *renderer) (rows []row, err error) {
	t := c.types[e.Type][e.Stream.Category]
	if t == nil {
		t = c.types[e.Type][""]
	}
	if t == nil {
		if err = upcast.CheckReplaced(c.current, e.Type, e.Metadata.Headers); err == nil && e.Type != control.Type && e.Type != control.TombstoneType {
			err = errors.New("pass the event's catalog to App.EventTable, and raise the table's version")
		}
		return []row{{typeName: e.Type, omitted: unknownType}}, err
	}
	omit := func(reason string) []row { return []row{{typeName: t.Name, omitted: reason}} }
	if t.Chain == nil {
		return omit(retired), nil
	}
	defer func() {
		if cause := recover(); cause == errTooLarge {
			rows, err = omit(tooLarge), errTooLarge
		} else if cause != nil { // in a marshal method
			rows, err = omit(unreadable), fmt.Errorf("a marshal method panicked: %s: fix it, and rebuild the table", safetext.DescribePanic(cause))
		}
	}()
	var inputs, payloads []any
	err = decode(t, e, func(input any) any {
		inputs = append(inputs, input)
		return personal.Erase(input)
	}, func(name, _ string, payload any) {
		rows, payloads = append(rows, row{typeName: name}), append(payloads, payload)
	})
	switch {
	case err != nil:
		return omit(unreadable), err
	case len(rows) == 0:
		return omit(retired), nil
	}
	// An upcaster can still see a value that was stored unencrypted, if its input type lacks the tag.
	for _, input := range inputs {
		if err := personal.CheckCopies(input, payloads...); err != nil {
			return omit(personalCopy), err
		}
	}
	r.size = 0
	for i, payload := range payloads {
		data, _ := json.Marshal(r.render(reflect.ValueOf(payload), 0)) // render returns only values that encode
		rows[i].payload = string(data)
	}
	return rows, nil
}

// decode calls [upcast.Type.ReadParts] for the payload of e without its encrypted values.
func decode(t *upcast.Type, e *eventstore.RecordedEvent, prepare func(any) any, emit func(name, key string, payload any)) error {
	if err := t.Chain.CheckVersion(e.SchemaVersion); err != nil {
		return fmt.Errorf("event %q at position %s: %w", e.Type, e.Position, err)
	}
	data := personal.Redacted(e.Data)
	if personal.IsEnvelope(data) { // the codec would decrypt it
		return personal.ErrTampered
	}
	for _, codec := range t.Chain.Codecs() {
		if codec.ContentType() == e.ContentType {
			return t.ReadParts(codec, e.SchemaVersion, data, prepare, emit)
		}
	}
	return fmt.Errorf("no codec reads the content type %q: register the type with EncodedAs and the codec that wrote it", e.ContentType)
}
