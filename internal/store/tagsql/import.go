package tagsql

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tagging/verdict"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ImportKeys is the number of keys at which an import ends its transaction. It exceeds maxLocks, because few imports run
// at once, and the store's lock would stop all appends with tags for most of an import.
const ImportKeys = 384

// Import holds the tags of the events that one transaction imports. It takes the steps of an append, with the events of
// each tenant as one member.
type Import struct {
	of      *Tags
	events  []*eventstore.RecordedEvent
	members []Member
}

// PlanImport returns the tags of events. It returns nil if none has tags.
func (t *Tags) PlanImport(events []*eventstore.RecordedEvent) *Import {
	if !slices.ContainsFunc(events, func(e *eventstore.RecordedEvent) bool { return e.Tags != nil }) {
		return nil
	}
	writes, index := map[string][]eventstore.Write{}, map[eventstore.StreamID]int{}
	for _, e := range events {
		tenant := tenancy.Of(&e.EventData)
		if _, seen := index[e.Stream]; !seen {
			index[e.Stream] = len(writes[tenant])
			writes[tenant] = append(writes[tenant], eventstore.Write{Stream: e.Stream})
		}
		w := &writes[tenant][index[e.Stream]]
		w.Events = append(w.Events, e.EventData)
	}
	i := &Import{of: t, events: events}
	for tenant, own := range writes {
		i.members = append(i.members, Member{own, t.Of(tenant).Plan(own)})
	}
	return i
}

// Declared returns the names that all events of a type have, in the form of the setting daybook.tagged.
func (i *Import) Declared() string { return declared(i.members) }

// Lock locks the keys of the events, or the store if wholeStore is set. Call it after the streams are locked.
func (i *Import) Lock(ctx context.Context, tx pgx.Tx, wholeStore bool) error {
	modes := map[int64]bool{}
	for _, m := range numbered(i.members) {
		for key, x := range m.Tags.Locks {
			lock := lockOf(m.Tags.hashes[key])
			modes[lock] = modes[lock] || x
		}
	}
	keys, exclusive := i.of.inLockOrder(modes)
	if wholeStore || len(modes) > 2*ImportKeys { // the last stream of a transaction can have many keys
		keys, exclusive = keys[:1], []bool{true}
	}
	_, err := tx.Exec(ctx, i.of.lock, keys, exclusive, "")
	return err
}

// Check looks up the claims after [Import.Lock]. If one fails, it returns the first such event with the error of an append.
func (i *Import) Check(ctx context.Context, tx pgx.Tx) (refused *eventstore.RecordedEvent, _ error) {
	type claim struct {
		tagging.Tag
		stream string
	}
	latest := map[claim]int{} // the index of the event that has made a claim
	for at, e := range i.events {
		if e.Tags != nil {
			for _, tag := range e.Tags.Tags {
				latest[claim{tag, e.Stream.String()}] = at
			}
		}
	}
	indexOf := func(c tagging.Claimed) int { return latest[claim{c.Tag, c.Stream}] }
	first, reason := len(i.events), error(nil)
	reject := func(c tagging.Claimed, err error) {
		if indexOf(c) < first {
			first, reason = indexOf(c), err
		}
	}
	var claims claimColumns
	for number, m := range numbered(i.members) {
		slices.SortFunc(m.Tags.Claims, func(a, b tagging.Claimed) int { return indexOf(a) - indexOf(b) })
		if second, holder, found := m.Tags.Collision(); found {
			reject(second, verdict.Taken(second, holder))
		}
		claims.add(number, m.Tags)
	}
	b := &pgx.Batch{}
	i.of.queueClaims(b, claims, reject)
	if err := tx.SendBatch(ctx, b).Close(); err != nil || reason == nil {
		return nil, err
	}
	return i.events[first], reason
}

// Insert stores the tags, once the events have their positions. Unless the claims were checked, it marks those that
// several streams then hold, as [Replace] does, and returns their names.
func (i *Import) Insert(ctx context.Context, tx pgx.Tx, schema string, checked bool) (duplicated []string, _ error) {
	var tagged []Event
	for _, e := range i.events {
		if e.Tags != nil {
			tagged = append(tagged, Event{e.Position.Ordinal(), tenancy.Of(&e.EventData), e.Stream.String(), e.Tags.Stored, e.Tags.Tags})
		}
	}
	args, claims := i.of.computedArgs("", tagged)
	if _, err := tx.Exec(ctx, pgsql.Expand(insertComputedSQL, schema), args[:8]...); err != nil || checked || !claims {
		return nil, err
	}
	rows, _ := tx.Query(ctx, pgsql.Expand(contestSQL, schema), args[0]) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
