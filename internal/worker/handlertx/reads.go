package handlertx

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// maxKnown limits the remembered statements. Once it is reached, one batch is inspected per recheckInterval.
	maxKnown        = 1000
	recheckInterval = time.Minute
)

// Reads records which other read models the handlers of one projection version read, so that an erasure also reaches
// the values that they copy. It inspects the locks of a batch that has run a new statement. Other batches cost no round
// trip. It is safe for concurrent use.
type Reads struct {
	Ref    registry.Ref
	Inline bool
	Tables bool // the projection declares its tables
	// Untraced is set for code that a rebuild does not run. Its sources are recorded as [versions.UntracedSource].
	Untraced bool

	mu                      sync.Mutex
	known                   map[uint64]bool // hashes of statements
	knownSources            map[string]bool
	inspectedAt, recordedAt time.Time
}

// NoteRead records that the handler of ctx, if there is one, reads a projection. The handler may read on another
// connection, whose locks are not inspected.
func NoteRead(ctx context.Context, source string) {
	if s := From(ctx); s != nil {
		s.noteSource(source)
	}
}

// NoteStream implements [copies.Recorder].
func (s *Session) NoteStream(category string, personal bool) {
	if personal {
		s.noteSource(versions.AggregateSource)
	}
	s.noteSource(versions.StreamSource(category))
}

// NoteUntraced implements [copies.Recorder].
func (s *Session) NoteUntraced() { s.noteSource(versions.UntracedSource) }

func (s *Session) noteSource(source string) {
	if t, ok := s.tx.(*Tap); ok {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !slices.Contains(t.sources, source) {
			t.sources = append(t.sources, source)
		}
	}
}

// Record inspects a batch that has succeeded, and stores its findings through db before the batch commits. For an
// inline projection, db is the batch's transaction.
func (r *Reads) Record(ctx context.Context, t *Tap, db pgsql.DB) error {
	t.mu.Lock()
	noted := slices.Clone(t.sources)
	t.mu.Unlock()
	unknown := r.unknown(slices.Collect(maps.Keys(t.statements)))
	if len(unknown) == 0 && r.knowsAll(noted) {
		return nil
	}
	// Do not record aggregate loads for a projection that is inline or has no Tables. Such a projection cannot be
	// rebuilt, so every erasure would wait for an operator, although most loads copy no personal data. An erasure lists
	// it as unchecked instead.
	sources := slices.DeleteFunc(slices.Clone(noted), func(s string) bool {
		return s == r.Ref.Name || s == versions.AggregateSource && (r.Inline || !r.Tables)
	})
	locked, writesOutside, err := r.inspect(ctx, t)
	var recorded bool
	if sources = append(sources, locked...); err == nil && (len(sources) > 0 || writesOutside) {
		if r.Untraced {
			sources = []string{versions.UntracedSource}
		}
		recorded, err = versions.RecordSources(ctx, db, r.Ref, sources, writesOutside)
	}
	if err != nil { // no event is at fault
		return fmt.Errorf("%w: record the tables that projection %s reads: %v", eventstore.ErrBusy, r.Ref, err)
	}
	r.remember(unknown, noted, recorded)
	return nil
}

// unknown returns the hashes of the texts that no inspection has covered yet.
func (r *Reads) unknown(texts []string) (hashes []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.known) >= maxKnown && time.Since(r.inspectedAt) < recheckInterval {
		return nil
	}
	for _, text := range texts {
		h := fnv.New64a()
		if h.Write([]byte(text)); !r.known[h.Sum64()] {
			hashes = append(hashes, h.Sum64())
		}
	}
	return hashes
}

// knowsAll reports whether all sources are recorded. maxKnown does not apply, because a source may be read only once.
func (r *Reads) knowsAll(sources []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(sources, func(source string) bool { return !r.knownSources[source] })
}

func (r *Reads) remember(hashes []uint64, sources []string, recorded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inspectedAt = time.Now(); recorded {
		r.recordedAt = r.inspectedAt
	}
	if r.Inline && time.Since(r.recordedAt) < recheckInterval { // the append may still be rolled back, and the record with it
		return
	}
	if r.known == nil {
		r.known = map[uint64]bool{}
		r.knownSources = map[string]bool{}
	}
	for _, source := range sources {
		r.knownSources[source] = true
	}
	for _, h := range hashes[:min(len(hashes), maxKnown-len(r.known))] {
		r.known[h] = true
	}
}

// inspect returns the other projections whose tables the batch has locked. writesOutside reports that a projection that
// declares its tables has written to other tables.
func (r *Reads) inspect(ctx context.Context, t *Tap) (sources []string, writesOutside bool, err error) {
	type lock struct {
		Table
		Written bool
	}
	var locks []lock
	var mayList bool // false for a role with hand-written grants, which must still be able to run its handlers
	b := &pgx.Batch{}
	b.Queue(lockedTablesSQL).Query(func(rows pgx.Rows) (err error) {
		locks, err = pgx.CollectRows(rows, pgx.RowToStructByPos[lock])
		return err
	})
	b.Queue(mayListSQL, r.Ref.Store).QueryRow(func(row pgx.Row) error { return row.Scan(&mayList) })
	if err := t.Tx.SendBatch(ctx, b).Close(); err != nil {
		return nil, false, err
	}
	appended := slices.Contains(locks, lock{Table{r.Ref.Store, "events"}, true})
	own := versions.Build{Ref: r.Ref}.Storage()
	if locks = slices.DeleteFunc(locks, func(l lock) bool { return l.Schema == r.Ref.Store || l.Schema == own }); len(locks) == 0 || !mayList {
		return nil, false, nil
	}
	builds, err := versions.List(ctx, t.Tx, r.Ref.Store)
	for _, l := range locks {
		owners := slices.DeleteFunc(slices.Clone(builds), func(b versions.Build) bool { return !l.belongsTo(b) })
		if slices.ContainsFunc(owners, func(b versions.Build) bool { return b.Name == r.Ref.Name }) {
			continue
		}
		// The caller of an append, and the inline projections that the append runs, lock tables too.
		byAppend := r.Inline || appended && slices.ContainsFunc(owners, versions.Build.IsInline)
		writesOutside = writesOutside || r.Tables && l.Written && !byAppend
		for _, b := range owners {
			if !byAppend || t.mentions(b, l.Table) {
				sources = append(sources, b.Name)
			}
		}
	}
	return sources, writesOutside, err
}

const lockedTablesSQL = `
SELECT n.nspname, c.relname, c.oid = ANY (ARRAY(` + lockedSQL + ` AND mode = 'RowExclusiveLock')) FROM ` + userTablesSQL + ` AND c.oid = ANY (ARRAY(` + lockedSQL + `))`

const mayListSQL = `
SELECT count(*) FILTER (WHERE has_table_privilege(c.oid, 'SELECT')) = 6 FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = $1 AND c.relname IN ('projection_versions', 'projection_pending', 'projection_checks', 'consumers', 'segments', 'parked')`

func (t Table) belongsTo(b versions.Build) bool {
	if b.IsView() {
		return t == Table{b.Home, b.Storage()}
	}
	return t.Schema == b.Storage() || slices.Contains(b.Claimed, t.String())
}

// mentions reports whether a statement names a table of b, or its SQL view.
func (t *Tap) mentions(b versions.Build, table Table) bool {
	if b.IsView() {
		table.Name = b.Name
	}
	reference := regexp.MustCompile(fmt.Sprintf(`(?i)(\b(from|join|using)\s+|\b(%s|%s)"?\.)"?%s(_v\d+)?\b`,
		regexp.QuoteMeta(b.Home), regexp.QuoteMeta(table.Schema), regexp.QuoteMeta(table.Name)))
	return slices.ContainsFunc(slices.Collect(maps.Keys(t.statements)), reference.MatchString)
}
