package pgstore

import (
	"cmp"
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// ReadTagged calls each with the events that q selects.
func (s *Store) ReadTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	tenant, err := s.Tenant(ctx)
	if err != nil {
		return err
	}
	s.tellTime(q)
	tags := s.sql.tags.Of(tenant)
	err = tags.Read(ctx, s.db(ctx), joined.Active(ctx), q, each)
	if s.canRereadStale(ctx, err) { // such an error precedes the first row
		err = tags.Read(ctx, s.db(ctx), joined.Active(ctx), q, each)
	}
	return s.appends.RecordLoad(err)
}

// tellTime sets q.Now, if q asks for it. The clock of this process stands in for that of the database.
func (s *Store) tellTime(q tagging.Query) {
	if q.Now != nil {
		*q.Now = *cmp.Or(s.now(), new(time.Now().UTC().Truncate(time.Microsecond)))
	}
}

// taggedHead returns the position up to which the events of a tag can be cached.
func (s *Store) taggedHead(ctx context.Context, tag string) (tagging.Head, error) {
	tenant, err := s.Tenant(ctx)
	if err != nil {
		return tagging.Head{}, err
	}
	head, err := s.sql.tags.Of(tenant).Head(ctx, s.db(ctx), joined.Active(ctx), tag)
	return head, s.appends.RecordLoad(err)
}

// KeyHolders returns the streams that hold a value.
func (s *Store) KeyHolders(ctx context.Context, key tagging.Key) ([]string, error) {
	tenant, err := s.Tenant(ctx)
	if err != nil {
		return nil, err
	}
	streams, err := s.sql.tags.Of(tenant).Holders(ctx, s.db(ctx), key)
	return streams, s.appends.RecordLoad(err)
}
