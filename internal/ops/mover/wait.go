package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// waitTimeout is how long the source can take to finish the tenant's work, and the target to make any progress.
const waitTimeout = time.Minute

var errTimeout error = obstacle{errors.New("gave up after a minute")}

// await calls check until it returns no pending work. The error names the last that it returned.
func await(ctx context.Context, check func() ([]progress.Work, error)) error {
	poll := backoff.Exponential{Min: 10 * time.Millisecond, Max: 100 * time.Millisecond}
	var last []progress.Work
	for ; ; poll.Sleep(ctx) {
		pending, err := check()
		if len(pending) > 0 {
			last = pending
		}
		if err != nil && ctx.Err() != nil && len(last) > 0 {
			return fmt.Errorf("waiting for unfinished work: %s: %w", describe(last), context.Cause(ctx))
		} else if err != nil || len(pending) == 0 {
			return err
		}
	}
}

// describe words the work that a move waits for, or that makes it fail.
func describe(work []progress.Work) string {
	texts := make([]string, len(work))
	for i, w := range work {
		name := string(w.ConsumerKind) + " " + w.Consumer.Name
		switch w.Kind {
		case progress.Behind:
			texts[i] = fmt.Sprintf("%s is only at position %d (see `daybook status`)", name, w.Position)
			if w.Count > 0 {
				texts[i] = fmt.Sprintf("%s has a backlog of %d events, which stands still if the tenant has too many dead letters (see `daybook status`)", name, w.Count)
			}
		case progress.Halted:
			texts[i] = fmt.Sprintf("%s is %s (see `daybook status`)", name, w.Detail)
		case progress.Queued:
			texts[i] = fmt.Sprintf("inline view %s has %d queued events", w.Consumer.Name, w.Count)
		case progress.DeadLetter:
			texts[i] = fmt.Sprintf("%s has a dead letter for key %q: redrive or discard it; see `daybook deadletter list`", name, w.Detail)
		case progress.Retrying:
			texts[i] = fmt.Sprintf("%s has yet to process key %q (see `daybook deadletter list`)", name, w.Detail)
		case progress.FailedCommand:
			texts[i] = "command " + w.Detail + " has failed: retry or dismiss it; see `daybook command list`"
		case progress.NoWorker:
			texts[i] = name + " does not run on the target (start its workers, or resume it)"
		case progress.ReadsTopic:
			texts[i] = name + " of the target reads a topic, and would miss the history, which is not published again: let it read the log"
		default:
			texts[i] = w.Detail
		}
	}
	return strings.Join(texts, "; ")
}

// pending returns the first of the tenant's work that the events up to a position have begun. It keeps the
// consumers of that work from resting.
func (s *Side) pending(ctx context.Context, upTo int64, questions ...progress.Question) (work []progress.Work, err error) {
	err = s.transact(ctx, func(tx pgx.Tx) (err error) {
		work, err = progress.Pending(ctx, tx, s.Schema, s.Tenant, upTo, questions...)
		return err
	})
	s.asker.DB, s.asker.Schema = s.Pool, s.Schema
	progress.Attend(ctx, &s.asker, work)
	return work, err
}

// refuse returns the work that the questions find as an error.
func (s *Side) refuse(ctx context.Context, questions ...progress.Question) error {
	work, err := s.pending(ctx, math.MaxInt64, questions...)
	if len(work) > 0 {
		return obstacle{errors.New(describe(work))}
	}
	return err
}

// refuseSegmentedWindows returns an error if the streams get other partitions, and a window depends on those.
func refuseSegmentedWindows(ctx context.Context, from, to *Side) error {
	if from.Tenant != "" && from.Store.Partitions() == to.Store.Partitions() {
		return nil
	}
	return from.refuse(ctx, segmentedWindows)
}

// awaitReady comes before [Side.drain]. It waits for the work that began before the call, which needs no outage.
func awaitReady(ctx context.Context, from, to *Side) error {
	var end int64
	if err := from.Pool.QueryRow(ctx, from.sql("SELECT "+eventlog.EndSQL)).Scan(&end); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, errTimeout)
	defer cancel()
	return await(ctx, func() ([]progress.Work, error) {
		if err := cmp.Or(to.refuse(ctx, progress.Subscribed), from.refuse(ctx, progress.Stuck)); err != nil {
			return nil, err
		} else if pending, err := from.pending(ctx, end, sagaWork, progress.ViewsBehind, progress.SagasBehind, erasureWork); len(pending) > 0 || err != nil {
			return pending, err
		}
		return to.pending(ctx, 0, progress.Unserved)
	})
}

// drain lets the workers finish, and then stops all writes. It starts again if a late write has brought more work.
func (s *Side) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, errTimeout)
	defer cancel()
	working := tenancy.Draining
	if s.ResumesAs == tenancy.Suspended { // its queued work must not run
		working = tenancy.Suspended
	}
	workIn := func(state tenancy.State) ([]progress.Work, error) {
		if !s.is(state) {
			if err := s.become(ctx, state); err != nil {
				return nil, err
			} else if err := s.settle(ctx); err != nil {
				return nil, err
			}
		}
		if err := s.refuse(ctx, progress.Stuck); err != nil {
			return nil, err
		}
		return s.pending(ctx, math.MaxInt64, sagaWork, progress.ViewsBehind, progress.SagasBehind, erasureWork, commandWork)
	}
	return await(ctx, func() ([]progress.Work, error) {
		if pending, err := workIn(working); len(pending) > 0 || err != nil {
			return pending, err
		}
		return workIn(tenancy.Leaving)
	})
}

// settle waits until the latest change of the tenant's state is in effect in all processes.
func (s *Side) settle(ctx context.Context) error {
	return tenantsql.Table{DB: s.Pool, Schema: s.Schema}.Settle(ctx)
}

// awaitProgress is [await] for as long as the pending work changes.
func awaitProgress(ctx context.Context, check func() ([]progress.Work, error)) error {
	var last []progress.Work
	changed := time.Now()
	return await(ctx, func() ([]progress.Work, error) {
		pending, err := check()
		if !slices.Equal(pending, last) {
			last = pending
			changed = time.Now()
		} else if err == nil && len(pending) > 0 && time.Since(changed) > waitTimeout {
			return nil, fmt.Errorf("waiting for unfinished work: %s: %w", describe(pending), errTimeout)
		}
		return pending, err
	})
}

var (
	unreadMessages = progress.TenantReaders("$1", "$2")
	openAppends    = progress.Described("SELECT 'a transaction that has appended is still open (see `daybook status`)' WHERE (" + eventlog.DrawnHeadSQL + ") < $2")
	sagaWork       = progress.Described(`SELECT {schema}.tenant_saga_work($1, $2)`)
	commandWork    = progress.Described(`SELECT {schema}.tenant_command_work($1)`)
	erasureWork    = progress.Described("SELECT DISTINCT 'an erasure is pending (see `daybook erasure list`)' FROM {schema}.erasures e WHERE e.completed_at IS NULL AND " + ownErasureSQL)

	segmentedWindows = progress.Described(`
SELECT format('window %s has several Segments, which would group the streams differently on the target, and change which events are late: '
              'first deploy a Version of it without Segments', v.consumer) FROM (` + versions.SegmentedWindowsSQL + `) v`)
)
