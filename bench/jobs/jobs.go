package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// A job works on one small tenant, whose context it receives. It passes the part that counts to measure, and verifies
// the effect.
type job struct {
	name string
	run  func(ctx context.Context, s *store, tenant int, measure func(func() error) error) error
	// linger is how long the workers' blocks still count for the job after it has returned.
	linger time.Duration
}

// afterErasure covers the views' claims of their segments, which follow an erasure within about a second.
const afterErasure = 1500 * time.Millisecond

// Each job has its own account, and expects that those before it have run.
var (
	tenantJobs = []job{
		{"a small tenant's ReadAll", readAll, 0},
		{"the repair of a stream's row", repairAccount, 0},
		{"the repair of a small tenant's total", repairTotal, 0},
		{"Forget in a small tenant", forget, afterErasure},
		{"DeleteStream in a small tenant", deleteStream, afterErasure},
	}
	plainJobs = []job{{"DeleteStream without tenants", deleteStream, afterErasure}}
)

func readAll(ctx context.Context, s *store, _ int, measure func(func() error) error) error {
	return measure(func() error {
		read := 0
		for _, err := range s.app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
			if err != nil {
				return err
			}
			read++
		}
		if read != smallStreams*streamEvents {
			return fmt.Errorf("read %d events, want %d", read, smallStreams*streamEvents)
		}
		return nil
	})
}

func repairAccount(ctx context.Context, s *store, tenant int, measure func(func() error) error) error {
	return s.repair(ctx, s.accountViews[0], tenant, accountID{tenant, 0}.String(), measure)
}

func repairTotal(ctx context.Context, s *store, tenant int, measure func(func() error) error) error {
	return s.repair(ctx, s.totalViews[0], tenant, dayOf(streamEvents), measure)
}

// repair damages a row, and has it repaired.
func (s *store) repair(ctx context.Context, view projection.View[string, row], tenant int, key string, measure func(func() error) error) error {
	want, err := view.Get(ctx, s.pool, key)
	if err != nil {
		return err
	}
	damaged, err := s.pool.Exec(ctx, "UPDATE readmodels."+view.Name+"_v1 SET cents = -1 WHERE tenant = $1 AND key = $2", s.tenantName(tenant), key)
	if err != nil || damaged.RowsAffected() != 1 {
		return errors.Join(err, fmt.Errorf("damaged %d rows, want 1", damaged.RowsAffected()))
	}
	err = measure(func() error {
		return admin.New(s.pool, "").Repair(ctx, view.Name, fmt.Sprintf("[%q,%q]", s.tenantName(tenant), key))
	})
	if err != nil {
		return err
	}
	return s.checkRow(ctx, view, key, want)
}

func forget(ctx context.Context, s *store, tenant int, measure func(func() error) error) error {
	newest := accountID{tenant, smallStreams - 1}
	err := measure(func() error {
		_, err := s.app.Forget(ctx, newest.holder(), "bench", "a request")
		return err
	})
	if err != nil {
		return err
	}
	for _, view := range s.accountViews {
		err = errors.Join(err, s.checkRow(ctx, view, newest.String(), row{Email: privacy.ErasedFor(newest.holder()), Cents: streamEvents - 1}))
	}
	for _, view := range s.totalViews {
		err = errors.Join(err, s.checkRow(ctx, view, "newest", row{Email: privacy.ErasedFor(newest.holder())}))
	}
	return err
}

func deleteStream(ctx context.Context, s *store, tenant int, measure func(func() error) error) error {
	id := accountID{tenant, 1}
	err := measure(func() error {
		_, err := s.app.DeleteStream(ctx, id.stream(), "bench", "a request")
		return err
	})
	if err != nil {
		return err
	}
	for _, view := range s.accountViews {
		if _, getErr := view.Get(ctx, s.pool, id.String()); !errors.Is(getErr, projection.ErrNotFound) {
			err = errors.Join(err, getErr, fmt.Errorf("view %s is not clean", view.Name))
		}
	}
	for _, view := range s.totalViews {
		err = errors.Join(err, s.checkRow(ctx, view, dayOf(streamEvents), row{Cents: smallStreams - 1}))
	}
	return err
}

func (s *store) checkRow(ctx context.Context, view projection.View[string, row], key string, want row) error {
	got, err := view.Get(ctx, s.pool, key)
	if err == nil && got != want {
		err = fmt.Errorf("view %s has %+v for %q, want %+v", view.Name, got, key, want)
	}
	return err
}

// extraReplays loads an account of a large tenant while a small tenant forgets a subject, and once more afterwards. It
// returns the most events that one of those loads replayed beyond a load before the erasure.
func (s *store) extraReplays(ctx context.Context) (int64, error) {
	other := largeAccount(0)
	load := func() (replayed int64, _ error) {
		s.folded.Store(0)
		_, err := s.accounts.Load(s.as(ctx, other.tenant), other.String())
		return s.folded.Load(), err
	}
	before, err := load()
	if err != nil || before == streamEvents {
		return 0, errors.Join(err, errors.New("a load before the erasure used no snapshot"))
	}
	ended := make(chan error, 1)
	go func() {
		_, err := s.app.Forget(s.as(ctx, 0), accountID{0, 2}.holder(), "bench", "a request")
		ended <- err
	}()
	most := before
	for complete := false; !complete && err == nil; {
		backoff.Sleep(ctx, 10*time.Millisecond) // paces the loads
		complete = len(ended) > 0
		var replayed int64
		replayed, err = load()
		most = max(most, replayed)
	}
	return most - before, errors.Join(err, <-ended)
}
