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
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrNoGap is returned by [AcceptGap] if the partition has no gap. The missing messages may have arrived in the
// meantime. A new gap can be accepted only after Config.HoldFor, when the messages after it are stored.
var ErrNoGap = sentinel.ErrNoGap

// AllPartitions is the value of Base.Partition that selects every partition.
const AllPartitions = -1

// Ref identifies an inbox for [AcceptGap], [AcceptLoss] and [Rebase].
type Ref struct {
	Schema  string // default "daybook"
	Name    string
	Version int // default 1
}

// By is the operator and the reason for an action. Both are required, and are stored in the audit records of package
// deadletter.
type By struct{ Actor, Reason string }

// AcceptGap skips the missing messages in the first gap of a partition, so that the inbox continues after it. It
// returns the skipped range, which excludes from and includes upTo. A skipped message that arrives later is dropped as
// a duplicate. AcceptGap returns [ErrNoGap] if there is no gap. A running inbox continues within a third of
// Config.Lease.
func AcceptGap(ctx context.Context, pool *pgxpool.Pool, ref Ref, partition int, by By) (from, upTo eventstore.Position, err error) {
	err = ref.operate(ctx, pool, "accept a gap", partition, by, func(o *operation) error {
		applied := eventstore.PositionAt(o.applied)
		waiting, err := parking.OwnerOf(o.ref).ReadGap(ctx, o.tx, partition, applied, 1)
		if err != nil {
			return err
		}
		if len(waiting) == 0 || !waiting[0].Previous.After(applied) {
			return ErrNoGap
		}
		from, upTo = applied, waiting[0].Previous
		o.audit("accept gap", fmt.Sprintf("partition %d: skipped messages after %s up to %s", partition, from, upTo))
		return registry.SetCheckpoint(ctx, o.tx, o.ref, partition, upTo)
	})
	return from, upTo, err
}

// AcceptLoss lets an inbox continue after the publisher lost messages that the inbox had already processed. This can
// happen in a failover or a point-in-time recovery, and it stops the inbox. First correct the effects of the lost
// messages and discard their dead letters, then call AcceptLoss and run the inbox again.
//
// The checkpoints are unchanged, so every new message is processed once. The versions that [Latest] compares are
// deleted, because the publisher will reuse them.
func AcceptLoss(ctx context.Context, pool *pgxpool.Pool, ref Ref, by By) error {
	return ref.operate(ctx, pool, "accept a loss", AllPartitions, by, func(o *operation) error {
		o.deleteVersions()
		o.audit("accept loss", fmt.Sprintf("applied up to %d", o.applied))
		return nil
	})
}

// Base is the checkpoint to which [Rebase] moves an inbox.
type Base struct {
	// Partition is a partition number or [AllPartitions].
	Partition int
	// Position is the new checkpoint. All messages up to and including it count as applied.
	Position eventstore.Position
	// Epoch, if set, is the new epoch of a restored publishing store. Messages of the previous epoch are dropped from
	// then on. Epoch requires AllPartitions, and allows a Position before the current checkpoint.
	Epoch uuid.UUID
}

// Rebase moves an inbox's checkpoint, and deletes the early messages stored up to it. A running inbox continues within
// a third of Config.Lease. A stopped inbox must be run again.
//
// Call it without an epoch if the inbox has fallen behind the retention of the broker or publisher, after you have
// reloaded its tables by other means. The checkpoint can then only move forward. The dead letters up to it are
// discarded in the name of by, and their keys continue after it.
//
// Call it with an epoch after the publishing store was restored. The messages after the new checkpoint then belong to a
// lost history. Their dead letters are discarded, and all stored early messages and the versions that [Latest] compares
// are deleted.
//
// The dead letters of unreadable messages have no position in the log, and are never discarded by Rebase.
func Rebase(ctx context.Context, pool *pgxpool.Pool, ref Ref, to Base, by By) error {
	if to.Partition < AllPartitions || to.Epoch != uuid.Nil && to.Partition != AllPartitions {
		return fmt.Errorf("inbox: rebase: Base.Partition: %d: use a partition number or AllPartitions; Base.Epoch requires AllPartitions", to.Partition)
	}
	return ref.operate(ctx, pool, "rebase", to.Partition, by, func(o *operation) error {
		switch owner := parking.OwnerOf(o.ref); {
		case to.Epoch != uuid.Nil:
			if err := o.setEpoch(ctx, to.Epoch); err != nil {
				return err
			}
			owner.DiscardAfter(&o.batch, to.Position, parking.By(by))
			owner.DropGap(&o.batch, to.Partition, eventstore.PositionAt(math.MaxInt64))
			o.deleteVersions()
		case to.Position.Ordinal() < o.applied:
			return fmt.Errorf("position %s is before the checkpoint %d: set Base.Epoch if the publisher was restored, or raise Config.Version", to.Position, o.applied)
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
	applied int64     // the partition's checkpoint, or the highest checkpoint for AllPartitions
}

func (o *operation) setEpoch(ctx context.Context, epoch uuid.UUID) error {
	record, err := registry.SwapSource(ctx, o.tx, o.ref, "", "") // a swap with equal values only locks and reads the record
	if err != nil {
		return err
	}
	sourceName := registry.WithoutEpochs(record)
	known, ok := registry.ParseEpochs(sourceName, record)
	if !ok {
		return fmt.Errorf("malformed source record %q", record)
	}
	if known.Current != epoch {
		if known.Current != uuid.Nil {
			known.Earlier = append(known.Earlier, known.Current)
		}
		known.Current = epoch
	}
	_, err = registry.SwapSource(ctx, o.tx, o.ref, record, known.Record(sourceName))
	return err
}

func (o *operation) deleteVersions() {
	o.batch.Queue(pgsql.Expand(`DELETE FROM {schema}.inbox_versions WHERE consumer = $1 AND version = $2`, o.ref.Store), o.ref.Name, o.ref.Version)
}

func (o *operation) audit(action, detail string) {
	parking.OwnerOf(o.ref).Audit(&o.batch, action, uuid.Nil, uuid.Nil, parking.By{Actor: o.by.Actor, Reason: o.by.Reason + " (" + detail + ")"})
}

// operate runs f in a transaction that revokes the inbox's lease, so that its worker reloads its state.
func (r Ref) operate(ctx context.Context, pool *pgxpool.Pool, action string, partition int, by By, f func(*operation) error) error {
	if by.Actor == "" || by.Reason == "" {
		return fmt.Errorf("inbox: %s: By.Actor or By.Reason is empty: name the operator and the reason", action)
	}
	ref := registry.Ref{Store: cmp.Or(r.Schema, pgsql.DefaultSchema), Name: r.Name, Version: cmp.Or(r.Version, 1)}
	err := pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		if stored, err := registry.Lookup(ctx, tx, ref); err != nil || stored.Kind != registry.Inbox {
			return cmp.Or(err, errors.New("no such inbox"))
		}
		if err := registry.Fence(ctx, tx, ref); err != nil {
			return err
		}
		applied, err := registry.Progress(ctx, tx, ref)
		switch {
		case err != nil:
			return err
		case max(partition, 0) >= len(applied) || partition < AllPartitions:
			return fmt.Errorf("partition %d is out of range: the inbox has %d partitions", partition, len(applied))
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
		return fmt.Errorf("inbox: %s of %s: %w", action, ref, err)
	}
	return nil
}
