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
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// maxKnown limits the remembered statements. Each batch that runs a further one is inspected.
	maxKnown        = 1000
	recheckInterval = time.Minute
)

// Reads records which other read models the handlers of one projection version read, so that an erasure also reaches
// the values that they copy. It also refuses undeclared reads. It inspects the locks of a batch that has run a new
// statement. Other batches cost no round trip. It is safe for concurrent use.
type Reads struct {
	Ref    registry.Ref
	Inline bool
	Tables bool // the projection declares its tables
	// Declared names the other projections that the handlers may read.
	Declared []string
	// Untraced is set for code that a rebuild does not run. Its sources are recorded as [versions.UntracedSource].
	Untraced bool

	mu           sync.Mutex
	known        map[uint64]bool // hashes of statements
	knownSources map[string]bool
	recordedAt   time.Time
}

// NoteRead records that the handler of ctx, if there is one, reads a projection. The handler may read on another
// connection, whose locks are not inspected.
func NoteRead(ctx context.Context, source string) {
	s := From(ctx)
	if s == nil {
		return
	}
	s.noteSource(source)
	if t, ok := s.tx.(*Tap); ok && copies.From(ctx) != nil { // not in a command, which a rebuild does not execute
		t.note(&t.reads, source)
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
		t.note(&t.sources, source)
	}
}

func (t *Tap) note(list *[]string, source string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !slices.Contains(*list, source) {
		*list = append(*list, source)
	}
}

// Record inspects a batch that has succeeded, and stores its findings through background before the batch commits. It
// uses the batch's transaction for an inline projection, and if background is nil.
func (r *Reads) Record(ctx context.Context, t *Tap, background *pgxpool.Pool) error {
	t.mu.Lock()
	noted, reads := slices.Clone(t.sources), slices.Clone(t.reads)
	t.mu.Unlock()
	unknown := r.unknown(slices.Collect(maps.Keys(t.statements)))
	if len(unknown) == 0 && r.knowsAll(noted) && (r.Inline || !slices.ContainsFunc(reads, r.isUndeclared)) {
		return nil
	}
	// Do not record aggregate loads for a projection that is inline or has no Tables. Such a projection cannot be
	// rebuilt, so every erasure would wait for an operator, although most loads copy no personal data. An erasure lists
	// it as unchecked instead.
	sources := slices.DeleteFunc(slices.Clone(noted), func(s string) bool {
		return s == r.Ref.Name || s == versions.AggregateSource && (r.Inline || !r.Tables)
	})
	found, err := r.inspect(ctx, t, reads)
	if err == nil && len(found.undeclared) > 0 {
		return consumer.Stop(fmt.Errorf("projection: the handlers of %s read other projections, whose rows depend on when they run: "+
			"load the aggregate, join when you query, or write `Reads: %#v`", r.Ref, slices.Concat(r.Declared, found.undeclared)))
	}
	var recorded bool
	if sources = append(sources, found.sources...); err == nil && (len(sources) > 0 || found.writesOutside) {
		if r.Untraced {
			sources = []string{versions.UntracedSource}
		}
		var db pgsql.DB = background
		if background == nil || r.Inline {
			db = t.Tx
		}
		recorded, err = versions.RecordSources(ctx, db, r.Ref, sources, found.writesOutside)
	}
	if err != nil { // no event is at fault
		return fmt.Errorf("%w: record the tables that projection %s reads: %v", eventstore.ErrBusy, r.Ref, err)
	}
	r.remember(unknown, noted, recorded)
	return nil
}

func (r *Reads) isUndeclared(projection string) bool {
	return !r.Untraced && projection != r.Ref.Name && !slices.Contains(r.Declared, projection)
}

// unknown returns the hashes of the texts that no inspection has covered yet.
func (r *Reads) unknown(texts []string) (hashes []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, text := range texts {
		h := fnv.New64a()
		if h.Write([]byte(text)); !r.known[h.Sum64()] {
			hashes = append(hashes, h.Sum64())
		}
	}
	return hashes
}

// knowsAll reports whether all sources are recorded.
func (r *Reads) knowsAll(sources []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(sources, func(source string) bool { return !r.knownSources[source] })
}

func (r *Reads) remember(hashes []uint64, sources []string, recorded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if recorded {
		r.recordedAt = time.Now()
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

// inspection is what the locks of a batch show.
type inspection struct {
	sources       []string // the other projections whose tables the batch has locked
	undeclared    []string // the projections that it has read without a declaration
	writesOutside bool     // the projection declares its tables, and has written others
}

// inspect reads the locks of a batch. reads has the projections whose methods its handlers have called.
func (r *Reads) inspect(ctx context.Context, t *Tap, reads []string) (found inspection, err error) {
	type lock struct {
		Table
		Written bool
	}
	rows, _ := t.Tx.Query(ctx, lockedTablesSQL)
	locks, err := pgx.CollectRows(rows, pgx.RowToStructByPos[lock])
	if err != nil {
		return found, err
	}
	appended := slices.Contains(locks, lock{Table{r.Ref.Store, "events"}, true})
	own := versions.Build{Ref: r.Ref}.Storage()
	locks = slices.DeleteFunc(locks, func(l lock) bool { return l.Schema == r.Ref.Store || l.Schema == own })
	var builds []versions.Build
	if len(locks) > 0 || r.Inline && len(reads) > 0 {
		builds, err = versions.List(ctx, t.Tx, r.Ref.Store)
	}
	for _, l := range locks {
		owners := slices.DeleteFunc(slices.Clone(builds), func(b versions.Build) bool { return !l.belongsTo(b) })
		if slices.ContainsFunc(owners, func(b versions.Build) bool { return b.Name == r.Ref.Name }) {
			continue
		}
		// The caller of an append, and the inline projections that the append runs, lock tables too.
		byAppend := r.Inline || appended && slices.ContainsFunc(owners, versions.Build.IsInline)
		found.writesOutside = found.writesOutside || r.Tables && l.Written && !byAppend
		for _, b := range owners {
			if byAppend && !t.mentions(b, l.Table) {
				continue
			}
			found.sources = append(found.sources, b.Name)
			if !l.Written { // a statement that writes a table also reads it
				reads = append(reads, b.Name)
			}
		}
	}
	found.undeclared = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(reads))), func(name string) bool {
		active, _ := versions.ActiveOf(versions.Named(builds, name))
		return !r.isUndeclared(name) || r.Inline && active.IsInline() // inline projections are in step
	})
	return found, err
}

const lockedTablesSQL = `
SELECT n.nspname, c.relname, c.oid = ANY (ARRAY(` + lockedSQL + ` AND mode = 'RowExclusiveLock')) FROM ` + userTablesSQL + ` AND c.oid = ANY (ARRAY(` + lockedSQL + `))`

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
