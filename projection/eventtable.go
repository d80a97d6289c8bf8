package projection

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/eventtable"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// eventTable is installed, rebuilt and switched like a [Projection] with Tables, but receives events of every type.
type eventTable struct{ *eventtable.Table }

// NewEventTable returns the [Definition] of an event table.
func (internals) NewEventTable(table *eventtable.Table) Definition { return eventTable{table} }

func (t eventTable) define() (*definition, error) {
	types, err := t.Types()
	if err := errors.Join(checkName(t.Name, t.Version), err); err != nil {
		return nil, err
	}
	return &definition{
		ref: t.Ref, types: types, fingerprint: versions.Handlers, setup: t.Setup, tables: []string{t.Name}, applier: t.Writer(""),
		bind:   func(b versions.Build, _ *pgxpool.Pool) consumer.Applier { return t.Writer(b.Storage()) },
		panics: new(panicLog),
	}, nil
}

// eventTable returns nil unless d defines an event table.
func (d *definition) eventTable() *eventtable.Table {
	w, _ := d.applier.(eventtable.Writer)
	return w.Table
}

// checkEventTable returns a [*ShapeError] if d is an event table that would write an event type in a second form.
func (d *definition) checkEventTable(ctx context.Context, pool *pgxpool.Pool) error {
	if d.eventTable() == nil {
		return nil
	}
	changed, err := d.eventTable().Changed(ctx, pool, d.declared().Storage())
	if len(changed) > 0 {
		return changedEventsError{&ShapeError{d.ref.Name, d.ref.Version, fmt.Sprintf("the events %q", changed), "other fields, privacy tags or upcasters"}}
	}
	return err
}

// changedEventsError words a [*ShapeError] for an event table, which has no field Version.
type changedEventsError struct{ *ShapeError }

func (e changedEventsError) Unwrap() error { return e.ShapeError }

func (e changedEventsError) Error() string {
	return fmt.Sprintf("projection: event table %q version %d holds %s, for which the program has %s: "+
		"raise the version in App.EventTable, and call App.Migrate", e.Projection, e.Version, e.Have, e.Want)
}
