package pgstore

import (
	"context"
	"iter"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/snapshot"
)

// Public returns the store as applications see it.
func (s *Store) Public() *postgres.Store { return &s.public }

// setUpPublic needs the store's abilities.
func (s *Store) setUpPublic() {
	*inner.Of(&s.public) = facade{s}
	ability.Share(s.handle, &s.public)
}

// facade adapts the methods whose public form differs.
type facade struct{ *Store }

func (f facade) Snapshots() snapshot.Store { return f.Store.Snapshots() }

func (f facade) Import(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error], cfg postgres.ImportConfig) (postgres.ImportResult, error) {
	return f.Store.Import(ctx, events, ImportConfig{ImportConfig: cfg})
}
