package tagadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// A batch tags at most batchEvents events, and searches at most batchScan events for them.
const batchEvents, batchScan = 500, 20_000

// Backfill tags stored events until the declared names have caught up. If only is not empty, it ignores other names. It
// returns a name that is behind because another process has the turn, or "". If there is nothing to do, it runs one
// statement.
func (a Admin) Backfill(ctx context.Context, only string) (behind string, failed error) {
	rows, err := a.rows(ctx, a.DB)
	declared := declaredBy(a.Writers...)
	rows = slices.DeleteFunc(rows, func(r row) bool { return r.Ready || r.Relaxed || !declared.has(r.pair) || only != "" && r.Name != only })
	if err != nil || len(rows) == 0 {
		return "", err
	}
	head, err := a.safeHead(ctx)
	if err != nil {
		return "", err
	}
	rows = slices.DeleteFunc(rows, func(r row) bool { return r.TaggedThrough >= r.target(head) })
	for _, r := range slices.CompactFunc(rows, func(a, b row) bool { return a.Name == b.Name }) {
		for more := true; more; {
			var stopped error
			err := bulk.Tx{LockTimeout: lockTimeout}.Run(ctx, a.DB, func(tx pgx.Tx) (err error) {
				if err = tx.QueryRow(ctx, a.sql(`SELECT pg_try_advisory_xact_lock({schema}.tagging_lock())`)).Scan(&more); more {
					more, stopped, err = a.batch(ctx, tx, r.Name, head)
				} else {
					behind = r.Name
				}
				return err
			})
			if pgsql.IsContention(err) {
				behind, more = r.Name, false
			} else if err = cmp.Or(err, stopped); err != nil { // the other names continue
				failed, more = errors.Join(failed, fmt.Errorf("add %q to stored events: %w", r.Name, err)), false
			}
		}
	}
	return behind, failed
}

// CatchUp is like Backfill, but also waits for other processes.
func (a Admin) CatchUp(ctx context.Context, only string) error {
	for poll := (backoff.Exponential{Min: 10 * time.Millisecond, Max: time.Second}); ; {
		if behind, err := a.Backfill(ctx, only); behind == "" || err != nil {
			return err
		} else if !poll.Sleep(ctx) {
			return fmt.Errorf("add %q to stored events: %w", behind, ctx.Err())
		}
	}
}

// CatchUpKeys runs [Admin.CatchUp] for the unique keys that refuse claims until their history is tagged.
func (a Admin) CatchUpKeys(ctx context.Context) error {
	if !a.Declares() {
		return nil
	}
	rows, err := a.rows(ctx, a.DB)
	for _, r := range rows {
		if err == nil && r.Unique && r.TaggedThrough < r.HistoryEnd {
			err = a.CatchUp(ctx, r.Name)
		}
	}
	return err
}

// target returns the position up to which the backfill must tag. No writer of an enforced type is in flight below it.
func (r row) target(safeHead int64) int64 { return *cmp.Or(r.EnforcedAfter, &safeHead) }

// batch tags the next events of a name. stopped is the error of an event that cannot be tagged; the events before it
// are. Reading and writing share a transaction, so that an erasure waits for both.
func (a Admin) batch(ctx context.Context, tx pgx.Tx, name string, head int64) (more bool, stopped, _ error) {
	rows, err := a.rows(ctx, tx)
	declared := declaredBy(a.Writers...)
	rows = slices.DeleteFunc(rows, func(r row) bool {
		return r.Name != name || r.Relaxed || !declared.has(r.pair) || r.TaggedThrough >= r.target(head)
	})
	if err != nil || len(rows) == 0 {
		return false, nil, err
	}
	// The types that are furthest behind go first, so that all types are tagged in the order of the log.
	after := slices.MinFunc(rows, func(a, b row) int { return cmp.Compare(a.TaggedThrough, b.TaggedThrough) }).TaggedThrough
	var types []string
	through := int64(math.MaxInt64)
	for _, r := range rows {
		if r.TaggedThrough == after {
			types, through = append(types, r.Type), min(through, r.target(head))
		} else {
			through = min(through, r.TaggedThrough)
		}
	}
	page, err := a.read(ctx, tx, types, after, through)
	if err != nil {
		return false, nil, err
	}
	through = page.Through.Ordinal()
	var tagged []tagsql.Event
	var failedAt int64
	for _, e := range page.Events {
		one, err := a.compute(e)
		if err != nil {
			failedAt, through = e.Position.Ordinal(), e.Position.Ordinal()-1
			stopped = fmt.Errorf("the event at position %d cannot be tagged: %s", failedAt, describeFailure(e, err))
			break
		}
		tagged = append(tagged, one)
	}
	if err := tagsql.Replace(ctx, tx, a.Schema, name, tagged); err != nil {
		return false, nil, err
	}
	_, err = tx.Exec(ctx, a.sql(`
UPDATE {schema}.tagged_types SET tagged_through = greatest(tagged_through, $3), failed_at = $4 WHERE name = $1 AND type = ANY ($2)`), name, types, through, failedAt)
	return true, stopped, err
}

// describeFailure returns the text of an error of compute, unless that may quote a personal value.
func describeFailure(e eventstore.RecordedEvent, err error) string {
	if personal.IsEnvelope(e.Data) {
		return "(not logged, because the payload has personal fields: call the functions of its tags and keys with that event)"
	}
	return err.Error()
}

// read returns the first events that are stored under one of types in (after, through].
func (a Admin) read(ctx context.Context, tx pgx.Tx, types []string, after, through int64) (protocol.Page, error) {
	last, count, err := a.log(tx).Step(ctx, after, through, batchScan)
	if err != nil {
		return protocol.Page{}, err
	}
	if count == batchScan {
		through = last
	}
	return a.log(tx).Scan(ctx, eventlog.Query{After: after, Through: through, Where: "e.type = ANY ($1)", Args: []any{types}, Limit: batchEvents})
}

func (a Admin) log(tx pgx.Tx) eventlog.Reader { return eventlog.Reader{DB: tx, Schema: a.Schema} }

// compute returns the tags that the parts of a stored event would get if they were appended now.
func (a Admin) compute(e eventstore.RecordedEvent) (tagsql.Event, error) {
	out := tagsql.Event{Position: e.Position.Ordinal(), Tenant: tenancy.Of(&e.EventData), Stream: e.Stream.String(), Types: []string{e.Type}}
	upcast.FindReplaced(e.Type, e.Metadata.Headers, func(earlier string) bool { out.Types = append(out.Types, earlier); return false })
	var catalog *eventstore.Catalog
	for _, w := range a.Writers {
		if upcast.Of(w.Events)[e.Type] != nil && (catalog == nil || w.Category == e.Stream.Category) {
			catalog = w.Events
		}
	}
	if catalog == nil {
		return out, fmt.Errorf("no catalog has the event type %q", e.Type)
	}
	parts, err := catalog.DecodeAll(e)
	for _, part := range parts {
		if tagging.Of(catalog)[part.Type] == nil {
			continue
		}
		data, err := catalog.Encode(part.Payload)
		if err != nil {
			return out, err
		}
		for _, tag := range data.Tags.Tags {
			if at := slices.IndexFunc(out.Tags, func(t tagging.Tag) bool { return t.Key == tag.Key }); at < 0 {
				out.Tags = append(out.Tags, tag)
			} else if tag.Kind == tagging.Claim {
				out.Tags[at].Kind = tag.Kind
			}
		}
	}
	return out, err
}

// checkSample computes the tags of some events again, and fails if they differ from the stored ones. It skips events that
// it cannot decode, which a newer release may have written.
func (a Admin) checkSample(ctx context.Context) error {
	declared := declaredBy(a.Writers...)
	return bulk.Tx{ReadOnly: true, Long: true}.Run(ctx, a.DB, func(tx pgx.Tx) error {
		rows, err := a.rows(ctx, tx)
		if err != nil || len(rows) == 0 {
			return err
		}
		events, err := a.log(tx).Page(ctx, "position", eventlog.AtEachSQL("e.*", tagsql.SampleSQL))
		if err != nil {
			return err
		}
		var sample []tagsql.Event
		for _, e := range events {
			tagged, err := a.compute(e)
			if _, forgotten, _ := personal.Reveal(e.Data); err == nil && len(forgotten) == 0 { // an erasure may be newer than the snapshot
				sample = append(sample, tagged)
			}
		}
		differences, err := tagsql.Compare(ctx, tx, a.Schema, sample)
		for _, d := range differences {
			p := pair{d.Name, d.Type}
			if declared.has(p) && slices.ContainsFunc(rows, func(r row) bool { return r.pair == p && (d.Stored || r.covers(d.Position)) }) {
				return fmt.Errorf("the stored values of %q differ from those that the code computes for the %q event at position %d: "+
					"declare the changed function under a new name, and later run `%s`",
					d.Name, d.Type, d.Position, safetext.Command("daybook tags remove %s", d.Name))
			}
		}
		return err
	})
}

// covers reports whether the event at a position is known to have its tags.
func (r row) covers(position int64) bool {
	return position <= r.TaggedThrough || r.EnforcedAfter != nil && position > *r.EnforcedAfter
}
