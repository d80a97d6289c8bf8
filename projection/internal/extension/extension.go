// Package extension holds the argument of projection.NewExtension, so that other modules cannot call it.
package extension

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
)

// Spec describes a projection that has a schema per build and applies all events in log order, on one worker. A failing
// event therefore stops the projection instead of becoming a dead letter.
type Spec struct {
	// These fields are those of a projection.Projection. Setup must insert no rows.
	Name, StoreSchema string
	Version           int
	Events            *eventstore.Catalog
	ManualSwitch      bool
	Tables            []string
	Setup             func(context.Context, pgx.Tx) error

	// Err makes the definition invalid.
	Err error
	// Types lists the stored event types to read, sorted.
	Types []string
	// Shape lists the properties that cannot change within a version.
	Shape []string
	// Bind and Bulk apply events to the tables of one build. Bulk may be nil.
	Bind func(schema string, active bool) consumer.Applier
	Bulk func(schema string) consumer.Bulk
	// Subject describes the projection to audits. projection.Inspect fills in Ref, Types and Personal.
	Subject func() viewcheck.Subject
}
