package postgres

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/tagging"
)

// ReadTagged calls each with the events that q selects. It exists for aggregate.Boundary; applications do not need it.
func (s *Store) ReadTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	err := s.sql.tags.Read(ctx, s.db(ctx), q, each)
	if s.canRereadStale(ctx, err) { // such an error precedes the first row
		err = s.sql.tags.Read(ctx, s.db(ctx), q, each)
	}
	return err
}

// ReadTagged is [Store.ReadTagged] in the transaction.
func (t *TxStore) ReadTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	if err := t.abortCause(); err != nil {
		return err
	}
	return t.store.sql.tags.Read(ctx, t.tx, q, each)
}

// KeyHolders returns the streams that hold a value. It exists for [eventstore.UniqueKey.Owner]; applications do not
// need it.
func (s *Store) KeyHolders(ctx context.Context, key tagging.Key) ([]string, error) {
	return s.sql.tags.Holders(ctx, s.db(ctx), key)
}

// KeyHolders is [Store.KeyHolders] in the transaction.
func (t *TxStore) KeyHolders(ctx context.Context, key tagging.Key) ([]string, error) {
	if err := t.abortCause(); err != nil {
		return nil, err
	}
	return t.store.sql.tags.Holders(ctx, t.tx, key)
}
