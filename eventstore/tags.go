package eventstore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

var (
	// ErrTaken means that another stream holds a value of a [UniqueKey]. Treat it like a refusal by a domain rule. See
	// [*TakenError].
	ErrTaken = errors.New("eventstore: value taken")
	// ErrTagsNotReady means that some stored events may lack a tag or a unique key, so that a result could be wrong.
	// Nothing was written. Retry when `daybook tags` shows the name as ready.
	ErrTagsNotReady = errors.New("eventstore: tags not ready")
)

// Tagged gives the events of a type a tag, by which an aggregate.Boundary reads them. value returns the tag's value, or
// a slice of values. It must depend only on the event. Empty values are ignored.
//
//	eventstore.TypeOf[Subscribed]("student.subscribed",
//		eventstore.Tagged("course", func(e Subscribed) string { return e.Course }))
//
// A name follows the rules for type names. An event has at most 1,000 tags, claims and releases, with values of up to
// 512 bytes. A value that is computed from a personal field is stored only as a keyed hash, which an erasure removes.
func Tagged[E any, V ~string | ~[]string](name string, value func(E) V) TypeOption {
	return withRule(name, tagging.Plain, value, nil)
}

// UniqueKey declares values, such as e-mail addresses, that only one stream may hold at a time. Events take values
// with [Claims], and free them with [Releases] or [ReleasesAll]. Erasing a subject frees the values that were computed
// from its personal fields, and deleting a stream frees the stream's values. Closing a stream frees none.
type UniqueKey struct {
	// Name is stored, and follows the rules for type names. It must differ from the names of tags.
	Name string
	// Normalize, if not nil, maps all spellings of a value to one, as strings.ToLower does.
	Normalize func(string) string
}

// Claims makes the events of a type take values of key for their stream. The append fails with a [*TakenError] if
// another stream holds one of them. A stream may hold several values, and may claim one again. For value, see [Tagged].
func Claims[E any, V ~string | ~[]string](key UniqueKey, value func(E) V) TypeOption {
	return withRule(key.Name, tagging.Claim, value, key.Normalize)
}

// Releases makes the events of a type free values of key. It has no effect on a value that their stream does not hold.
func Releases[E any, V ~string | ~[]string](key UniqueKey, value func(E) V) TypeOption {
	return withRule(key.Name, tagging.Release, value, key.Normalize)
}

// ReleasesAll makes the events of a type free all values of key that their stream holds. Together with [Claims], it
// replaces the old value by a new one.
func ReleasesAll[E any](key UniqueKey) TypeOption {
	return withRule(key.Name, tagging.ReleaseAll, func(E) string { return "" }, nil)
}

func withRule[E any, V ~string | ~[]string](name string, kind tagging.Kind, value func(E) V, normalize func(string) string) TypeOption {
	rule := tagging.Rule{Name: name, Kind: kind, Event: reflect.TypeFor[E]()}
	if value != nil {
		rule.Values = func(event any) (values []string) {
			if v := reflect.ValueOf(value(event.(E))); v.Kind() == reflect.String {
				values = []string{v.String()}
			} else {
				values = slices.Clone(v.Convert(reflect.TypeFor[[]string]()).Interface().([]string))
			}
			for i := range values {
				if normalize != nil && values[i] != "" {
					values[i] = normalize(values[i])
				}
			}
			return values
		}
	}
	return func(c *typeConfig) { c.Tags = append(c.Tags, rule) }
}

// Owner returns the stream that holds a value, and whether there is one. It sees every committed append. store is the
// store of an App, or a memory store.
//
// While the key is being added to an existing log, Owner returns [ErrTagsNotReady]. It also fails if events from before
// the key gave the value to several streams.
func (k UniqueKey) Owner(ctx context.Context, store StreamReader, value string) (_ StreamID, found bool, _ error) {
	index, ok := store.(tagging.WithKeys)
	if !ok {
		return StreamID{}, false, &InvalidError{Field: "store", Value: fmt.Sprintf("%T", store), Reason: "has no unique keys", Remedy: "pass App.Store()"}
	}
	if k.Normalize != nil {
		value = k.Normalize(value)
	}
	holders, err := tagging.Holders(ctx, index, tagging.Key{Name: k.Name, Value: value})
	switch {
	case err != nil || len(holders) == 0:
		return StreamID{}, false, err
	case len(holders) > 1:
		return StreamID{}, false, fmt.Errorf("eventstore: streams %q and %q hold the same value of unique key %q: append an event that releases it in one of them",
			holders[0], holders[1], k.Name)
	}
	stream, err := ParseStreamID(holders[0])
	return stream, err == nil, err
}

// TakenError reports a claim on a value that another stream holds. Nothing was written. It matches [ErrTaken].
type TakenError struct {
	// Key is the name of the [UniqueKey].
	Key string
	// Value is empty if it is computed from a personal field.
	Value string
	// Owner holds the value. The message omits it, because the sender of a command may not be allowed to know it.
	Owner StreamID
}

// Error names the key, and the value unless it is personal.
func (e *TakenError) Error() string {
	if e.Value == "" {
		return fmt.Sprintf("the %s is already taken", e.Key)
	}
	return fmt.Sprintf("the %s %s is already taken", e.Key, quoteTruncated(e.Value))
}

// Is reports whether target is [ErrTaken].
func (e *TakenError) Is(target error) bool { return target == ErrTaken }

// tagIndex lets Catalog embed a tagging.Index without exporting the field.
type tagIndex = tagging.Index

// indexTags validates the tags and unique keys of the catalog's types, and records them for Encode.
func (c *Catalog) indexTags() (errs []error) {
	unique := map[string]bool{}
	for _, r := range c.registrations() {
		if len(r.tags) == 0 {
			continue
		}
		t := &tagging.Type{Stored: []string{r.Name}, Rules: r.tags, Decode: func(plain []byte) (any, error) {
			event, _, err := r.Chain.Read(r.codec, r.Chain.Version(), plain, false)
			return event, err
		}}
		t.Version, t.ContentType = r.Chain.Version(), r.codec.ContentType()
		t.Stored = append(t.Stored, slices.DeleteFunc(upcast.Of(c).Stored(r.Name), func(name string) bool { return name == r.Name })...)
		names := map[string]bool{}
		for _, rule := range r.tags {
			err := rule.Check(r.goType)
			if was, seen := unique[rule.Name]; seen && was != (rule.Kind != tagging.Plain) {
				err = fmt.Errorf("%q is both a tag and a unique key: give each its own name", rule.Name)
			} else if !r.Current() {
				err = fmt.Errorf("a split type cannot have %q: declare it on the parts", rule.Name)
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("event type %q: %w", r.Name, err))
			}
			names[rule.Name], unique[rule.Name] = true, rule.Kind != tagging.Plain
		}
		t.Names = slices.Sorted(maps.Keys(names))
		tagging.Of(c)[r.Name] = t
	}
	return errs
}

// sameTags reports whether two declarations of a type have the same tags and unique keys. It cannot compare functions.
func sameTags(a, b *registration) bool {
	return slices.EqualFunc(a.tags, b.tags, func(x, y tagging.Rule) bool { return x.Name == y.Name && x.Kind == y.Kind })
}
