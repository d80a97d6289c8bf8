package pgstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/forms"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	// turnWait limits the wait for another process's turn. It is shorter than a command may hold its stream's queue.
	turnWait = 500 * time.Millisecond
	// turnIdleLimit ends the turn of a frozen or disconnected process. One that runs ends its turn in half that time.
	turnIdleLimit = time.Second
)

// newChains returns nil if appends cannot share transactions. Turns use a quarter of the connections. A small store has
// one turn, unless that would take its only connection.
func (s *Store) newChains() *chain.Table {
	if s.group == nil {
		return nil
	}
	turns := max(s.cfg.MaxConns/4, min(s.cfg.MaxConns-1, 1))
	return &chain.Table{Store: chainStore{s, make(chan struct{}, turns), new(turnShortage)}, Quiet: groupThreshold}
}

type chainStore struct {
	store    *Store
	turns    chan struct{} // semaphore for LockTurn
	shortage *turnShortage
}

func (c chainStore) Linked(link *chain.Link) eventstore.LockedStreams {
	return linkedAppender{c.store, link}
}

// LockTurn holds an advisory lock for each stream, in a transaction that does nothing else, and so delays no reader. The
// server grants each lock in the order of the requests.
func (c chainStore) LockTurn(ctx context.Context, streams ...eventstore.StreamID) (unlock func()) {
	if c.store.pool.held(ctx) != nil { // the turn's holder may be waiting for this caller's locks
		return nil
	}
	select {
	case c.turns <- struct{}{}:
	default:
		if c.shortage.note(time.Now()) {
			c.store.cfg.Logger.Warn("daybook: more groups of contested streams are busy than this process has turns, so their commands have more conflicts: "+
				"raise Config.MaxConns, which gives one turn for every four connections of the store", "turns", cap(c.turns), "store_connections", c.store.cfg.MaxConns)
		}
		return nil
	}
	locks := make([]string, len(streams))
	for i, stream := range streams {
		locks[i] = strconv.FormatInt(c.store.keyLock("turn", eventstore.Claim{Key: stream.String()}), 10)
	}
	waiting, cancel := context.WithTimeout(ctx, 2*turnWait)
	defer cancel()
	tx, err := c.store.pool.BeginTx(waiting, pgx.TxOptions{BeginQuery: fmt.Sprintf(lockTurnSQL,
		turnWait.Milliseconds(), turnIdleLimit.Milliseconds(), strings.Join(locks, ","))})
	if err != nil {
		<-c.turns
		return nil
	}
	return func() {
		rollback(ctx, tx)
		<-c.turns
	}
}

// lockTurnSQL limits the time of its statement, because lock_timeout would start again for each lock.
const lockTurnSQL = `
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL lock_timeout = 0; SET LOCAL statement_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %d;
SELECT count(pg_advisory_xact_lock(id)) FROM unnest('{%s}'::bigint[]) AS id`

// linkedAppender sends one append that follows a link.
type linkedAppender struct {
	store *Store
	link  *chain.Link
}

func (l linkedAppender) Append(ctx context.Context, writes ...eventstore.Write) (_ eventstore.AppendResult, err error) {
	if l.needsPlace(writes, nil) {
		defer leavePlace(l.store.group.Reserve(l.link), &err)
	}
	return l.store.append(ctx, l.link, writes)
}

func (l linkedAppender) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (_ eventstore.Outcome, err error) {
	if l.needsPlace(writes, claim.Request) {
		defer leavePlace(l.store.group.Reserve(l.link), &err)
	}
	return l.store.appendOnceObserved(ctx, l.link, claim, outcome, writes)
}

// needsPlace reports whether other commands would wait while the append reads the keys of its personal values. With a
// reserved place in the group, they decide meanwhile, and their reads of keys share a round trip.
func (l linkedAppender) needsPlace(writes []eventstore.Write, request []byte) bool {
	if !l.link.More || l.link.Independent {
		return false
	}
	readsKeys := personal.IsEnvelope(personal.ParseRequest(request, forms.Encodings{}, nil).Data)
	for _, w := range writes {
		readsKeys = readsKeys || slices.ContainsFunc(w.Events, func(e eventstore.EventData) bool { return personal.IsMarked(e.Data) })
	}
	inline := l.store.cfg.Inline
	return readsKeys && (inline == nil || !inline.Demand(writes).Handlers)
}

// leavePlace must be deferred. If the append has failed or panicked before it reached its place, nothing has verified the
// states of its decision. The command then decides again on its own.
func leavePlace(release func() (unused bool), err *error) {
	if release() && !mustDecideAgain(*err) && (recover() != nil || *err != nil) {
		*err = &chain.Rejection{}
	}
}

// mustDecideAgain reports whether err only tells a command to decide again. Observers see that command's next append.
func mustDecideAgain(err error) bool {
	_, rejected := errors.AsType[*chain.Rejection](err)
	return rejected
}
