package pgstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventindex"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

const (
	// logPage is the number of events that ReadAll fetches at a time.
	logPage = 5000
	// window limits the positions that one page scans. It keeps a selective filter from scanning the whole log in one
	// statement, and limits the table partitions that are locked.
	window = 200_000
	// sparsePage is the initial capacity of a page that may have few events.
	sparsePage = 256
	// lastPage is the distance from the safe head within which a consumer's page is likely to reach it.
	lastPage = 4096

	pollMin = 50 * time.Millisecond
	pollMax = time.Second
)

// Log reads the log in pages and waits for new events. Create one per consumer, because it tracks that consumer's poll
// interval. Projections and sagas that use Logs of the same [Store] share the queries for the safe head and the newest
// events.
//
// If the store has tenants and a context names one, a page has only that tenant's events.
type Log struct {
	store *Store

	mu      sync.Mutex
	after   eventstore.Position // the position of the last Wait
	poll    time.Duration
	due     time.Time // the time of the next poll; cancelling a Wait does not postpone it
	expired bool      // a Wait has returned because due passed
}

// Log returns a reader of the log.
func (s *Store) Log() *Log { return &Log{store: s} }

// ReadPage returns the next events after a position that match f, usually in one round trip. It returns at most limit
// events and ignores f.Limit. Set f.PageBytes to limit the page's size too.
//
// A page may be empty although more events follow. Continue from its Through until Through stops advancing. A position
// beyond the end of the log returns an [*eventstore.HistoryError].
func (l *Log) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	if err := f.Validate(); err != nil {
		return protocol.Page{}, err
	}
	page, err := l.store.tail.ReadPage(ctx, after.Ordinal(), f, limit)
	if err != nil {
		return page, err
	}
	return l.store.confinePage(ctx, page)
}

// Wait blocks until there may be new events after a position, or until it is time to poll. The poll interval starts at
// 50 ms and backs off to 1 s while the log is idle. If ctx ends first, Wait returns its error. Daybook's own workers
// may sleep through events; see [Config.ViewInterval].
func (l *Log) Wait(ctx context.Context, after eventstore.Position) error {
	defer l.store.tail.Demands.Need.Hold()()
	since, due := l.nextPoll(after)
	return l.store.tail.Wait(ctx, after.Ordinal(), func(quiet time.Duration) error {
		// A commit sends a notification, but the rollback of a transaction that holds back the head does not.
		if head := &l.store.head; head.highest.Load() <= head.safe.Load() && due.Sub(since) < quiet {
			due = since.Add(quiet)
		}
		return l.waitForCommit(ctx, after, due)
	})
}

// waitForCommit returns after any commit, or when the poll is due.
func (l *Log) waitForCommit(ctx context.Context, after eventstore.Position, due time.Time) error {
	s := l.store
	// Read both before the safe head, because recordHead writes them after it.
	risen, wakeUps := s.head.risen.After(s.head.risen.Generation()), s.head.wakeUps.Load()
	switch safe := s.head.safe.Load(); {
	case safe > after.Ordinal():
		return ctx.Err()
	case safe < after.Ordinal(): // The position did not come from this Store.
		wakeUps = int64(s.wake.Generation())
	}
	timer := time.NewTimer(time.Until(due))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.wake.After(uint64(wakeUps)):
	case <-risen:
	case <-timer.C:
		l.mu.Lock()
		l.expired = true
		l.mu.Unlock()
	}
	return nil
}

// nextPoll returns the start and the end of the poll interval, which doubles after each poll at the same position.
func (l *Log) nextPoll(after eventstore.Position) (since, due time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch now := time.Now(); {
	case l.after != after || l.poll == 0:
		l.after, l.poll, l.due, l.expired = after, pollMin, now.Add(pollMin), false
	case l.expired: // The caller has polled since then.
		l.poll = min(2*l.poll, pollMax)
		l.due, l.expired = now.Add(l.poll), false
	}
	return l.due.Add(-l.poll), l.due
}

// ReadAll implements [postgres.Store.ReadAll].
func (s *Store) ReadAll(ctx context.Context, after eventstore.Position, f eventstore.Filter) iter.Seq2[eventstore.RecordedEvent, error] {
	return s.noteEvents(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		if err := s.readAll(ctx, after, f, yield); err != nil {
			yield(eventstore.RecordedEvent{}, err)
		}
	})
}

func (s *Store) readAll(ctx context.Context, after eventstore.Position, f eventstore.Filter, yield func(eventstore.RecordedEvent, error) bool) (err error) {
	var tenant string
	if s.hasTenants && !tenancy.IsAll(ctx) {
		if tenant, err = s.Tenant(ctx); tenant == "" {
			err = tenancy.ErrNotAsked
		}
	}
	if err := cmp.Or(err, f.Validate()); err != nil {
		return err
	}
	end, err := s.SafeHead(ctx)
	if err != nil {
		return err
	}
	if tenant != "" {
		return s.readTenant(ctx, eventlog.TenantQuery{Tenant: tenant, After: after.Ordinal(), Through: end.Ordinal(), Filter: f}, yield)
	}
	f.PageBytes = pagesize.Bytes
	for left := f.Limit; after.Before(end); {
		want := logPage
		if f.Limit > 0 {
			want = min(want, left)
		}
		page, err := s.readPage(ctx, after.Ordinal(), f, want)
		if err != nil {
			return err
		}
		for _, e := range page.Events {
			if e.Position.After(end) || !yield(e, nil) {
				return nil
			}
		}
		if left -= len(page.Events); f.Limit > 0 && left == 0 {
			return nil
		}
		after = page.Through
	}
	return nil
}

func (s *Store) readPage(ctx context.Context, after int64, f eventstore.Filter, limit int) (protocol.Page, error) {
	return s.readPageAnd(ctx, after, f, limit, func(*pipeline, int64) {})
}

// readPageAnd is readPage with further statements in its round trip. more adds them, and gets the last position that
// the page may cover.
func (s *Store) readPageAnd(ctx context.Context, after int64, f eventstore.Filter, limit int, more func(*pipeline, int64)) (protocol.Page, error) {
	if limit < 1 {
		return protocol.Page{}, &eventstore.InvalidError{
			Field: "limit", Value: fmt.Sprint(limit), Reason: "is below 1", Remedy: "ask for at least one event",
		}
	}
	// Below the known safe head, there is no need to query the head again.
	if safe := s.head.safe.Load(); after < safe && !(logtail.Follows(ctx) && s.wantsNewHead(after)) {
		return s.pageUpTo(ctx, after, min(after+window, safe), f, limit, more)
	}
	known := s.head.highest.Load()
	p := s.newReadPipeline()
	var got headReading
	s.queueHead(p, known, &got)
	page := eventPage{mayBeLast: logtail.Follows(ctx)}
	s.queuePage(p, after, after+window, f, limit, 0, &page)
	more(p, after+window)
	if err := s.run(ctx, p); err != nil {
		return protocol.Page{}, fmt.Errorf("postgres: read the log: %w", err)
	}
	if _, ok := s.recordHead(got, known); !ok {
		return protocol.Page{}, s.lostCommitsError(known)
	}
	if end := s.head.highest.Load(); after > s.maxCheckpoint() {
		return protocol.Page{}, beyondEndError(after, end)
	}
	through := after
	if got.safe != nil {
		through = max(after, min(after+window, *got.safe))
	}
	return page.upTo(through, limit, byteLimit(f.PageBytes)), nil
}

func beyondEndError(after, end int64) error {
	return &eventstore.HistoryError{
		Reason: fmt.Sprintf("position %d lies beyond the end of the log at %d: commits that it was made from were lost", after, end),
		Remedy: "find out what is missing, run `daybook epoch new`, and rebuild what was ahead",
	}
}

func (s *Store) pageUpTo(ctx context.Context, after, upTo int64, f eventstore.Filter, limit int, more func(*pipeline, int64)) (protocol.Page, error) {
	page := eventPage{capped: s.density.Small.Has(after), mayBeLast: upTo-after <= lastPage && logtail.Follows(ctx)}
	err := s.readUpTo(ctx, after, upTo, f, limit, more, &page)
	if err == nil && page.tooLarge {
		page.capped = false
		err = s.readUpTo(ctx, after, upTo, f, limit, more, &page)
	}
	if err != nil {
		return protocol.Page{}, fmt.Errorf("postgres: read the log: %w", err)
	}
	maxBytes := byteLimit(f.PageBytes)
	result := page.upTo(upTo, limit, maxBytes)
	if isFiltered(f) {
		s.density.Observe(after, result.Through.Ordinal(), len(result.Events))
	}
	if len(page.events) == limit && (page.capped || page.largest() <= maxBytes/limit) {
		s.density.Small.Add(result.Through.Ordinal())
	}
	return result, nil
}

func isFiltered(f eventstore.Filter) bool { return len(f.Types)+len(f.Categories) > 0 }

// readUpTo reads a page that ends at or below the known safe head.
func (s *Store) readUpTo(ctx context.Context, after, upTo int64, f eventstore.Filter, limit int, more func(*pipeline, int64), page *eventPage) error {
	p := s.newReadPipeline()
	sizeHint := int(min(int64(limit), upTo-after)) // catching up: full pages are likely
	if isFiltered(f) && s.density.MayBeSparse(after, upTo) {
		p.replan = true
		sizeHint = min(sizeHint, sparsePage)
	}
	p.add(setSafeSQL, nil, fmt.Sprint(upTo))
	s.queuePage(p, after, upTo, f, limit, sizeHint, page)
	more(p, upTo)
	return s.run(ctx, p)
}

func (s *Store) queuePage(p *pipeline, after, upTo int64, f eventstore.Filter, limit, sizeHint int, page *eventPage) {
	collect := func(rows pgx.Rows) (err error) {
		page.events, page.bytes, err = eventlog.Collect(rows, sizeHint)
		page.tooLarge = errors.Is(err, eventlog.ErrCapped)
		if page.tooLarge {
			return nil // after an error, the driver would prepare the statements again
		}
		return err
	}
	queries := s.sql.page
	args := []any{after, upTo, limit}
	if isFiltered(f) {
		queries = s.sql.pageFiltered
		args = append(args, pgsql.NotNull(f.Types), pgsql.NotNull(f.Categories))
	}
	if len(f.Types) > eventindex.FewTypes && sizeHint > 0 && !p.replan { // catching up without an index
		queries = s.sql.pageManyTypes
	}
	sql := queries.Summed
	bytes := byteLimit(f.PageBytes)
	if page.capped {
		sql = queries.Capped
		bytes /= limit
	}
	sql = s.bound(p, sql, after+1)
	before := s.sql.requireHistory
	if s.prepares(p) {
		before = s.sql.beforePage
	}
	p.add(before, nil, after, upTo)
	p.add(sql, collect, append(args, bytes)...)
	if page.mayBeLast {
		s.queueAfterLastPage(p, after, upTo)
	} else {
		p.add(s.sql.requireHistory, nil, after, upTo)
	}
}

// beforePageSQL is the first check of [pipeline.addRead], with the settings for a prepared page. The estimate of a
// generic plan grows with the table, so the server would plan each short page of a long log anew.
const beforePageSQL = eventlog.RequireHistorySQL + `, ` + pgsql.GenericPlansSQL + `, ` + pgsql.IndexOrderSQL

// setSafeSQL stores a known safe head for the following statements.
const setSafeSQL = `SELECT set_config('daybook.safe', $1, true)`

type eventPage struct {
	events []eventstore.RecordedEvent
	bytes  int // of payloads and headers, exactly as the query counted them

	capped   bool // the query gives each event an equal share of the byte limit
	tooLarge bool // an event exceeded that share, so the page must be read again

	mayBeLast bool // it may bring a consumer to the safe head
}

// largest returns the size of the page's largest event.
func (p eventPage) largest() (size int) {
	for i := range p.events {
		size = max(size, pagesize.Of(&p.events[i]))
	}
	return size
}

// full reports whether the page has reached one of its limits, so that more events may follow.
func (p eventPage) full(limit, maxBytes int) bool {
	return len(p.events) >= limit || p.bytes >= maxBytes
}

// upTo returns the page of a query that covered the log up to through. A full page is complete only up to its last event.
func (p eventPage) upTo(through int64, limit, maxBytes int) protocol.Page {
	if p.full(limit, maxBytes) {
		return protocol.Page{Events: p.events, Through: p.events[len(p.events)-1].Position}
	}
	return protocol.Page{Events: p.events, Through: eventstore.PositionAt(through)}
}

// byteLimit converts a PageBytes field to a limit. Zero means no limit.
func byteLimit(pageBytes int) int {
	if pageBytes == 0 {
		return math.MaxInt
	}
	return pageBytes
}
