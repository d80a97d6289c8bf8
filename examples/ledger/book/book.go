package book

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/snapshot"
)

// An account gets a snapshot every snapshotEvery events. It also gets one when a command had to replay
// snapshotMinReplay events, at most once per snapshotMinInterval. The second rule serves rarely used accounts.
const (
	snapshotEvery       = 100
	snapshotMinReplay   = 30
	snapshotMinInterval = time.Hour
)

// SnapshotPolicy returns the policy for the snapshots of accounts.
func SnapshotPolicy() snapshot.Policy {
	policy := snapshot.Or(snapshot.Every(snapshotEvery), snapshot.And(snapshot.WhenReplayed(snapshotMinReplay), snapshot.After(snapshotMinInterval)))
	policy.Revision = 1 // snapshots of revision 0 count trailing zeros in the turnover
	return policy
}

// Book is a ledger in an event store. It is safe for concurrent use.
type Book struct {
	store    aggregate.Store
	accounts *aggregate.Repository[account.Account, account.Event]
	entries  *aggregate.Repository[entry.Entry, entry.Event]
	books    *aggregate.Repository[int, Closed]
}

// Store returns the store of the ledger's repositories.
func (b *Book) Store() aggregate.Store { return b.store }

// Of returns a Book on repositories that belong to store, such as those of an App.
func Of(
	store aggregate.Store,
	accounts *aggregate.Repository[account.Account, account.Event],
	entries *aggregate.Repository[entry.Entry, entry.Event],
	books *aggregate.Repository[int, Closed],
) *Book {
	return &Book{store: store, accounts: accounts, entries: entries, books: books}
}

// Option configures [New].
type Option func(*options)

type options struct{ cacheBytes int }

// Cached caches recently used accounts, up to the given size in bytes. It helps a process that posts to the same
// accounts repeatedly.
func Cached(bytes int) Option { return func(o *options) { o.cacheBytes = bytes } }

// New returns a Book on store, such as one in memory. snapshots must belong to the same store. Snapshot failures do not
// fail commands; logger receives one line when they begin and one when they end. A nil logger means [slog.Default].
func New(store aggregate.Store, snapshots snapshot.Store, logger *slog.Logger, opts ...Option) *Book {
	var o options
	for _, opt := range opts {
		opt(&o)
	}
	policy := SnapshotPolicy()
	policy.Logger = logger
	return Of(store,
		aggregate.NewRepository(store, account.Type, aggregate.WithSnapshots(snapshots, policy), aggregate.WithCache(o.cacheBytes)),
		aggregate.NewRepository(store, entry.Type),
		aggregate.NewRepository(store, Type))
}

// Posted is the result of posting an entry.
type Posted struct {
	Key string
	// Already is true if an entry with this key existed and nothing was written.
	Already bool
	// Token lets a reader wait for the entry. It is zero if nothing was written.
	Token eventstore.Token
}

// PostOption configures one call of [Book.Post] or [Book.PostAll].
type PostOption func(*postRequest)

// OpeningAccounts opens any of the entry's accounts that are not yet open, in the same append.
func OpeningAccounts() PostOption { return func(p *postRequest) { p.openAccounts = true } }

// postRequest is an entry to post, with its key and options.
type postRequest struct {
	key          string
	entry        journal.Entry
	reverses     string
	openAccounts bool
}

// Post records an entry under key and posts it to its accounts, in one append. If the entry already exists, Post
// succeeds and writes nothing. It assumes that the key derives from the content. A broken rule returns a [*RejectedError].
func (b *Book) Post(ctx context.Context, key string, e journal.Entry, opts ...PostOption) (Posted, error) {
	p := postRequest{key: key, entry: e}
	for _, opt := range opts {
		opt(&p)
	}
	if e.PaddedKey != "" {
		if stored, err := b.entries.Load(ctx, e.PaddedKey); err != nil || stored.Exists() {
			return Posted{Key: e.PaddedKey, Already: err == nil}, err
		}
	}
	receipt, err := b.transact(ctx, func(w *aggregate.Work) error { return b.post(w, p) })
	if errors.Is(err, journal.ErrRule) || errors.Is(err, account.ErrYearClosed) {
		// An entry that breaks a rule may have been stored with AsIs, or under earlier rules. It is then a duplicate.
		stored, loadErr := b.entries.Load(ctx, key)
		if loadErr != nil || stored.Exists() {
			return Posted{Key: key, Already: loadErr == nil}, loadErr
		}
	}
	if errors.Is(err, aggregate.ErrExists) {
		return Posted{Key: key, Already: true}, nil
	}
	return Posted{Key: key, Token: receipt.Token}, err
}

// PostIn posts an entry in a unit of work, and opens its accounts if necessary. It reports whether the key already has that
// entry, and fails with [entry.ErrKeyUsed] if it has another.
func (b *Book) PostIn(w *aggregate.Work, key string, e journal.Entry) (already bool, _ error) {
	member := b.entries.In(w, key)
	version, err := member.Version()
	if err != nil {
		return false, err
	}
	if err := member.Decide(entry.RecordAgain{Entry: e}.Decide); err != nil {
		return false, wrapRejection(e.Line, "", err)
	}
	if version == 0 {
		return false, b.postToAccounts(w, postRequest{key: key, entry: e, openAccounts: true})
	}
	for _, posting := range e.Postings { // the reply's token covers what has been read
		if _, err := b.accounts.In(w, posting.Account).Version(); err != nil {
			return false, err
		}
	}
	return true, nil
}

// Refusals declares the ledger's rules, so that a replayed refusal still matches its error.
func Refusals() (opts []aggregate.HandleOption) {
	for _, r := range slices.Concat(entry.Refusals, account.Refusals) {
		opts = append(opts, r)
	}
	return opts
}

func (b *Book) transact(ctx context.Context, run func(*aggregate.Work) error) (aggregate.Receipt, error) {
	return aggregate.Transact(ctx, b.store, run, Refusals()...)
}

func (b *Book) post(w *aggregate.Work, p postRequest) error {
	if err := b.entries.In(w, p.key).Create(entry.Record{Entry: p.entry, Reverses: p.reverses}.Decide); err != nil {
		return wrapRejection(p.entry.Line, "", err)
	}
	return b.postToAccounts(w, p)
}

func (b *Book) postToAccounts(w *aggregate.Work, p postRequest) error {
	if err := b.preload(w, Keyed{Entry: p.entry}); err != nil {
		return err
	}
	for _, posting := range p.entry.Postings {
		member := b.accounts.In(w, posting.Account)
		if p.openAccounts {
			if err := openIfNew(member); err != nil {
				return wrapRejection(posting.Line, posting.Account, err)
			}
		}
		if err := b.inheritClosedYear(w, member); err != nil {
			return err
		}
		post := account.Post{
			Entry: p.key, Date: cmp.Or(posting.Date, p.entry.Date), Description: p.entry.Description,
			Amount: posting.Amount, Commodity: posting.Commodity,
		}
		if err := member.Decide(post.Decide); err != nil {
			return wrapRejection(posting.Line, posting.Account, err)
		}
	}
	return nil
}

// openIfNew opens the account unless it is already open. An open account keeps its terms.
func openIfNew(member aggregate.Member[account.Account, account.Event]) error {
	return member.Decide(func(a account.Account) ([]account.Event, error) {
		if a.Open {
			return nil, nil
		}
		return account.Open{}.Decide(a)
	})
}

// Reverse posts the opposite of the entry with the given key, dated date, and marks the original as reversed. An entry
// can be reversed once. A broken rule returns a [*RejectedError].
func (b *Book) Reverse(ctx context.Context, key string, date journal.Date) (Posted, error) {
	receipt, err := b.transact(ctx, func(w *aggregate.Work) error { return b.ReverseIn(w, key, date) })
	return Posted{Key: entry.ReversalKey(key), Token: receipt.Token}, err
}

// ReverseIn is [Book.Reverse] in a unit of work.
func (b *Book) ReverseIn(w *aggregate.Work, key string, date journal.Date) error {
	reversalKey := entry.ReversalKey(key)
	original := b.entries.In(w, key)
	if err := original.Decide(entry.Reverse{By: reversalKey}.Decide); err != nil {
		return wrapRejection(0, "", err)
	}
	recorded, err := original.State()
	if err != nil {
		return err
	}
	opposite := recorded.Opposite(date)
	opposite.AsIs = true // the original may have been stored with AsIs
	return b.post(w, postRequest{key: reversalKey, entry: opposite, reverses: key})
}

// Open opens an account. If it is already open with the same terms, Open succeeds and writes nothing.
func (b *Book) Open(ctx context.Context, name string, terms account.Open) (aggregate.Result[account.Account], error) {
	return b.accounts.Handle(ctx, name, withAccountName(name, terms.Decide))
}

// ChangeTerms sets the terms for an account's later postings. If they are unchanged, it succeeds and writes nothing.
func (b *Book) ChangeTerms(ctx context.Context, name string, terms account.ChangeTerms) (aggregate.Result[account.Account], error) {
	return b.accounts.Handle(ctx, name, withAccountName(name, terms.Decide))
}

// withAccountName wraps decide so that its refusals name the account.
func withAccountName(name string, decide func(account.Account) ([]account.Event, error)) func(account.Account) ([]account.Event, error) {
	return func(a account.Account) ([]account.Event, error) {
		events, err := decide(a)
		return events, wrapRejection(0, name, err)
	}
}

// Account returns the state of an account, or the zero state if it was never opened.
func (b *Book) Account(ctx context.Context, name string, opts ...aggregate.LoadOption) (aggregate.Loaded[account.Account], error) {
	return b.accounts.Load(ctx, name, opts...)
}

// Entry returns the state of an entry, or the zero state if no entry has that key.
func (b *Book) Entry(ctx context.Context, key string) (aggregate.Loaded[entry.Entry], error) {
	return b.entries.Load(ctx, key)
}

// History yields the events of an account up to version last; 0 means all of them.
func (b *Book) History(ctx context.Context, name string, last eventstore.Version) iter.Seq2[eventstore.Event[account.Event], error] {
	return func(yield func(eventstore.Event[account.Event], error) bool) {
		for recorded, err := range b.store.ReadStream(ctx, account.Type.Stream(name), eventstore.Range{To: last}) {
			var event eventstore.Event[account.Event]
			if err == nil {
				event, err = eventstore.DecodeAs[account.Event](account.Events, recorded)
			}
			if !yield(event, err) || err != nil {
				return
			}
		}
	}
}
