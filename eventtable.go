package daybook

import (
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ops/eventtable"
	"github.com/daybook-go/daybook/projection"
)

// EventTable registers a projection that copies every event to the SQL view readmodels.<name>, for SQL and BI tools.
// The payload is jsonb in the event's current form, whatever its codec. Personal fields, the actor and the headers are
// left out, and nothing is decrypted. Pass the result to [projection.Waiter.WaitFor] to wait for a write.
//
// The table decodes the events of all aggregates, including those that are registered later, and the events in more.
// Any other event has a row without a payload.
//
// The version starts at 1. Raise it when an event's fields, privacy tags or upcasters change; [App.Migrate] refuses the
// change otherwise. The new version is built beside the old one.
func (a *App) EventTable(name string, version int, more ...*eventstore.Catalog) projection.Named {
	ref := consumer.Ref{Store: a.cfg.Schema, Name: name, Version: version}
	table := projection.NewEventTable(eventtable.New(ref, a.cfg.Logger, func() (sources []eventtable.Source) {
		for _, r := range a.wiring.Aggregates { // the first use of the table follows the end of registration
			sources = append(sources, eventtable.Source{Category: r.Category, Events: r.Events})
		}
		for _, events := range more {
			sources = append(sources, eventtable.Source{Events: events})
		}
		return sources
	}))
	a.Project(table)
	a.wiring.EventTables = append(a.wiring.EventTables, name)
	return table
}
