package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

// addNote is the command that appends one event to a notebook.
type addNote struct{ Text []byte }

// noteCounts has the number of events of each notebook.
var noteCounts = projection.View[string, int64]{
	Name: "note_counts", Version: 1, Events: notebook.Catalog(),
	Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, _ projection.Event[noted]) int64 { return n + 1 }),
	},
}

// appPeer is a running App with the default configuration, one aggregate and one view.
type appPeer struct {
	app       *daybook.App
	pool      *pgxpool.Pool
	store     *postgres.Store
	notebooks *aggregate.Repository[int, noted]
	event     eventstore.EventData // for appends
	text      []byte               // for commands
	stop      func()
}

func openAppPeer(ctx context.Context, pool *pgxpool.Pool) (_ *appPeer, err error) {
	p := &appPeer{app: daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)}), pool: pool, text: payload}
	if p.event, err = notebook.Catalog().Encode(noted{payload}); err != nil {
		return nil, err
	}
	p.event.ID = uuid.Nil // each append makes its own
	p.notebooks = daybook.Aggregate(p.app, notebook)
	daybook.Command(p.app, "notebook.add_note", p.notebooks, func(c addNote, _ int) ([]noted, error) { return []noted{noted(c)}, nil })
	p.app.Project(noteCounts)
	if err := p.app.Migrate(ctx); err != nil {
		return nil, err
	}
	if p.store, err = p.app.Open(ctx); err != nil {
		return nil, err
	}
	p.stop = meanwhile(ctx, func(ctx context.Context) error { return p.app.Run(ctx) })
	return p, nil
}

func (p *appPeer) append(ctx context.Context, id uuid.UUID, version, n int) error {
	events := slices.Repeat([]eventstore.EventData{p.event}, n)
	_, err := p.app.Store().Append(ctx, eventstore.To(notebook.Stream(id.String()), eventstore.Exactly(eventstore.Version(version)), events...))
	return err
}

func (p *appPeer) load(ctx context.Context, id uuid.UUID) (int, error) {
	loaded, err := p.notebooks.Load(ctx, id.String())
	return loaded.State, err
}

func (p *appPeer) command(ctx context.Context, id uuid.UUID) error {
	_, err := p.app.Send(ctx, id.String(), addNote{p.text})
	return err
}

// commandThenRead sends a command and reads its row with the reply's token.
func (p *appPeer) commandThenRead(ctx context.Context, id uuid.UUID) error {
	reply, err := p.app.Send(ctx, id.String(), addNote{p.text})
	if err != nil {
		return err
	}
	count, err := noteCounts.Get(ctx, p.pool, id.String(), projection.AtLeast(reply.Token), projection.Within(time.Minute))
	if err == nil && count != int64(reply.Version) {
		err = fmt.Errorf("the view counts %d events, want %d", count, reply.Version)
	}
	return err
}

// awaitView returns when the view includes every commit.
func (p *appPeer) awaitView(ctx context.Context) error {
	token, err := p.store.HeadToken(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return projection.NewWaiter(p.pool, projection.WaiterConfig{}).WaitFor(ctx, token, noteCounts)
}

// rateUntilCurrent measures a rate, and extends its time until the view is current.
func (p *appPeer) rateUntilCurrent(ctx context.Context, rate func() (float64, error)) (float64, error) {
	start := time.Now()
	perSecond, err := rate()
	calls := perSecond * time.Since(start).Seconds()
	err = errors.Join(err, p.awaitView(ctx))
	return calls / time.Since(start).Seconds(), err
}

func (p *appPeer) checkView(ctx context.Context, want int64) error {
	var got int64
	err := p.pool.QueryRow(ctx, "SELECT sum(value) FROM readmodels.note_counts").Scan(&got)
	if err == nil && got != want {
		err = fmt.Errorf("the view counts %d events, want %d", got, want)
	}
	return err
}
