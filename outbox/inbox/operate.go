package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/sentinel"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrNoGap: there is no gap to accept. What is missing may have come meanwhile, or what lies behind it is not stored yet,
// which it is after Config.HoldFor.
var ErrNoGap = sentinel.ErrNoGap

// AllPartitions names every partition of an inbox; see [Base].
const AllPartitions = -1

// Ref names an inbox to those who look after it.
type Ref struct {
	Schema  string // default "daybook"
	Name    string
	Version int // default 1
}

// By is who decides, and why. Both are needed, and are kept with the actions of dead letters.
type By struct{ Actor, Reason string }

// AcceptGap decides that what is missing before the first message that waits in a partition never comes: the partition
// goes on behind it. It returns the positions between which the missing messages lay: above from, up to upTo. One that comes
// after all is a repeat then, and is dropped. The error is [ErrNoGap] when nothing waits. The owner goes on within a third
// of its lease.
func AcceptGap(ctx context.Context, pool *pgxpool.Pool, ref Ref, partition int, by By) (from, upTo eventstore.Position, err error) {
	err = ref.operate(ctx, pool, "accept a gap", partition, by, func(o *operation) error {
		applied := eventstore.PositionAt(o.applied)
		waiting, err := ownerOf(o.ref).ReadGap(ctx, o.tx, partition, applied, 1)
		if err != nil {
			return err
		}
		if len(waiting) == 0 || !waiting[0].Previous.After(applied) {
			return ErrNoGap
		}
		from, upTo = applied, waiting[0].Previous
		o.audit("accept gap", fmt.Sprintf("partition %d: nothing above %s up to %s", partition, from, upTo))
		return registry.SetCheckpoint(ctx, o.tx, o.ref, partition, upTo)
	})
	return from, upTo, err
}

// Base is where an inbox goes on.
type Base struct {
	// Partition is one, or [AllPartitions].
	Partition int
	// Position is that of the last message that is not wanted: everything up to it counts as applied.
	Position eventstore.Position
	// Epoch, if set, is the history that the publishing store has now: messages of the one before are dropped from then on.
	// It needs AllPartitions, and Position may lie below what was applied.
	Epoch uuid.UUID
}

// Rebase moves an inbox to another place: when it was behind for longer than the publisher keeps what it has sent, after
// its tables were filled by other means; and when the publishing store was restored. What waited in a gap up to that place
// is removed. Without an Epoch it moves forward only, and what is set aside of the partition up to that place counts as applied
// like everything else there: its letters are discarded, in the name of who decides, and its keys go on behind it. With one,
// what is set aside and lies behind that place belongs to a history that is no more: its letters are discarded too, and the
// versions that [Latest] goes by are forgotten. Letters of messages that cannot be read have no place, and stay. The owner goes on within a third of its lease; an inbox that has stopped is
// to be run again.
func Rebase(ctx context.Context, pool *pgxpool.Pool, ref Ref, to Base, by By) error {
	if to.Partition < AllPartitions || to.Epoch != uuid.Nil && to.Partition != AllPartitions {
		return fmt.Errorf("inbox: rebase: Base.Partition: %d: use a partition from 0, or AllPartitions, which an Epoch needs", to.Partition)
	}
	return ref.operate(ctx, pool, "rebase", to.Partition, by, func(o *operation) error {
		switch owner := ownerOf(o.ref); {
		case to.Epoch != uuid.Nil:
			if err := o.setEpoch(ctx, to.Epoch); err != nil {
				return err
			}
			owner.DiscardAfter(&o.batch, to.Position, parking.By(by))
			owner.DropGap(&o.batch, to.Partition, eventstore.PositionAt(math.MaxInt64))
			o.forgetVersions()
		case to.Position.Ordinal() < o.applied:
			return fmt.Errorf("position %s lies below what was applied, %d: give the Epoch if the store was restored, or install a new version", to.Position, o.applied)
		default:
			owner.DiscardThrough(&o.batch, to.Partition, to.Position, parking.By(by))
			owner.DropGap(&o.batch, to.Partition, to.Position)
		}
		o.audit("rebase", fmt.Sprintf("partition %d: at %s, epoch %s", to.Partition, to.Position, to.Epoch))
		if to.Partition == AllPartitions {
			return registry.Reset(ctx, o.tx, o.ref, to.Position)
		}
		return registry.SetCheckpoint(ctx, o.tx, o.ref, to.Partition, to.Position)
	})
}

// operation is an operator's transaction on a fenced inbox.
type operation struct {
	ref     registry.Ref
	by      By
	tx      pgx.Tx
	batch   pgx.Batch // sent before the commit
	applied int64     // checkpoint of the partition; with AllPartitions the highest
}

func (o *operation) setEpoch(ctx context.Context, epoch uuid.UUID) error {
	record, err := registry.SwapSource(ctx, o.tx, o.ref, "", "") // only locks and reads
	if err != nil {
		return err
	}
	carries := cutRecord(record)
	known, ok := parseRecord(carries, record)
	if !ok {
		return fmt.Errorf("the record of what it follows is %q, which is not that of an inbox", record)
	}
	if known.current != epoch {
		if known.current != uuid.Nil {
			known.earlier = append(known.earlier, known.current)
		}
		known.current = epoch
	}
	_, err = registry.SwapSource(ctx, o.tx, o.ref, record, known.record(carries))
	return err
}

func (o *operation) forgetVersions() {
	o.batch.Queue(pgsql.Expand(`DELETE FROM {schema}.inbox_versions WHERE consumer = $1 AND version = $2`, o.ref.Store), o.ref.Name, o.ref.Version)
}

func (o *operation) audit(action, detail string) {
	ownerOf(o.ref).Audit(&o.batch, action, uuid.Nil, uuid.Nil, parking.By{Actor: o.by.Actor, Reason: o.by.Reason + " (" + detail + ")"})
}

// operate runs f in a transaction that revokes the inbox's lease, so that its owner reloads everything.
func (r Ref) operate(ctx context.Context, pool *pgxpool.Pool, what string, partition int, by By, f func(*operation) error) error {
	if by.Actor == "" || by.Reason == "" {
		return fmt.Errorf("inbox: %s: By.Actor or By.Reason is empty: say who decides, and why", what)
	}
	ref := registry.Ref{Store: cmp.Or(r.Schema, pgsql.DefaultSchema), Name: r.Name, Version: cmp.Or(r.Version, 1)}
	err := pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if stored, err := registry.Lookup(ctx, tx, ref); err != nil || stored.Kind != kind {
			return cmp.Or(err, errors.New("there is no such inbox"))
		}
		if err := registry.Fence(ctx, tx, ref); err != nil {
			return err
		}
		applied, err := registry.Progress(ctx, tx, ref)
		switch {
		case err != nil:
			return err
		case max(partition, 0) >= len(applied) || partition < AllPartitions:
			return fmt.Errorf("partition %d is not one of its %d", partition, len(applied))
		case partition != AllPartitions:
			applied = applied[partition : partition+1]
		}
		o := &operation{ref: ref, by: by, tx: tx, applied: slices.Max(applied)}
		if err := f(o); err != nil {
			return err
		}
		return tx.SendBatch(ctx, &o.batch).Close()
	})
	if err != nil {
		return fmt.Errorf("inbox: %s of %s: %w", what, ref, err)
	}
	return nil
}
