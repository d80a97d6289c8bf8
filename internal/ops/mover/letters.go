package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// This file moves the keys at which consumers of the log wait. Their events are listed on the target before they are
// stored, so that its consumers block the same keys; see [parking.ErrCarried].

var errKeysChanged = errors.New("a blocked key has changed")

func (s *Side) letters() parking.Tenant { return parking.Tenant{Schema: s.Schema, Name: s.Tenant} }

func (s *Side) owner(r progress.Reader) parking.Owner {
	return parking.Owner{Schema: s.Schema, Consumer: r.Name, Version: r.Version}
}

func (s *Side) blockedKeys(ctx context.Context) ([]progress.BlockedKey, error) {
	return progress.BlockedKeys(ctx, pgsql.Maintenance(s.Pool), s.Schema, s.Tenant)
}

// readersOf returns the readers of the keys, which are sorted by reader.
func readersOf(keys []progress.BlockedKey) []progress.Reader {
	readers := make([]progress.Reader, len(keys))
	for i, k := range keys {
		readers[i] = k.Reader
	}
	return slices.Compact(readers)
}

// eachFenced calls f for each reader, once its workers can no longer commit.
func (s *Side) eachFenced(ctx context.Context, tx pgx.Tx, readers []progress.Reader, f func(context.Context, pgx.Tx, parking.Owner) error) error {
	for _, r := range readers {
		if err := registry.Fence(ctx, tx, registry.Ref{Store: s.Schema, Name: r.Name, Version: r.Version}); err != nil {
			return err
		} else if err := f(ctx, tx, s.owner(r)); err != nil {
			return err
		}
	}
	return nil
}

// canMove reports whether another store can continue a key. The messages of a relay or a subscribed projection belong to
// a topic of the source.
func canMove(k progress.BlockedKey) bool { return k.ReadsLog || k.Kind == registry.Saga }

func workOf(k progress.BlockedKey) progress.Work {
	w := progress.Work{Kind: progress.Retrying, Consumer: registry.Ref{Name: k.Name, Version: k.Version}, ConsumerKind: k.Kind, Detail: k.Key}
	if k.State == parking.Parked {
		w.Kind = progress.DeadLetter
	}
	return w
}

// unsettled returns the first key of the source that must go on before the tenant can leave.
func unsettled(keys []progress.BlockedKey) []progress.Work {
	for _, k := range keys {
		if !canMove(k) || !k.ReadsLog && k.State == parking.Draining {
			return []progress.Work{workOf(k)}
		}
	}
	return nil
}

// refuseKeys returns an error if the target cannot continue one of the source's blocked keys.
func (s *Side) refuseKeys(ctx context.Context, keys []progress.BlockedKey) error {
	if len(keys) == 0 {
		return nil
	}
	readers, err := progress.Readers(ctx, s.Pool, s.Schema)
	if err != nil {
		return err
	}
	for _, k := range keys {
		var cause string
		switch r, found := readerNamed(readers, k.Name); {
		case !canMove(k) && k.State != parking.Parked:
			continue
		case !canMove(k):
			cause = "its message belongs to a topic of the source"
		case !found || r.ReadsLog != k.ReadsLog:
			cause = "the target has no consumer of that name and kind"
		default:
			continue
		}
		return cannotMove(k, cause)
	}
	return nil
}

func cannotMove(k progress.BlockedKey, cause string) error {
	return obstacle{fmt.Errorf("a blocked key cannot move, because %s: %s", cause, describe([]progress.Work{workOf(k)}))}
}

func readerNamed(readers []progress.Reader, name string) (progress.Reader, bool) {
	i := slices.IndexFunc(readers, func(r progress.Reader) bool { return r.Name == name })
	if i < 0 {
		return progress.Reader{}, false
	}
	return readers[i], true
}

// sameKeys reports whether no consumer has applied, discarded or queued anything between two readings.
func sameKeys(a, b []progress.BlockedKey) bool {
	return slices.EqualFunc(a, b, func(a, b progress.BlockedKey) bool {
		return a.Reader == b.Reader && a.Key == b.Key && a.First == b.First && a.Last == b.Last
	})
}

// keyOfReader identifies a blocked key in both stores.
type keyOfReader struct{ consumer, key string }

func indexKeys(keys []progress.BlockedKey) map[keyOfReader]progress.BlockedKey {
	index := make(map[keyOfReader]progress.BlockedKey, len(keys))
	for _, k := range keys {
		if k.ReadsLog {
			index[keyOfReader{k.Name, k.Key}] = k
		}
	}
	return index
}

// readBlocked replaces c.blocked, and reports whether the source may have applied events that the target holds back.
func (c *copier) readBlocked(ctx context.Context) (changed bool, _ error) {
	keys, err := c.from.blockedKeys(ctx)
	if err != nil {
		return false, err
	}
	index := indexKeys(keys)
	for id, k := range index {
		if before, was := c.blockedAt[id]; k.First <= c.events.after && (!was || before.First > k.First) {
			return false, outdated("an event that it had applied has become a dead letter of " + k.Name)
		}
	}
	changed = c.blockedAt == nil || !sameKeys(keys, c.blocked)
	c.blocked = keys
	c.blockedAt = index
	return changed, nil
}

// keepCarried stops holding back the events that no longer wait in the source.
func (c *copier) keepCarried(ctx context.Context) error {
	waits := make([]parking.Wait, 0, len(c.blockedAt))
	for _, k := range c.blockedAt {
		waits = append(waits, parking.Wait{Consumer: k.Name, Key: k.Key, Position: k.First})
	}
	return c.to.transact(ctx, func(tx pgx.Tx) error { return c.to.letters().KeepCarried(ctx, tx, waits) })
}

// carry lists those of the source's events that wait at a blocked key, and returns how many were not listed yet.
func (c *copier) carry(ctx context.Context, events []eventstore.RecordedEvent) (added int64, err error) {
	var waits []parking.Wait
	for _, r := range readersOf(c.blocked) {
		waiting := slices.DeleteFunc(slices.Clone(events), func(e eventstore.RecordedEvent) bool { return c.keyOf(r, &e) == "" })
		earlier, err := c.from.owner(r).ReadCarried(ctx, c.from.Pool, waiting)
		if err != nil {
			return 0, err
		}
		for i := range waiting {
			e := &waiting[i]
			waits = append(waits, parking.Wait{
				Consumer: r.Name, Key: c.keyOf(r, e), Position: e.Position.Ordinal(), Event: parking.RefOf(e),
				HasEffects: !tenancy.Moved(&e.EventData) || earlier[parking.RefOf(e)].HasEffects,
			})
		}
	}
	if len(waits) == 0 {
		return 0, nil
	}
	err = c.to.transact(ctx, func(tx pgx.Tx) (err error) {
		added, err = c.to.letters().Carry(ctx, tx, waits)
		return err
	})
	return added, err
}

// keyOf returns the key at which r waits with e in the source, or "". A window blocks its whole tenant.
func (c *copier) keyOf(r progress.Reader, e *eventstore.RecordedEvent) string {
	for _, key := range [...]string{e.PartitionKey, control.TenantKey(c.from.Tenant)} {
		if k, blocked := c.blockedAt[keyOfReader{r.Name, key}]; blocked && k.First <= e.Position.Ordinal() {
			return key
		}
	}
	return ""
}

// unapplied returns the first work that the target's consumers have left, apart from the keys that are blocked in the
// source too. It releases those that no longer are.
func (c *copier) unapplied(ctx context.Context) ([]progress.Work, error) {
	questions := []progress.Question{progress.ViewsBehind, progress.RetiredViewsBehind}
	if len(c.blockedAt) > 0 { // otherwise sagas only skip the events
		questions = append(questions, progress.SagasBehind)
	}
	pending, err := c.to.pending(ctx, c.events.targetEnd, questions...)
	if err != nil {
		return nil, err
	}
	keys, err := c.to.blockedKeys(ctx) // afterwards, so that it has all keys that those events have blocked
	if err != nil {
		return nil, err
	}
	var settled []progress.BlockedKey
	for _, k := range keys {
		switch {
		case !k.ReadsLog && k.Kind == registry.Saga, k.Carried && !k.Settled && k.State == parking.Parked:
			continue
		case k.Carried && k.Settled:
			settled = append(settled, k)
			k.State = parking.Draining
		case k.State == parking.Parked:
			return nil, obstacle{fmt.Errorf("%s %s fails on the target at key %q, but not on the source: fix its handler, or deploy the same release to both", k.Kind, k.Name, k.Key)}
		}
		if len(pending) == 0 {
			w := workOf(k)
			w.Position = k.First
			w.Count = int64(len(keys))
			pending = append(pending, w)
		}
	}
	if len(settled) > 0 {
		err = c.to.transact(ctx, func(tx pgx.Tx) error { return c.to.eachFenced(ctx, tx, readersOf(settled), c.to.letters().Release) })
	}
	return pending, cmp.Or(err, c.to.refuse(ctx, progress.Subscribed))
}

// copyDeadLetters completes the target's dead letters. The target's consumers must have reached the last event.
func (c *copier) copyDeadLetters(ctx context.Context) error {
	arrived, err := c.to.blockedKeys(ctx)
	if err != nil || len(arrived) == 0 && len(c.blocked) == 0 {
		return err
	}
	index := indexKeys(arrived)
	for id, k := range c.blockedAt {
		if k.State == parking.Parked && index[id].Message != k.Message {
			return cannotMove(k, "the target's version of the consumer has not stopped at its event")
		}
	}
	var owners []parking.Owner
	for _, r := range readersOf(c.blocked) {
		owners = append(owners, c.from.owner(r))
	}
	if err := c.copyMessages(ctx, arrived); err != nil {
		return err
	}
	return c.to.transact(ctx, func(tx pgx.Tx) error {
		return c.to.letters().CopyFailures(ctx, tx, c.from.Pool, c.from.Schema, owners)
	})
}

// dropKeys keeps the source's consumers from retrying the keys that have moved. It fails unless they are still as given.
func (s *Side) dropKeys(ctx context.Context, tx pgx.Tx, copied []progress.BlockedKey) error {
	readers := readersOf(copied)
	if err := s.eachFenced(ctx, tx, readers, func(context.Context, pgx.Tx, parking.Owner) error { return nil }); err != nil {
		return err
	}
	if keys, err := progress.BlockedKeys(ctx, tx, s.Schema, s.Tenant); err != nil || !sameKeys(keys, copied) {
		return cmp.Or(err, errKeysChanged)
	}
	for _, r := range readers {
		if err := s.letters().Drop(ctx, tx, s.owner(r)); err != nil {
			return err
		}
	}
	return nil
}

// resumeKeys lets the target's consumers continue the keys that waited for no operator in the source.
func (s *Side) resumeKeys(ctx context.Context, tx pgx.Tx) error {
	keys, err := progress.BlockedKeys(ctx, tx, s.Schema, s.Tenant)
	if err != nil {
		return err
	}
	return s.eachFenced(ctx, tx, readersOf(keys), s.letters().Resume)
}
