package tagsql

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tagging/verdict"
)

// maxLocks is the number of keys above which an append takes the store's lock instead. PostgreSQL sizes its lock table
// for 64 locks per connection.
const maxLocks = 64

// Append holds the tags and conditions of one append. A nil *Append has none.
type Append struct {
	tagging.Append
	of     *Tags // those of the append's tenant
	hashes map[tagging.Key][]byte

	rejection error // set by the latest attempt, unless a group ran it
}

// Plan returns the tags and conditions of prepared writes, or nil.
func (t *Tags) Plan(writes []eventstore.Write) *Append {
	sum := verdict.Of(writes)
	if sum == nil {
		return nil
	}
	a := &Append{Append: *sum, of: t, hashes: make(map[tagging.Key][]byte, len(sum.Locks))}
	for key := range sum.Locks {
		a.hashes[key] = t.Hash(key)
	}
	return a
}

// Keys returns the number of keys that a locks.
func (a *Append) Keys() int {
	if a == nil {
		return 0
	}
	return len(a.Locks)
}

// Rejection returns the reason why the statements of [Tags.QueueAlone] vetoed a, or nil.
func (a *Append) Rejection() error {
	if a == nil {
		return nil
	}
	return a.rejection
}

// Member is one append of a transaction.
type Member struct {
	Writes []eventstore.Write
	Tags   *Append
}

// QueueAlone queues the statements that enforce and store the tags of m. Call it after the streams are locked.
// insertEvents must queue an append that writes nothing if the setting daybook.stored_ids is 1.
func (t *Tags) QueueAlone(b *pgx.Batch, m Member, insertEvents func()) {
	if m.Tags == nil {
		insertEvents()
		return
	}
	members := []Member{m}
	keys, exclusive := m.Tags.of.sortedLocks(m.Tags.Locks)
	b.Queue(t.lock, keys, exclusive, declared(members))
	m.Tags.rejection = nil
	if second, holder, found := m.Tags.Collision(); found {
		m.Tags.rejection = verdict.Taken(second, holder)
		b.Queue(vetoSQL)
	}
	t.queueChecks(b, members, func(err error) { m.Tags.rejection = cmp.Or(m.Tags.rejection, err) })
	insertEvents()
	t.queueInsert(b, members)
}

// QueueGroup is like QueueAlone for appends that share a transaction, and never waits for a lock. Members are numbered
// by their first write, from 1. insertEvents must skip the members that the setting daybook.vetoed lists. Such a member
// must then run alone, which gives it a result.
func (t *Tags) QueueGroup(b *pgx.Batch, members []Member, insertEvents func()) {
	if !slices.ContainsFunc(members, func(m Member) bool { return m.Tags != nil }) {
		insertEvents()
		return
	}
	var owners, vetoed []int32
	var keys []int64
	var exclusive []bool
	held := map[int64]bool{} // locks do not conflict within a transaction
	for number, m := range numbered(members) {
		_, _, veto := m.Tags.Collision()
		for key, x := range m.Tags.Locks {
			other, used := held[lockOf(m.Tags.hashes[key])]
			veto = veto || used && (x || other)
		}
		if veto {
			vetoed = append(vetoed, number)
			continue
		}
		for key, x := range m.Tags.Locks {
			lock := lockOf(m.Tags.hashes[key])
			held[lock] = x
			owners, keys, exclusive = append(owners, number), append(keys, lock), append(exclusive, x)
		}
		owners, keys, exclusive = append(owners, number), append(keys, t.storeLock), append(exclusive, false)
	}
	b.Queue(t.tryLock, keys, exclusive, declared(members), owners, vetoed)
	t.queueChecks(b, members, func(error) {})
	insertEvents()
	t.queueInsert(b, members)
}

// QueueLocks queues a statement that locks keys, given as in [tagging.Append], until the transaction ends.
func (t *Tags) QueueLocks(b *pgx.Batch, locks map[tagging.Key]bool) {
	if len(locks) > 0 {
		keys, exclusive := t.sortedLocks(locks)
		b.Queue(t.lock, keys, exclusive, "")
	}
}

// sortedLocks returns the advisory locks in the order that all appends follow, beginning with the store's.
func (t *Tags) sortedLocks(locks map[tagging.Key]bool) (keys []int64, exclusive []bool) {
	if len(locks) > maxLocks {
		return []int64{t.storeLock}, []bool{true}
	}
	modes := make(map[int64]bool, len(locks))
	for key, x := range locks {
		lock := lockOf(t.Hash(key))
		modes[lock] = modes[lock] || x
	}
	return t.inLockOrder(modes)
}

// inLockOrder returns the store's lock in shared mode, and then the locks of modes, which is true for exclusive ones.
func (t *Tags) inLockOrder(modes map[int64]bool) (keys []int64, exclusive []bool) {
	keys, exclusive = []int64{t.storeLock}, []bool{false}
	for _, lock := range slices.Sorted(maps.Keys(modes)) {
		keys, exclusive = append(keys, lock), append(exclusive, modes[lock])
	}
	return keys, exclusive
}

// numbered yields the members that have tags, each with the number of its first write.
func numbered(members []Member) func(yield func(int32, Member) bool) {
	return func(yield func(int32, Member) bool) {
		number := int32(1)
		for _, m := range members {
			if m.Tags != nil && !yield(number, m) {
				return
			}
			number += int32(len(m.Writes))
		}
	}
}

// declared returns the setting that the function require_tags checks. It lists a name for a type only if all events
// of that type have it, so that one event cannot vouch for another.
func declared(members []Member) string {
	names := map[string][]string{}
	for _, m := range members {
		for _, w := range m.Writes {
			for i := range w.Events {
				e, own := &w.Events[i], []string(nil)
				if e.Tags != nil && e.Tags.Stored[0] == e.Type {
					own = e.Tags.Names
				}
				if shared, seen := names[e.Type]; seen && !slices.Equal(shared, own) {
					own = slices.DeleteFunc(slices.Clone(own), func(name string) bool { return !slices.Contains(shared, name) })
				}
				names[e.Type] = own
			}
		}
	}
	var text strings.Builder
	for typ, list := range names {
		for _, name := range list {
			text.WriteString("\n" + name + " " + typ + "\n")
		}
	}
	return text.String()
}

// queueChecks queues the statements that veto the members whose conditions or claims fail. They pass the reasons to
// reject, conditions first: a decision that is made again may not need its claim.
func (t *Tags) queueChecks(b *pgx.Batch, members []Member, reject func(error)) {
	var c conditionColumns
	var u claimColumns
	for number, m := range numbered(members) {
		c.add(number, m.Tags)
		u.add(number, m.Tags)
	}
	var ord int
	var ready bool
	if len(c.all) > 0 {
		b.Queue(t.conditions, c.members, c.keys, c.names, c.types, c.counts, c.sums,
			c.tenants, c.stamps, c.throughs, c.knownCounts, c.knownSums).Query(func(rows pgx.Rows) error {
			_, err := pgx.ForEachRow(rows, []any{&ord, &ready, nil, nil}, func() error {
				if failed := c.all[ord-1]; ready {
					reject(verdict.Changed(failed))
				} else {
					reject(notReady(failed.Name))
				}
				return nil
			})
			return err
		})
	}
	t.queueClaims(b, u, func(_ tagging.Claimed, err error) { reject(err) })
}

// queueClaims queues the statement that looks up the claims of u, and passes those that fail to reject.
func (t *Tags) queueClaims(b *pgx.Batch, u claimColumns, reject func(tagging.Claimed, error)) {
	if len(u.all) == 0 {
		return
	}
	var ord int
	var ready bool
	var holder string
	b.Queue(t.claims, u.members, u.keys, u.names, u.types, u.streams, u.releases).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&ord, &ready, &holder, nil, nil}, func() error {
			if failed := u.all[ord-1]; ready {
				reject(failed, verdict.Taken(failed, holder))
			} else {
				reject(failed, fmt.Errorf("%w: stored events may lack the unique key %q: run `daybook tags` for the next step; "+
					"if it does not list the event type %q, register its aggregate, and call App.Migrate", eventstore.ErrTagsNotReady, failed.Name, failed.Type))
			}
			return nil
		})
		return err
	})
}

type conditionColumns struct {
	all          []tagging.Condition
	members      []int32
	keys         [][]byte
	names, types []string
	counts, sums []int64

	// The columns of each condition's [tagging.Prefix].
	tenants                                  []string
	stamps, throughs, knownCounts, knownSums []int64
}

func (c *conditionColumns) add(member int32, a *Append) {
	for _, one := range a.Conditions {
		c.all, c.members, c.keys = append(c.all, one), append(c.members, member), append(c.keys, a.hashes[one.Key])
		c.names, c.types = append(c.names, one.Name), append(c.types, strings.Join(one.Types, ","))
		c.counts, c.sums = append(c.counts, one.Seen.Count), append(c.sums, one.Seen.PositionSum)
		c.tenants = append(c.tenants, a.of.tenant)
		c.stamps = append(c.stamps, one.Known.Stamp)
		c.throughs = append(c.throughs, one.Known.Through)
		c.knownCounts = append(c.knownCounts, one.Known.Seen.Count)
		c.knownSums = append(c.knownSums, one.Known.Seen.PositionSum)
	}
}

type claimColumns struct {
	all                   []tagging.Claimed
	members               []int32
	keys                  [][]byte
	names, types, streams []string
	releases              []string // "member name key stream", without a key for all values
}

func (c *claimColumns) add(member int32, a *Append) {
	if len(a.Claims) == 0 {
		return
	}
	for _, one := range a.Claims {
		c.all, c.members, c.keys = append(c.all, one), append(c.members, member), append(c.keys, a.hashes[one.Key])
		c.names, c.types, c.streams = append(c.names, one.Name), append(c.types, one.Type), append(c.streams, one.Stream)
	}
	for r := range a.Releases {
		c.releases = append(c.releases, fmt.Sprintf("%d %s %x %s", member, r.Name, a.hashes[r.Key], r.Stream))
	}
}

// queueInsert queues the statement that stores the tags of the events that were inserted, and clears the settings.
func (t *Tags) queueInsert(b *pgx.Batch, members []Member) {
	var events []string
	var rows Rows
	for _, m := range numbered(members) {
		for _, w := range m.Writes {
			stream := w.Stream.String()
			for i := range w.Events {
				if e := &w.Events[i]; e.Tags != nil {
					id := e.ID.String()
					for _, tag := range e.Tags.Tags {
						events = append(events, id)
						rows.Add(m.Tags.of.tenant, stream, e.Tags.Stored, tag, m.Tags.hashes[tag.Key])
					}
				}
			}
		}
	}
	b.Queue(t.Bounds.Current(t.insert), append(rows.Args(), events)...)
}

// Rows collects rows of event_tags, without their positions.
type Rows struct {
	keys                                           [][]byte
	kinds, names, values, subjects, streams, types []string
}

// Add adds one tag of an event. hash is the result of [Tags.Hash].
func (r *Rows) Add(tenant, stream string, types []string, tag tagging.Tag, hash []byte) {
	if tag.Subject != "" {
		tag.Value, tag.Subject = "", tenancy.Prefix(tenant, tag.Subject)
	}
	r.keys, r.kinds, r.names = append(r.keys, hash), append(r.kinds, string(tag.Kind)), append(r.names, tag.Name)
	r.values, r.subjects = append(r.values, tag.Value), append(r.subjects, tag.Subject)
	r.streams, r.types = append(r.streams, stream), append(r.types, strings.Join(types, ","))
}

// Args returns the arguments $1 to $7 of a statement that uses rowArrays.
func (r *Rows) Args() []any {
	return []any{r.keys, r.kinds, r.names, r.values, r.subjects, r.streams, r.types}
}
