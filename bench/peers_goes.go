package main

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	"github.com/google/uuid"
	goespostgres "github.com/modernice/goes/backend/postgres"
	"github.com/modernice/goes/codec"
	"github.com/modernice/goes/event"
	"github.com/modernice/goes/event/query"
	"github.com/modernice/goes/helper/streams"
)

// goesPeer uses the PostgreSQL event store of goes directly. That store requires JSON and has no metadata columns.
type goesPeer struct{ store *goespostgres.EventStore }

// goesNoted holds the payload as text, which spares goes the base64 encoding of a []byte.
type goesNoted struct{ Text string }

func openGoesPeer(ctx context.Context, e *env) (goesPeer, error) {
	address, err := url.Parse(e.server.URL())
	if err != nil {
		return goesPeer{}, err
	}
	settings := address.Query()
	settings.Set("pool_max_conns", strconv.Itoa(peerConns))
	address.RawQuery = settings.Encode()
	registry := codec.New()
	codec.Register[goesNoted](registry, notedType)
	store := goespostgres.NewEventStore(registry, goespostgres.URL(address.String()), goespostgres.Database(e.pool.Config().ConnConfig.Database))
	return goesPeer{store}, store.Connect(ctx)
}

func (p goesPeer) append(ctx context.Context, id uuid.UUID, version, n int) error {
	events := make([]event.Event, n)
	for i := range events {
		events[i] = event.New[any](notedType, goesNoted{string(payload)}, event.Aggregate(id, "notebook", version+i+1))
	}
	return p.store.Insert(ctx, events...)
}

func (p goesPeer) load(ctx context.Context, id uuid.UUID) (int, error) {
	events, errs, err := p.store.Query(ctx, query.New(query.Aggregate("notebook", id), query.SortBy(event.SortAggregateVersion, event.SortAsc)))
	if err != nil {
		return 0, err
	}
	state := 0
	err = streams.Walk(ctx, func(e event.Event) error {
		if _, ok := e.Data().(goesNoted); !ok {
			return fmt.Errorf("unexpected event data %T", e.Data())
		}
		state++
		return nil
	}, events, errs)
	return state, err
}

func (p goesPeer) command(ctx context.Context, id uuid.UUID) error {
	version, err := p.load(ctx, id)
	if err != nil {
		return err
	}
	return p.append(ctx, id, version, 1)
}
