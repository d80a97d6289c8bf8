package registry_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// wantSegments checks the given columns of a consumer's segments.
func wantSegments(t *testing.T, pool *pgxpool.Pool, ref registry.Ref, columns, want string) {
	t.Helper()
	var got string
	must(t, pool.QueryRow(t.Context(), `SELECT coalesce(string_agg(ROW(`+columns+`)::text, ' ' ORDER BY segment), '')
		FROM daybook.segments WHERE consumer = $1 AND version = $2`, ref.Name, ref.Version).Scan(&got))
	if got != want {
		t.Errorf("%s of %s: got %s, want %s", columns, ref, got, want)
	}
}

func TestRegisterDividesPartitionsOnce(t *testing.T) {
	pool, ctx := pgtest.New(t), t.Context()
	for segments, want := range map[int]string{0: "", 1: "(0,2,7)", 2: "(0,0,7) (1,2,7)", 9: "(0,0,7) (1,1,7) (2,2,7)"} {
		ref := registry.Ref{Name: fmt.Sprint(segments), Version: 1}
		spec := registry.Spec{Kind: "view", Segments: segments, Partitions: 3, Start: eventstore.PositionAt(7)}
		must(t, registry.Register(ctx, pool, ref, spec))
		must(t, registry.Register(ctx, pool, ref, registry.Spec{Kind: "saga", Segments: 5}))
		must(t, registry.Register(ctx, pool, ref, registry.Spec{Kind: "view", Segments: 2 * segments}))
		wantSegments(t, pool, ref, "first_partition, last_partition, floor", want)
	}
	found, err := registry.LookupAll(ctx, pool, registry.Ref{Name: "9", Version: 1}, registry.Ref{Name: "9", Version: 2}, registry.Ref{Name: "1", Version: 1})
	must(t, err)
	if found[0].Segments != 3 || found[1].Kind != "" || found[2].Segments != 1 || found[2].Kind != "view" {
		t.Errorf("got %+v, want three segments, no consumer, and a view with one segment", found)
	}
}

func TestConcurrentRegistrationsAgree(t *testing.T) {
	pool := pgtest.New(t)
	found, errs := make([]registry.Consumer, 4), make([]error, 4)
	var group sync.WaitGroup
	for i := range found {
		group.Go(func() {
			spec := registry.Spec{Kind: "view", Fingerprint: fmt.Sprint(i + 1), Segments: i + 1}
			found[i], errs[i] = registry.Ensure(t.Context(), pool, registry.Ref{Name: "a", Version: 1}, spec)
		})
	}
	group.Wait()
	must(t, errs...)
	for _, c := range found {
		if c.Fingerprint != found[0].Fingerprint || c.Fingerprint != fmt.Sprint(c.Segments) {
			t.Fatalf("got %+v, want the same complete registration for all callers", found)
		}
	}
}

func TestOperationsReachEverySegmentOfOneConsumer(t *testing.T) {
	pool, ctx := pgtest.New(t), t.Context()
	ref, other := registry.Ref{Name: "a", Version: 1}, registry.Ref{Name: "a", Version: 2}
	spec := registry.Spec{Kind: "view", Segments: 2, Partitions: 4, Start: eventstore.PositionAt(5)}
	must(t, registry.Register(ctx, pool, ref, spec), registry.Register(ctx, pool, other, spec))
	_, err := pool.Exec(ctx, "UPDATE daybook.segments SET owner = 'w'")
	must(t, err, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		wantProgress := func(want ...int64) {
			t.Helper()
			if got, err := registry.Progress(ctx, tx, ref); err != nil || !slices.Equal(got, want) {
				t.Errorf("got progress %v, %v; want %v", got, err, want)
			}
		}
		must(t, registry.Fence(ctx, tx, ref), registry.SetCheckpoint(ctx, tx, ref, 2, eventstore.PositionAt(9)))
		wantProgress(5, 5, 9, 5)
		must(t, registry.Reset(ctx, tx, ref, eventstore.PositionAt(1)))
		wantProgress(1, 1, 1, 1)
		if none, err := registry.LockPartition(ctx, tx, ref, 4); none != nil || err != nil {
			t.Errorf("got segment %v, %v for a partition out of range; want nil", none, err)
		}
		segment, err := registry.LockPartition(ctx, tx, ref, 3)
		must(t, err)
		return registry.ParkedChanged(ctx, tx, ref, *segment, true)
	}))
	wantSegments(t, pool, ref, "owner, epoch, parked_rev, floor", `("",1,1,1) ("",2,2,1)`)
	wantSegments(t, pool, other, "owner, epoch, parked_rev, floor", `(w,0,0,5) (w,0,0,5)`)
}
