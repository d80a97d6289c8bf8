package demand

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	// sendInterval is the shortest time between two statements of [Board.Run]. NOTIFY takes a global lock.
	sendInterval = 2 * time.Millisecond
	// maxOutgoing is the number of consumers whose demands can wait to be sent. Further demands ask all consumers.
	maxOutgoing = 256
)

// running is process-wide, because a waiter knows only its token, and a connection that may lead to a standby.
var running = runningBoards{byEpoch: map[uuid.UUID][]*Board{}}

type runningBoards struct {
	mu      sync.Mutex
	byEpoch map[uuid.UUID][]*Board
}

func (r *runningBoards) of(epoch uuid.UUID) []*Board {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.byEpoch[epoch])
}

func (r *runningBoards) add(epoch uuid.UUID, b *Board) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byEpoch[epoch] = append(r.byEpoch[epoch], b)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i := slices.Index(r.byEpoch[epoch], b)
		r.byEpoch[epoch] = slices.Delete(r.byEpoch[epoch], i, i+1)
		if len(r.byEpoch[epoch]) == 0 {
			delete(r.byEpoch, epoch)
		}
	}
}

// JoinRunning is [Pace.Join] for a worker that does not read from a store. It does nothing unless a store of the epoch
// runs in this process.
func (p *Pace) JoinRunning(epoch uuid.UUID) {
	if p.Board() != nil {
		return
	}
	if boards := running.of(epoch); len(boards) > 0 {
		p.Join(boards[0])
	}
}

// outgoing holds the demands that other processes have yet to get.
type outgoing struct {
	byConsumer map[string]Demand
	added      backoff.Signal
}

// publish passes demands to the workers of all processes.
func (b *Board) publish(demands []Demand) {
	for _, d := range demands {
		b.Ask(d)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.outgoing.byConsumer == nil {
		b.outgoing.byConsumer = map[string]Demand{}
	}
	waiting := b.outgoing.byConsumer
	for _, d := range demands {
		if len(waiting) >= maxOutgoing {
			d.Consumer = ""
		}
		earlier := waiting[d.Consumer]
		d.Position = max(d.Position, earlier.Position)
		d.For = max(d.For, earlier.For)
		waiting[d.Consumer] = d
	}
	b.outgoing.added.Broadcast()
}

func (b *Board) takeOutgoing() []Demand {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer clear(b.outgoing.byConsumer)
	return slices.Collect(maps.Values(b.outgoing.byConsumer))
}

// Run sends the demands of this process's waiters through db, until ctx ends. It passes the result of each statement to
// sent.
func (b *Board) Run(ctx context.Context, db Querier, schema string, epoch uuid.UUID, sent func(error)) {
	defer running.add(epoch, b)()
	for ctx.Err() == nil {
		added := b.outgoing.added.After(b.outgoing.added.Generation())
		if demands := b.takeOutgoing(); len(demands) > 0 {
			sent(notify(ctx, db, schema, demands))
			backoff.Sleep(ctx, sendInterval)
		}
		select {
		case <-ctx.Done():
		case <-added:
		}
	}
}

// Receive handles a notification on [Channel]. A payload that it cannot read attends all workers.
func (b *Board) Receive(payload string) {
	var d Demand
	if json.Unmarshal([]byte(payload), &d) != nil {
		d = Demand{For: Briefly}
	}
	b.Ask(d)
}

func notify(ctx context.Context, db Querier, schema string, demands []Demand) error {
	payloads := make([]string, len(demands))
	for i, d := range demands {
		payload, err := json.Marshal(d)
		if err != nil {
			return err
		}
		payloads[i] = string(payload)
	}
	rows, err := db.Query(ctx, notifySQL, Channel(schema), payloads)
	if err != nil {
		return err
	}
	rows.Close()
	return rows.Err()
}

// notifySQL changes no setting, because a wrapper may hide the caller's transaction. A commit that has only
// notifications does not wait for a WAL flush anyway.
const notifySQL = `SELECT pg_notify($1, payload) FROM unnest($2::text[]) AS payload WHERE NOT pg_is_in_recovery()`
