package tenants

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
)

const (
	largeMove, smallMove = 200_000, 2000
	// eventsPerNotebook and notebooksPerAppend shape the history of a tenant that moves.
	eventsPerNotebook, notebooksPerAppend = 10, 100
	// writeEvery is the pace of the writer that meets a move.
	writeEvery = 5 * time.Millisecond
)

// Move compares the pause that a writer sees in the move of a large tenant with that of a small one.
func Move(ctx context.Context, c *contest) ([]Result, error) {
	large, err := c.moveSide(ctx, "200,000 events", largeMove)
	if err != nil {
		return nil, err
	}
	small, err := c.moveSide(ctx, "2,000 events", smallMove)
	if err != nil {
		return nil, err
	}
	ratios, err := c.compare("pause in ms", large, small)
	return []Result{{Name: "writers' pause in a move of 200,000 events", Against: "2,000 events", Bound: 1.5, AtMost: true, Rounds: ratios}}, err
}

// moveSide moves a tenant to the other of two servers in each round.
func (c *contest) moveSide(ctx context.Context, title string, history int) (Side, error) {
	shards, pools, err := c.startShards(ctx, "a", "b")
	if err != nil {
		return Side{}, err
	} else if err := shards.Add(ctx, tenant(0), "a"); err != nil {
		return Side{}, err
	}
	c.start(ctx, shards.Run)
	own := daybook.WithTenant(ctx, tenant(0))
	if err := appendHistory(own, shards.Apps()["a"], history); err != nil {
		return Side{}, err
	} else if err := awaitView(ctx, shards.Apps()["a"], pools["a"]); err != nil {
		return Side{}, err
	}
	from, to := "a", "b"
	stored := int64(history)
	return Side{title, func() (float64, error) {
		moved := make(chan error, 1)
		go func() { moved <- shards.Move(ctx, tenant(0), to) }()
		pause, written, err := writeUntil(own, shards, moved)
		if err != nil {
			return 0, err
		}
		from, to = to, from
		stored += written
		if err := awaitView(ctx, shards.Apps()[from], pools[from]); err != nil {
			return 0, err
		}
		return pause.Seconds() * 1000, checkMoved(ctx, stored, slices.Collect(maps.Values(pools)))
	}}, nil
}

func appendHistory(ctx context.Context, app *daybook.App, history int) error {
	store, err := app.Open(ctx)
	if err != nil {
		return err
	}
	var writes []eventstore.Write
	for n := range history / eventsPerNotebook {
		w := eventstore.Write{Stream: notebook.Stream(strconv.Itoa(n)).InTenant(tenant(0)), Expected: eventstore.AnyVersion}
		for range eventsPerNotebook {
			e, err := events.Encode(noted(note))
			if err != nil {
				return err
			}
			w.Events = append(w.Events, e)
		}
		if writes = append(writes, w); len(writes) == notebooksPerAppend {
			if _, err := store.Append(ctx, writes...); err != nil {
				return err
			}
			writes = nil
		}
	}
	return nil
}

// writeUntil sends commands until the move has ended, and returns the longest time between two that succeeded.
func writeUntil(ctx context.Context, shards *daybook.Shards, moved <-chan error) (pause time.Duration, written int64, _ error) {
	pace := time.NewTicker(writeEvery)
	defer pace.Stop()
	last := time.Now()
	for ended := false; ; <-pace.C {
		select {
		case err := <-moved:
			if err != nil {
				return 0, 0, err
			}
			ended = true
		default:
		}
		_, err := shards.Send(ctx, fmt.Sprint("live", written%100), note)
		if errors.Is(err, eventstore.ErrTenantMoved) && !ended {
			continue
		} else if err != nil {
			return 0, 0, err
		}
		pause = max(pause, time.Since(last))
		last = time.Now()
		if written++; ended {
			return pause, written, nil
		}
	}
}

// checkMoved verifies the total number of the tenant's events in the logs and in the views.
func checkMoved(ctx context.Context, want int64, pools []*pgxpool.Pool) error {
	var stored, viewed int64
	for _, pool := range pools {
		err := pool.QueryRow(ctx, `
SELECT $1 + (SELECT count(*) FROM daybook.events WHERE tenant <> ''), $2 + (SELECT coalesce(sum(value), 0)::bigint FROM readmodels.counts_v1)`,
			stored, viewed).Scan(&stored, &viewed)
		if err != nil {
			return err
		}
	}
	if stored != want || viewed != want {
		return fmt.Errorf("the logs have %d events and the views count %d, want %d", stored, viewed, want)
	}
	return nil
}
