// Package extension holds the argument of projection.NewExtension, so that other modules cannot call it.
package extension

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Spec describes a projection whose events another package applies. Each build of it has its own PostgreSQL schema. One
// worker applies all events in log order, so a failing event stops the projection instead of becoming a dead letter.
// In a store with tenants, it becomes a dead letter that blocks all later events of its tenant.
type Spec struct {
	// These fields are those of a projection.Projection. Setup must insert no rows.
	Name, StoreSchema string
	Version           int
	Events            *eventstore.Catalog
	ManualSwitch      bool
	Tables            []string
	Setup             func(context.Context, pgx.Tx) error

	// CompatibleWith is that of a projection.View.
	CompatibleWith int
	// Err, if not nil, is the reason why the definition is invalid.
	Err error
	// Types lists the stored event types to read, sorted.
	Types []string
	// Shape lists the properties that cannot change within a version. The last is the rule for late events.
	Shape []string
	// LacksLateRule is set if that rule is only the default.
	LacksLateRule bool
	// MayEmit is set if applying events can have effects. Effects is a projection.Start.
	MayEmit bool
	Effects int
	// Bind and Bulk apply events to the tables of one build. Bulk may be nil. background is a pool apart from that of
	// the batches, or nil. The events up to the position history must have no effects.
	Bind func(schema string, active bool, history int64, background *pgxpool.Pool) consumer.Applier
	Bulk func(schema string) consumer.Bulk
	// Subject describes the projection for the consistency checks of an App. projection.Inspect fills in Ref, Types and
	// Personal.
	Subject func() viewcheck.Subject
}
