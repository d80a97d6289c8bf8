package projection

import (
	"cmp"
	"errors"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// decoder decodes the events of one projection.
type decoder struct {
	catalog *eventstore.Catalog
	handled []string // current type names that have a fold or handler
	names   []string // stored type names that can decode to a handled type, sorted
}

func newDecoder[H any](catalog *eventstore.Catalog, byType map[reflect.Type]H, field string) (decoder, error) {
	if catalog == nil {
		return decoder{}, errors.New("field Events: is nil: set the catalog that names the event types")
	}
	var f service.ConfigErrors
	var handled []string
	f.Require(len(byType) > 0, "field %s: is empty: add at least one", field)
	for _, t := range slices.SortedFunc(maps.Keys(byType), func(a, b reflect.Type) int { return cmp.Compare(a.String(), b.String()) }) {
		name, ok := catalog.TypeName(t)
		f.Require(ok, "field %s: event type %s is not in Events: add it to the catalog with eventstore.TypeOf", field, t)
		handled = append(handled, name)
	}
	return decoder{catalog, handled, catalog.StoredTypes(handled...)}, f.Err()
}

// decoded is an event, or one part of a split event.
type decoded struct {
	index   int                       // of the stored event in its batch
	event   *eventstore.RecordedEvent // with the ID of the part
	payload any
}

// decode appends the parts of events[i] to dst. A panic in an unmarshaller or upcaster becomes an error.
func (d *decoder) decode(dst []decoded, events []eventstore.RecordedEvent, i int) (_ []decoded, err error) {
	defer recovered("decoding the event", &err)
	e := &events[i]
	if !slices.Contains(d.names, e.Type) {
		return dst, upcast.CheckReplaced(d.handled, e.Type, e.Metadata.Headers)
	}
	parts, err := d.catalog.DecodeAll(*e)
	for _, part := range parts {
		if part.ID != e.ID {
			e = new(*e)
			e.ID = part.ID
		}
		dst = append(dst, decoded{i, e, part.Payload})
	}
	return dst, err
}
