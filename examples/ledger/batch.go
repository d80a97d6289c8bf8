package main

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

const (
	defaultBatch = 64        // entries per append
	batchBytes   = 256 << 10 // estimated size at which a batch is flushed, even below the entry limit
	postingBytes = 256       // estimated size of a posting, excluding its strings
)

// defaultBatchSize returns the default batch size. Entries from a pipe must not stay queued while its writer pauses.
func defaultBatchSize(file *os.File) int {
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return 1
	}
	return defaultBatch
}

// poster is the part of a [book.Book] that a batcher uses.
type poster interface {
	Entry(ctx context.Context, key string) (aggregate.Loaded[entry.Entry], error)
	Post(ctx context.Context, key string, e journal.Entry, opts ...book.PostOption) (book.Posted, error)
	PostAll(ctx context.Context, entries []book.Keyed, opts ...book.PostOption) (eventstore.Token, error)
}

// batcher posts entries in batches. The result is the same as posting them one by one.
type batcher struct {
	book    poster
	options []book.PostOption
	lag     *lagMeter
	limit   int // entries per append

	pending          []book.Keyed
	pendingBytes     int  // estimated size of pending
	lastWasDuplicate bool // if so, the next entry is probably a duplicate too

	posted, duplicates int              // numbers of entries
	unconfirmed        int              // number of entries in a batch whose commit was not confirmed
	token              eventstore.Token // covers all posted entries
}

// add queues an entry, unless it is a duplicate under key or one of its aliases.
func (b *batcher) add(ctx context.Context, e journal.Entry, key string, aliases []string) error {
	if b.lastWasDuplicate {
		aliases = append(aliases, key)
	}
	if e.PaddedKey != "" {
		aliases = append(aliases, e.PaddedKey)
	}
	duplicate, err := b.hasEntry(ctx, aliases)
	if err != nil {
		return err
	}
	if duplicate {
		if err = b.flush(ctx); err == nil { // count the duplicate only after the entries before it
			b.duplicates++
		}
		return err
	}
	b.pending, b.lastWasDuplicate = append(b.pending, book.Keyed{Key: key, Entry: e}), false
	for _, p := range e.Postings {
		b.pendingBytes += postingBytes + len(e.Description) + len(p.Account) + len(p.Commodity)
	}
	if len(b.pending) < b.limit && b.pendingBytes < batchBytes {
		return nil
	}
	return b.flush(ctx)
}

// hasEntry reports whether an entry is queued or stored under one of keys.
func (b *batcher) hasEntry(ctx context.Context, keys []string) (bool, error) {
	for _, key := range keys {
		if slices.ContainsFunc(b.pending, func(e book.Keyed) bool { return e.Key == key }) {
			return true, nil
		}
		if stored, err := b.book.Entry(ctx, key); err != nil || stored.Exists() {
			return stored.Exists(), err
		}
	}
	return false, nil
}

// flush posts the queued entries, up to the first that fails.
func (b *batcher) flush(ctx context.Context) error {
	entries := b.pending
	b.pending, b.pendingBytes = nil, 0
	if len(entries) > 1 && ctx.Err() == nil {
		token, err := b.book.PostAll(ctx, entries, b.options...)
		if err == nil {
			return b.recordWrite(len(entries), token)
		}
		if errors.Is(err, eventstore.ErrUnconfirmed) || ctx.Err() != nil {
			b.unconfirmed = len(entries)
			return err
		}
		// Nothing was stored. Posting the entries one by one skips the duplicates and stops at the invalid entry.
	}
	for _, e := range entries {
		posted, err := b.book.Post(ctx, e.Key, e.Entry, b.options...)
		if err != nil {
			return err
		}
		if b.lastWasDuplicate = posted.Already; posted.Already {
			b.duplicates++
		} else if err := b.recordWrite(1, posted.Token); err != nil {
			return err
		}
	}
	return nil
}

func (b *batcher) recordWrite(entries int, token eventstore.Token) (err error) {
	b.posted += entries
	b.lag.recordWrite(token)
	b.token, err = b.token.Merge(token)
	return err
}
