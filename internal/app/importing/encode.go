package importing

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// encoder turns typed events into those that the store imports. It holds the state of one stream at a time.
type encoder struct {
	*Import
	stream eventstore.StreamID // of the latest event, in its stored form
	encode func(*eventstore.RecordedEvent, any) error
}

// next returns the stored form of in. The result has its Stream even after an error.
func (c *encoder) next(ctx context.Context, in eventstore.Event[any]) (eventstore.RecordedEvent, error) {
	e := eventstore.RecordedEvent{Stream: in.Stream, Version: in.Version, RecordedAt: in.RecordedAt}
	metadata := in.Metadata.Merge(eventstore.MetadataFrom(ctx))
	var tenant string
	if c.Tenants {
		tenant = metadata.Tenant
	}
	stored := in.Stream.InTenant(tenant)
	var err error
	if c.encode == nil || stored != c.stream {
		err = c.begin(ctx, in.Stream, tenant)
	}
	if err == nil {
		err = c.encode(&e, in.Payload)
	}
	c.stream, e.Stream = stored, stored
	e.ID, e.Metadata = cmp.Or(in.ID, eventlog.DerivedID(stored, in.Version)), e.Metadata.Merge(metadata)
	if e.PartitionKey != stored.String() {
		e.PartitionKey = tenancy.Key(tenant, e.PartitionKey)
	}
	return e, err
}

// begin checks a stream and its tenant, and prepares for its events.
func (c *encoder) begin(ctx context.Context, stream eventstore.StreamID, tenant string) error {
	if err := stream.Validate(); err != nil {
		return err
	}
	aggregate := c.Aggregates[stream.Category]
	if aggregate == nil {
		known := browse.Nearest("categories", stream.Category, slices.Collect(maps.Keys(c.Aggregates)))
		return &eventstore.InvalidError{
			Field: "Stream.Category", Value: stream.Category, Reason: fmt.Sprintf("belongs to no aggregate of the App (%s)", known),
			Remedy: "name the stream with its aggregate's Type.Stream, register that with daybook.Aggregate, or use Store.Import for streams without an aggregate",
		}
	}
	c.encode = aggregate.NewEncoder()
	if own := tenancy.From(ctx); c.Tenants && own != "" && own != tenant {
		return tenancy.Mismatch(tenant, own)
	}
	_, err := c.Store.Tenant(tenancy.With(ctx, tenant))
	return err
}

// lifecycleOf closes streams and starts periods as their aggregates declare.
func lifecycleOf(aggregates map[string]ability.Aggregate) *postgres.ImportLifecycle {
	return &postgres.ImportLifecycle{
		Closes: func(e eventstore.RecordedEvent) bool { return aggregates[e.Stream.Category].Closes(e.Type) },
		StartsPeriod: func(e eventstore.RecordedEvent) bool {
			return e.Version > 1 && aggregates[e.Stream.Category].StartsPeriod(e.Type)
		},
	}
}

// samePayload compares the decoded payloads, because another release or a custom codec may encode one value differently.
func (im *Import) samePayload(stored, given eventstore.RecordedEvent) bool {
	aggregate := im.Aggregates[given.Stream.Category]
	a, errA := aggregate.Decode(stored)
	b, errB := aggregate.Decode(given)
	return errA == nil && errB == nil && reflect.DeepEqual(a, b)
}
