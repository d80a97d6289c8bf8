package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
)

// An erasure runs in the database, which cannot reach a snapshot store of the application. The App cleans such a store
// when one of its own calls completes an erasure, and its workers do so for the erasures of all processes.

// cleanedScope names the record that has, for each category with such a store, the last settled erasure that was applied.
const cleanedScope = "erased snapshots"

// settleTime is the age at which an erasure is applied for the last time. Until then, a Save that began before it may
// still arrive, from a process that dies before it can delete that snapshot again. It is also the wait after a failure.
const settleTime = 2 * ability.SaveTimeout

// FinishErasure applies a completed erasure to the application's snapshot stores, and adds those that fail to the status,
// with the places on other shards. It then logs what remains, and returns an error for each proven remainder that is not
// accepted.
func (c *Checker) FinishErasure(ctx context.Context, status erasure.Status, result string, onShards ...Finding) (erasure.Status, error) {
	stores := c.release.outsideStores()
	for _, store := range stores {
		store.erase(ctx, status)
	}
	unerased := append(c.release.reportUnerased(stores), onShards...)
	for _, f := range unerased {
		status.Unchecked = append(status.Unchecked, f.Cause+": "+f.Remedy)
	}
	return status, c.reportRemains(append(status.Findings(), unerased...), result)
}

// auditSnapshotStores applies the erasures that had not settled at its last success, in any process.
func auditSnapshotStores(ctx context.Context, in input) ([]Finding, error) {
	stores := in.outsideStores()
	if len(stores) == 0 {
		return nil, nil
	}
	records := in.Shapes().Records(in.Pool)
	cleanThrough := map[string]time.Time{} // by category
	row, err := records.Load(ctx, cleanedScope, &cleanThrough)
	if err != nil {
		return nil, err
	}
	// Erasures commit in the order of their completion, so a later pass sees all up to these.
	completed, err := versions.ReadCompletions(ctx, in.Pool, in.Schema, settleTime)
	stores = slices.DeleteFunc(stores, func(s *outsideStore) bool {
		through, known := cleanThrough[s.Category]
		return known && !completed.Latest.After(through)
	})
	if err != nil || len(stores) == 0 {
		return nil, err
	}
	for status, err := range erasure.New(in.Pool, in.Schema).All(ctx) {
		if err != nil {
			return nil, err
		}
		for _, store := range stores {
			if status.CompletedAt.After(cleanThrough[store.Category]) {
				store.erase(ctx, status)
			}
		}
	}
	for _, store := range stores {
		failed := func(s *outsideStore) bool { return s.Category == store.Category && s.err != nil }
		if !slices.ContainsFunc(stores, failed) {
			cleanThrough[store.Category] = completed.Settled
		}
	}
	row.Optional = true // without it, the next audit repeats the work
	_, err = records.Save(ctx, row)
	return in.reportUnerased(stores), err
}

// erasureFollower is what a process remembers between two polls for erasures.
type erasureFollower struct {
	seen    versions.Completions
	retryAt time.Time // zero unless a snapshot store has failed
}

// followErasures runs the checks of onErasure if an erasure has been completed or has settled, or if a retry is due. It
// sends no statement unless the process has workers and the application has snapshot stores.
func (c *Checker) followErasures(ctx context.Context, in input, follower *erasureFollower, now time.Time) {
	if in.workers == nil || len(in.SnapshotStores.List()) == 0 {
		return
	}
	completed, err := versions.ReadCompletions(ctx, in.Pool, in.Schema, settleTime)
	retry := !follower.retryAt.IsZero() && now.After(follower.retryAt)
	if err != nil || completed == follower.seen && !retry { // the workers report an outage
		return
	}
	found, err := runChecks(ctx, in, c.due(onErasure))
	c.log.once(found)
	if err != nil || replaceUnerased(ctx, in, found) != nil { // the next poll tries again, and the hourly audit logs a lasting error
		return
	}
	*follower = erasureFollower{seen: completed}
	if len(found) > 0 {
		follower.retryAt = now.Add(settleTime)
	}
}

// replaceUnerased stores found in place of the earlier findings about snapshot stores.
func replaceUnerased(ctx context.Context, in input, found []Finding) error {
	stored, err := in.findingStore(in.Pool).Current(ctx, findingstore.Audit)
	others := slices.DeleteFunc(slices.Clone(stored), func(f Finding) bool { return f.Code == findingstore.SnapshotsNotErased })
	if err != nil || len(found) == 0 && len(others) == len(stored) {
		return err
	}
	return storeFindings(ctx, in, findingstore.Audit, slices.Concat(found, others))
}

// UnerasedSnapshots describes the application's snapshot stores to which no worker has applied a completed erasure yet. It
// is for programs that cannot reach those stores.
func UnerasedSnapshots(ctx context.Context, pool *pgxpool.Pool, schema string, status erasure.Status) (places []string) {
	if !status.Complete() || status.Events == 0 {
		return nil
	}
	cleanThrough := map[string]time.Time{}
	if _, err := (shapecheck.Checker{DB: pool, Schema: schema}).Load(ctx, cleanedScope, &cleanThrough); err != nil {
		return []string{"the application's own snapshot stores could not be listed: " + err.Error()}
	}
	stream, _ := eventstore.ParseStreamID(status.Stream) // empty for a subject or a tenant
	for _, category := range slices.Sorted(maps.Keys(cleanThrough)) {
		if status.CompletedAt.After(cleanThrough[category]) && (status.Stream == "" || stream.Category == category) {
			places = append(places, fmt.Sprintf("the application has its own snapshot store for aggregate %q: "+
				"its running workers clean that within seconds, or report the finding snapshots-not-erased", category))
		}
	}
	return places
}

// outsideStore is one cleaning of an aggregate's snapshots, which may be kept outside the database.
type outsideStore struct {
	ability.SnapshotStore
	emptied bool
	err     error // the first failure, which ends the cleaning
}

func (rel Release) outsideStores() (stores []*outsideStore) {
	for _, s := range rel.SnapshotStores.List() {
		stores = append(stores, &outsideStore{SnapshotStore: s})
	}
	return stores
}

// erase removes the snapshots that may hold data of a completed erasure. The streams of a subject or tenant are no longer
// known by then, so the whole category goes.
func (s *outsideStore) erase(ctx context.Context, status erasure.Status) {
	switch {
	case s.emptied || s.err != nil:
	case status.Stream != "":
		var stream eventstore.StreamID
		if stream, s.err = eventstore.ParseStreamID(status.Stream); stream.Category == s.Category {
			s.err = s.Store.Delete(ctx, stream)
		}
	case status.Subject == "" || status.Events > 0 && s.Personal():
		_, s.err = s.Store.DeleteCategory(ctx, s.Category)
		s.emptied = true
	}
}

// reportUnerased returns a finding for each category with a store that has failed. It logs the errors, which may quote data
// and so stay out of the findings.
func (rel Release) reportUnerased(stores []*outsideStore) (found []Finding) {
	for _, s := range stores {
		if s.err == nil {
			continue
		}
		rel.Logger.Warn("daybook: erased snapshots could not be deleted", "category", s.Category, "error", s.err.Error())
		if slices.ContainsFunc(found, func(f Finding) bool { return f.Subject == s.Category }) {
			continue
		}
		found = append(found, Finding{
			Code: findingstore.SnapshotsNotErased, Subject: s.Category,
			Cause:  fmt.Sprintf("the snapshot store %T of aggregate %q failed to delete erased data", s.Store, s.Category),
			Remedy: "correct the error in the application's log; running workers or a repeated call then delete the snapshots",
		})
	}
	return found
}
