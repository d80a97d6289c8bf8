package bus

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// serverTag is the key of the struct tag that asks the bus to set a field of a command.
const serverTag = "daybook"

var (
	timeType = reflect.TypeFor[time.Time]()
	uuidType = reflect.TypeFor[uuid.UUID]()
	// fieldIDSpace is the namespace of the IDs that the bus derives for fields.
	fieldIDSpace = uuid.NewSHA1(uuid.NameSpaceURL, []byte("urn:daybook:command-fields"))
)

// serverField is a field with the tag daybook:"now" or daybook:"id".
type serverField struct {
	path  string // such as "Audit.At"
	index []int
	isID  bool
}

// findServerFields returns the tagged fields of the struct t, including those of the structs in it.
func findServerFields(t reflect.Type) ([]serverField, error) {
	finder := serverFieldFinder{indirect: map[reflect.Type]bool{}}
	err := finder.visit(t, "", nil, true)
	return finder.found, err
}

type serverFieldFinder struct {
	found    []serverField
	indirect map[reflect.Type]bool // the pointers and collections that were visited, which may be recursive
}

// visit searches t. settable is false if the way to t leads through a pointer, a collection or an unexported field.
func (s *serverFieldFinder) visit(t reflect.Type, path string, index []int, settable bool) error {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if s.indirect[t] {
			return nil
		}
		s.indirect[t] = true
		return s.visit(t.Elem(), path, nil, false)
	case reflect.Struct:
		for f := range t.Fields() {
			field := serverField{path: strings.TrimPrefix(path+"."+f.Name, "."), index: slices.Concat(index, f.Index)}
			var err error
			if _, tagged := f.Tag.Lookup(serverTag); tagged {
				err = s.add(field, f, settable && f.IsExported())
			} else {
				err = s.visit(f.Type, field.path, field.index, settable && (f.IsExported() || f.Anonymous))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *serverFieldFinder) add(field serverField, f reflect.StructField, settable bool) error {
	tag := f.Tag.Get(serverTag)
	field.isID = tag == "id"
	var problem string
	switch {
	case tag != "now" && tag != "id":
		problem = `is unknown: use "now" or "id"`
	case !settable:
		problem = "is on a field that is unexported, or behind a pointer or in a collection: tag an exported field of the command itself"
	case !field.isID && f.Type != timeType:
		problem = fmt.Sprintf("does not fit %s: use time.Time", f.Type)
	case field.isID && f.Type.Kind() != reflect.String && !uuidType.ConvertibleTo(f.Type):
		problem = fmt.Sprintf("does not fit %s: use uuid.UUID or a string", f.Type)
	default:
		s.found = append(s.found, field)
		return nil
	}
	return fmt.Errorf("field %s: its tag `%s:%q` %s", field.path, serverTag, tag, problem)
}

// withServerFields returns c for its handler: a copy whose payload has the time and the IDs. The payload of c stays as
// it was sent, because a reused key is compared with it.
func (c *Command) withServerFields(ctx context.Context) (*Command, error) {
	r := c.state.route
	if len(r.serverFields) == 0 {
		return c, nil
	}
	source, err := c.idSource(ctx)
	if err != nil {
		return nil, err
	}
	now := c.state.bus.fieldClock().UTC().Truncate(time.Microsecond) // as a view would store it
	payload := reflect.New(r.goType).Elem()
	payload.Set(reflect.ValueOf(c.Payload))
	for _, f := range r.serverFields {
		switch field := payload.FieldByIndex(f.index); {
		case !f.isID:
			field.Set(reflect.ValueOf(now))
			c.state.now = now
		case field.Kind() == reflect.String:
			field.SetString(c.fieldID(f.path, source).String())
		default:
			field.Set(reflect.ValueOf(c.fieldID(f.path, source)).Convert(field.Type()))
		}
	}
	filled := *c
	filled.Payload = payload.Interface()
	return &filled, nil
}

// payloadAt returns the payload of a command from [Command.withServerFields], with another time in its fields.
func (c *Command) payloadAt(now time.Time) any {
	r := c.state.route
	if c.state.now.IsZero() || now.Equal(c.state.now) {
		return c.Payload
	}
	payload := reflect.New(r.goType).Elem()
	payload.Set(reflect.ValueOf(c.Payload))
	for _, f := range r.serverFields {
		if !f.isID {
			payload.FieldByIndex(f.index).Set(reflect.ValueOf(now))
		}
	}
	return payload.Interface()
}

// exposesIDs reports whether the IDs of a command's fields can matter outside the events that its first call stores. A
// handler may return them or pass them on, and they may name the stream.
func (r *route) exposesIDs() bool {
	return (!r.info.Pure || r.payloadAddress != nil) && slices.ContainsFunc(r.serverFields, func(f serverField) bool { return f.isID })
}

// idSource returns the encoding of c from which its IDs are derived. If they are exposed, it must be the same in every
// release, so it is the stable one without the new fields. A queued command keeps its bytes, and its key is stored without
// a stable form, as are the keys of release 0.7. For such a key, the source is the form that was stored. ctx is the
// handler's context.
func (c *Command) idSource(ctx context.Context) ([]byte, error) {
	s := c.state
	data, _ := s.route.comparedData(c) // a local command need not be encodable
	if c.Key == s.generatedKey || !s.route.ofWork && !s.route.exposesIDs() {
		return data, nil
	}
	all, _ := s.route.encodings(s.base, c)
	stored := s.route.commonForm(c)
	if stored == nil {
		stored = all.Stable
	}
	source := stored
	switch {
	case s.route.ofWork && stored != nil: // a duplicate may compute its result again
		return stored, nil
	case stored == nil || s.queued || s.stage != nil:
		source = data
	}
	if !s.route.exposesIDs() || !s.keyed || s.stage != nil {
		return source, nil
	}
	switch _, err := c.firstOutcome(ctx, aggregates.ForCommand(c.Type, notingMatch(all, &stored))); {
	case errors.Is(err, errNoOutcome), err == nil && stored == nil:
		return source, nil
	case err != nil:
		return nil, err
	}
	return stored, nil
}

// fieldID derives the ID for a field from the command's key and request. Every attempt and every duplicate therefore
// gets the same ID, in any process. The derivation must not change, and must not depend on a personal value.
func (c *Command) fieldID(path string, data []byte) uuid.UUID {
	return derivedID(c.Metadata.Tenant, c.Scope, c.Key, c.Type, c.Target, path, string(personal.Redacted(data)))
}

func derivedID(parts ...string) uuid.UUID {
	return uuid.NewHash(sha256.New(), fieldIDSpace, []byte(strings.Join(parts, "\x00")), 8)
}
