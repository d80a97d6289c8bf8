package daybook

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/placement"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// maxMoves is the number of stored moves that one process carries out at a time.
	maxMoves = 2
	// maxWithPauses is that number including the moves that were interrupted in their pause. Their tenant may have left its
	// source, and must not wait for the copy of another.
	maxWithPauses = 2 * maxMoves
	// movePoll is the longest time between two looks for a stored move, or for an overdue pause.
	movePoll = 2 * time.Second
)

// moveWorker carries out the stored moves that no process holds.
type moveWorker struct {
	shards  *Shards
	slots   chan struct{} // one element for each move that runs
	running sync.WaitGroup
}

// runMoves runs until ctx ends, and then hands its moves over to other processes.
func (s *Shards) runMoves(ctx context.Context) error {
	ctx = WithTenant(ctx, "")
	w := &moveWorker{shards: s, slots: make(chan struct{}, maxWithPauses)}
	defer w.running.Wait()
	for _, shard := range s.cluster.Names() {
		w.running.Go(func() { s.endPauses(ctx, shard) })
	}
	service.Periodic{
		Every: movePoll, Delayed: true, Logger: s.cfg.Logger, Do: w.poll,
		Failed: "looking for moves of tenants failed", Recovered: "moves of tenants are carried out again",
	}.Run(ctx)
	return nil
}

// endPauses reopens the tenants of a shard whose pause is overdue, until ctx ends. It needs no other shard.
func (s *Shards) endPauses(ctx context.Context, shard string) {
	service.Periodic{
		Every: movePoll, Delayed: true, Logger: s.apps[shard].cfg.Logger,
		Failed: "ending the overdue pauses of tenants failed", Recovered: "overdue pauses of tenants are ended again",
		Do: func(ctx context.Context) error {
			if _, waits := s.notStarted.Load(shard); waits {
				return nil
			}
			ctx, cancel := context.WithTimeout(ctx, placement.Timeout)
			defer cancel()
			if err := mover.ReopenOverdue(ctx, s.cluster.Pools[shard], s.cfg.Schema); !pgsql.IsOutage(err) { // the shard's App reports an outage
				return err
			}
			return nil
		},
	}.Run(ctx)
}

func (w *moveWorker) poll(ctx context.Context) error {
	moves, err := w.shards.cluster.OpenMoves(ctx)
	for _, m := range moves {
		err = errors.Join(err, w.consider(ctx, m))
	}
	if pgsql.IsOutage(err) || errors.Is(err, placement.ErrNotJoined) { // the shard's App reports that
		return nil
	}
	return err
}

// consider starts an attempt at m, if the move needs one and this process can make it.
func (w *moveWorker) consider(ctx context.Context, m placement.Move) error {
	s := w.shards
	switch {
	case m.Ended() && m.Unattended >= placement.ErrorLifetime:
		return s.cluster.DropError(ctx, m.Tenant, placement.ErrorLifetime)
	case m.Ended(), s.apps[m.From] == nil, s.apps[m.To] == nil:
		return nil
	}
	limit := maxMoves
	if m.Phase == string(mover.Pausing) {
		limit = maxWithPauses
	}
	if m.Unattended < 0 && !m.Older || len(w.slots) >= limit {
		return nil
	}
	m, err := s.cluster.TakeMove(ctx, m, s.moveLease())
	if errors.Is(err, tenantsql.ErrTakenOver) {
		return nil
	} else if err != nil {
		return err
	}
	w.slots <- struct{}{}
	w.running.Go(func() {
		defer func() { <-w.slots }()
		w.carry(ctx, m)
	})
	return nil
}

// carry makes an attempt and logs it. Of a series of failed attempts, it logs only the first.
func (w *moveWorker) carry(ctx context.Context, m placement.Move) {
	log := w.shards.cfg.Logger.With("tenant", m.Tenant, "from", m.From, "to", m.To)
	if m.Obstacle == "" {
		log.Info("carrying out the move of a tenant")
	}
	switch home, err := w.shards.carry(ctx, m, false); {
	case home == m.To:
		log.Info("the tenant has moved")
	case home != "" && (err == nil || errors.Is(err, errMoveCancelled)):
		log.Info("the move of a tenant was cancelled")
	case home != "":
		log.Error("the move of a tenant has failed", "error", explainDenied(err))
	case ctx.Err() != nil, errors.Is(err, tenantsql.ErrTakenOver):
		log.Info("the move of a tenant is left to another process")
	case m.Obstacle == "":
		log.Warn("the move of a tenant is interrupted; retrying", "error", explainDenied(err))
	}
}
