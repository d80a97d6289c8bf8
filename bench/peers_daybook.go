package main

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// daybookPeer is a store and a repository without App, bus or view. It has the peers' pool size.
type daybookPeer struct {
	store     *pgstore.Store
	notebooks *aggregate.Repository[int, noted]
	event     eventstore.EventData
}

func openDaybookPeer(ctx context.Context, e *env) (*daybookPeer, error) {
	event, err := notebook.Catalog().Encode(noted{payload})
	if err != nil {
		return nil, err
	}
	event.ID = uuid.Nil // each append makes its own
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{MaxConns: peerConns})
	if err != nil {
		return nil, err
	}
	return &daybookPeer{store, aggregate.NewRepository(store, notebook), event}, nil
}

func (p *daybookPeer) append(ctx context.Context, id uuid.UUID, version, n int) error {
	events := slices.Repeat([]eventstore.EventData{p.event}, n)
	_, err := p.store.Append(ctx, eventstore.To(notebook.Stream(id.String()), eventstore.Exactly(eventstore.Version(version)), events...))
	return err
}

func (p *daybookPeer) load(ctx context.Context, id uuid.UUID) (int, error) {
	loaded, err := p.notebooks.Load(ctx, id.String())
	return loaded.State, err
}

func (p *daybookPeer) command(ctx context.Context, id uuid.UUID) error {
	_, err := p.notebooks.Handle(ctx, id.String(), func(int) ([]noted, error) { return []noted{{payload}}, nil })
	return err
}
