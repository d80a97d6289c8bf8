package main

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

const (
	defaultBatch = 64        // entries per append
	batchBytes   = 256 << 10 // estimated size at which a batch is full, whatever its length
	postingBytes = 256       // estimated size of a posting without its texts
)

// batchFor returns the default batch size. Entries from a pipe must not stay queued while its writer pauses.
func batchFor(file *os.File) int {
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return 1
	}
	return defaultBatch
}

// batcher posts entries several at a time, with the same result as one by one.
type batcher struct {
	book    *book.Book
	options []book.PostOption
	lag     *lagMeter
	limit   int // entries per append

	pending     []book.Keyed
	bytes       int  // of pending
	overlapping bool // the last entry was a duplicate, so the next probably is too

	posted, known int              // entries
	uncertain     int              // entries of a batch whose commit was not confirmed
	token         eventstore.Token // of everything that was posted
}

// add queues an entry, unless it is a duplicate under key or one of its aliases.
func (b *batcher) add(ctx context.Context, e journal.Entry, key string, aliases []string) error {
	if b.overlapping {
		aliases = append(aliases, key)
	}
	if e.PaddedKey != "" {
		aliases = append(aliases, e.PaddedKey)
	}
	duplicate, err := b.has(ctx, aliases)
	if err != nil {
		return err
	}
	if duplicate {
		if err = b.flush(ctx); err == nil { // count it only after the entries before it
			b.known++
		}
		return err
	}
	b.pending, b.overlapping = append(b.pending, book.Keyed{Key: key, Entry: e}), false
	for _, p := range e.Postings {
		b.bytes += postingBytes + len(e.Description) + len(p.Account) + len(p.Commodity)
	}
	if len(b.pending) < b.limit && b.bytes < batchBytes {
		return nil
	}
	return b.flush(ctx)
}

// has reports whether an entry is queued or stored under one of keys.
func (b *batcher) has(ctx context.Context, keys []string) (bool, error) {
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
	b.pending, b.bytes = nil, 0
	if len(entries) > 1 && ctx.Err() == nil {
		token, err := b.book.PostAll(ctx, entries, b.options...)
		if err == nil {
			return b.wrote(len(entries), token)
		}
		if errors.Is(err, eventstore.ErrUnconfirmed) || ctx.Err() != nil {
			b.uncertain = len(entries)
			return err
		}
		// Nothing was stored. Single appends skip the duplicates and stop at the entry that is at fault.
	}
	for _, e := range entries {
		posted, err := b.book.Post(ctx, e.Key, e.Entry, b.options...)
		if err != nil {
			return err
		}
		if b.overlapping = posted.Already; posted.Already {
			b.known++
		} else if err := b.wrote(1, posted.Token); err != nil {
			return err
		}
	}
	return nil
}

func (b *batcher) wrote(entries int, token eventstore.Token) (err error) {
	b.posted += entries
	b.lag.wrote(token)
	b.token, err = b.token.Merge(token)
	return err
}
